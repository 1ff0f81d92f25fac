//! The task of a queue: loads it, then writes its changes and keeps its time until it closes.

use std::sync::Arc;
use std::time::Duration;

use milena_config::group_config::{OffsetReset, ShareConfig};
use milena_control::cluster::NodeContext;
use milena_engine::log::Log;
use milena_engine::replica::view::Isolation;
use milena_engine::share::{Operation, SharePartition, Stored, Write};
use milena_engine::types::{LeaderEpoch, Offset, Timestamp};
use milena_node::runtime::caught::caught;
use milena_protocol::ErrorCode;
use milena_storage::replica::Replicas;

use super::Queue;
use super::queue::{RELOAD, Stage, Unavailable};
use crate::Coordinator;
use crate::share_state::StateCall;

/// After the share coordinator has been unavailable for a whole write timeout, or has refused a request.
const PAUSE: Duration = Duration::from_millis(500);

impl Coordinator {
    /// Returns when the queue is closed.
    pub async fn drive(&self, replicas: &Replicas, queue: &Arc<Queue>) {
        let run = async {
            tokio::select! {
                biased;
                code = self.load_and_write(replicas, queue) => code,
                () = self.write_dead_letters(replicas, queue) => RELOAD,
                () = keep_time(&replicas.node, queue) => RELOAD,
            }
        };
        let code = caught(Box::pin(run)).await.unwrap_or_else(|| {
            let (group, topic, partition) = (queue.key.group.as_str(), &*queue.partition.topic, queue.key.partition.get());
            tracing::error!(?group, topic, partition, "share_partition_panicked");
            RELOAD
        });
        queue.close_locked(&mut queue.lock(), code);
        self.queues.remove(queue);
    }

    /// Returns the error with which the queue closes.
    async fn load_and_write(&self, replicas: &Replicas, queue: &Queue) -> ErrorCode {
        let leader_epoch = queue.partition.leader_epoch();
        // The epoch is this broker's own only if it still leads after reading it.
        if let Err(Unavailable::Closed(code)) = queue.update(&replicas.node, |_, _| ()) {
            return code;
        }
        let state_epoch = match self.load(replicas, queue, leader_epoch).await {
            Ok(state_epoch) => state_epoch,
            Err(code) => return code,
        };
        loop {
            // The stored epoch must cover every record that the state describes, and it can rise while this broker leads.
            let leader_epoch = queue.partition.leader_epoch();
            let Ok(write) = queue.update(&replicas.node, |machine, _| machine.begin_write()) else { return RELOAD };
            let Some(Write { start, changes }) = write else {
                queue.writer.raised().await;
                continue;
            };
            if let Err(code) = self.persist(replicas, queue, Operation::Write { state_epoch, leader_epoch, start, changes }).await {
                return code;
            }
            let Ok(written) = queue.update(&replicas.node, |machine, now| machine.on_written(now.wall)) else { return RELOAD };
            queue.lock().written = written;
            queue.written.notify_waiters();
            queue.dead_letters.raise();
            if queue.lock().sessions == 0 {
                queue.timer.raise();
            }
        }
    }

    /// Returns the state epoch.
    async fn load(&self, replicas: &Replicas, queue: &Queue, leader_epoch: LeaderEpoch) -> Result<i32, ErrorCode> {
        let reused_from = self.reused_from(&replicas.node, queue).await?;
        let read = StateCall { operation: Operation::Read { leader_epoch }, reused_from };
        let Stored { state_epoch, mut start, changes, .. } = self.persist(replicas, queue, read).await?;
        let (config, log_end) = (queue.config(&replicas.node), queue.partition.log_end());
        let state_end = changes.last().map_or(start, |change| change.span.end());
        if state_end > log_end {
            // The log has lost records, or the offsets were reset beyond its end. New records at finished offsets are not delivered.
            let (group, topic, partition) = (queue.key.group.as_str(), &*queue.partition.topic, queue.key.partition.get());
            tracing::warn!(?group, topic, partition, state_end = state_end.get(), log_end = log_end.get(), "share_state_beyond_log_end");
        }
        if start < Offset::ZERO {
            start = first_start(replicas, queue, &config).await?;
            // Stored at once. Otherwise the next leader would choose a later offset, and skip the records in between.
            self.persist(replicas, queue, Operation::Write { state_epoch, leader_epoch, start, changes: Vec::new() }).await?;
        }
        queue.activate(SharePartition::new(Arc::new(config), start, &changes));
        Ok(state_epoch)
    }

    /// The first offset whose record the state's last writer cannot have seen. `None` unless an election since then was unclean.
    async fn reused_from(&self, node: &NodeContext, queue: &Queue) -> Result<Option<Offset>, ErrorCode> {
        let Some(unclean_epoch) = node.image().unclean_epoch(queue.key.topic, queue.key.partition) else { return Ok(None) };
        let summary = loop {
            match self.call_share_summary(node, &queue.key).await {
                Ok(summary) => break summary,
                Err(_) => node.os.clock.sleep(PAUSE).await,
            }
        };
        let Some(summary) = summary.filter(|it| it.leader_epoch != LeaderEpoch::NONE && it.leader_epoch < unclean_epoch) else {
            return Ok(None);
        };
        let shared_end = |log: &Log| log.epochs().end_offset_for(summary.leader_epoch, log.end()).map_or(log.end(), |(_, end)| end);
        let offset = queue.partition.look(|log, _| shared_end(log)).map_err(|_| RELOAD)?;
        let (group, topic, partition) = (queue.key.group.as_str(), &*queue.partition.topic, queue.key.partition.get());
        tracing::warn!(?group, topic, partition, start = summary.start.get(), offset = offset.get(), "share_state_rewinding");
        Ok(Some(offset))
    }

    /// Repeats `call` until it succeeds or is fenced.
    async fn persist(&self, replicas: &Replicas, queue: &Queue, call: impl Into<StateCall>) -> Result<Stored, ErrorCode> {
        let call = call.into();
        let mut has_warned = false;
        loop {
            match self.call_share_state(replicas, &queue.key, &call).await {
                Ok(stored) => return Ok(stored),
                Err(ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch) => return Err(RELOAD),
                // The group has not initialized the partition, or its state has been deleted.
                Err(ErrorCode::InvalidRequest) => return Err(ErrorCode::UnknownTopicOrPartition),
                Err(code) if !std::mem::replace(&mut has_warned, true) => {
                    let (group, topic, partition) = (queue.key.group.as_str(), &*queue.partition.topic, queue.key.partition.get());
                    tracing::warn!(?group, topic, partition, error = code.name(), "share_state_unavailable");
                }
                Err(_) => {}
            }
            replicas.node.os.clock.sleep(PAUSE).await;
        }
    }
}

/// Where a group begins on a partition that is new to it.
async fn first_start(replicas: &Replicas, queue: &Queue, config: &ShareConfig) -> Result<Offset, ErrorCode> {
    let isolation = if config.read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
    let view = queue.partition.view().map_err(|_| RELOAD)?;
    match config.offset_reset {
        OffsetReset::Earliest => Ok(view.log_start),
        OffsetReset::Latest => Ok(view.end(isolation)),
        OffsetReset::ByDuration(age) => {
            let since = replicas.node.now().wall.get().saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
            let found = queue.partition.find_time(replicas, Timestamp(since.max(0)), isolation).await.map_err(|refusal| refusal.error)?;
            Ok(found.map_or(view.end(isolation), |found| found.offset))
        }
    }
}

/// Expires locks and readies delayed records. Returns when the queue has closed, or has closed it because nothing needs it (U4).
async fn keep_time(node: &NodeContext, queue: &Queue) {
    loop {
        if let Err(Unavailable::Closed(_)) = queue.update(node, |_, _| ()) {
            return;
        }
        let deadline = {
            let mut state = queue.lock();
            let (is_idle, deadline) = match &state.stage {
                // Dead letters that cannot be written are stored, and the next load finds them.
                Stage::Active(machine) => {
                    let has_dead_letters = machine.has_dead_letters() && !state.are_dead_letters_failing;
                    (machine.is_idle() && !has_dead_letters, machine.next_deadline(node.now()))
                }
                Stage::Loading | Stage::Closed(_) => (true, None),
            };
            let is_unused = is_idle && state.sessions == 0;
            if is_unused && state.watched_until <= node.monotonic() {
                return queue.close_locked(&mut state, RELOAD);
            }
            let deadline = deadline.into_iter().chain(is_unused.then_some(state.watched_until)).min();
            state.timer_at = deadline;
            deadline
        };
        tokio::select! {
            biased;
            () = queue.timer.raised() => {}
            () = node.os.clock.sleep_until(deadline.unwrap_or_default().0), if deadline.is_some() => {}
        }
    }
}
