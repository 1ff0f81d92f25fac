//! What a connection waits for between requests: bytes, a pending reply, the end of a pause or memory. Also the deadlines that end those waits.

use std::io;
use std::time::Duration;

use milena_engine::admission::{CONTENDED_MAX, Mark, PERIOD, next_look};
use milena_engine::types::Monotonic;
use milena_node::runtime::tls::Extent;
use milena_storage::replica::journal::Pause;
use milena_storage::replica::partition::Partition;

use super::receive::Room;
use super::{Connection, End, Pending, RING_MAX};

/// A stretch of time at whose end the progress of a large request is judged (`engine/admission`).
#[derive(Debug, Clone, Copy)]
pub(super) struct Period {
    ends: Monotonic,
    /// Whether the request was waiting for its grant.
    is_waiting: bool,
    /// The state of its queue when the period began.
    mark: Mark,
    /// When the request began to wait, or was granted.
    since: Monotonic,
    /// The length of the last periods that all ended with a waiter in the queue.
    contended: Duration,
}

impl Connection {
    /// Waits for bytes, for what the first pending request waits for, or for a deadline.
    pub(super) async fn wait(&mut self) -> Result<(), End> {
        // A throttled client takes no more request memory.
        let is_muted = self.caller.meters().is_muted();
        if !is_muted {
            self.receive.ask_for_memory()?;
        }
        self.pause.take_if(|pause| pause.is_over());
        if self.pause.is_some() {
            return self.wait_out_pause().await;
        }
        // The signal is raised after that, too.
        if self.scope.stopping(&self.node).has_begun() {
            return Err(End::Stopping);
        }
        self.update_period();
        if let Some(period) = self.period.filter(|period| period.is_waiting) {
            return self.wait_for_memory(period.since).await;
        }
        let may_read = self.is_uploading() || (self.may_read() && !is_muted);
        let deadline = self.next_deadline();
        let read = tokio::select! {
            biased;
            () = self.signal.raised() => false,
            ready = self.stream.readable(), if may_read => { ready?; true }
            () = self.alarm.reached(deadline) => {
                self.check_deadlines()?;
                false
            }
        };
        if read { self.read() } else { Ok(()) }
    }

    /// Follows the appends of a read, whose requests are still in the ring.
    pub(super) fn decide_pause(&mut self) {
        if !self.broker.replicas.log_directories.are_under_pressure() {
            self.pause = None;
            return;
        }
        let produces = self.ring.iter().filter_map(|pending| if let Pending::Produce(produce) = pending { Some(produce) } else { None });
        let pauses = produces.flat_map(|produce| produce.partitions()).filter_map(Partition::pause);
        self.pause = Pause::longest(pauses);
    }

    /// A producer pauses by not being read, and its own bounds then hold it back. No client counts as silent or slow meanwhile.
    async fn wait_out_pause(&mut self) -> Result<(), End> {
        let Some(pause) = &self.pause else { return Ok(()) };
        if pause.is_for_overload() {
            self.node.metrics.journal_waits.increment();
        }
        self.period = None;
        let began = self.node.monotonic();
        let is_over = tokio::select! {
            biased;
            _ = self.scope.stopping(&self.node).begun() => return Err(End::Stopping),
            () = pause.over() => true,
            () = self.signal.raised(), if !self.ring.is_empty() => false,
            () = self.node.os.clock.sleep_until(self.reply_deadline()) => false,
        };
        self.last_heard = self.node.monotonic();
        pause.count(self.last_heard - began);
        // The connection gets one read even if another has used the room, so none starves.
        self.pause.take_if(|_| is_over);
        Ok(())
    }

    /// Whether more is taken from the client. A client that waits for a reply is not read while entered bytes use up the memory, or what queues
    /// at a partition whose file does not take its bytes would grow with every read.
    fn may_read(&self) -> bool {
        let has_room = self.ring.is_empty() || !self.node.admission.is_used_up();
        self.ring.len() < RING_MAX && has_room && !self.receive.has_whole_frame()
    }

    /// Whether a granted request is incomplete, and the connection listens for the rest.
    fn is_uploading(&self) -> bool {
        self.ring.len() < RING_MAX && self.receive.upload().is_some_and(|grant| !grant.is_waiting())
    }

    fn read(&mut self) -> Result<(), End> {
        self.receive.look_for_head(|| self.stream.unread_bytes());
        let extent = if self.receive.is_memory_short() { Extent::Least } else { Extent::Ample };
        let Room::Bytes(room) = self.receive.room()? else { return Ok(()) };
        match self.stream.try_read_with(extent, room) {
            Ok(0) => return Err(End::ClosedByClient),
            Ok(count) => {
                self.receive.filled(count);
                self.read_since_yield += count;
                let now = self.node.now();
                self.last_heard = now.monotonic;
                self.just_read = Some(now);
                self.period = self.period.filter(|_| !self.receive.has_whole_frame());
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.receive.rest(),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Begins a period if the large request under way has none, or has been granted since its period began.
    fn update_period(&mut self) {
        let Some(grant) = self.receive.upload().filter(|grant| grant.is_waiting() || self.is_uploading()) else {
            self.period = None;
            return;
        };
        let is_waiting = grant.is_waiting();
        if self.period.is_some_and(|period| period.is_waiting == is_waiting) {
            return;
        }
        let now = self.node.monotonic();
        if is_waiting {
            self.node.metrics.request_memory_waits.increment();
            if let Some(rest) = self.receive.rest_of_small_waiter() {
                self.stream.stream.make_room_to_receive(rest);
            }
        } else {
            // The client was not silent while its bytes were left in the socket.
            self.last_heard = now;
        }
        self.period = Some(Period { ends: now + PERIOD, is_waiting, mark: grant.mark(), since: now, contended: Duration::ZERO });
    }

    /// Waits until the request under way is granted or may have wholly arrived, or until the first pending request may be answered.
    async fn wait_for_memory(&mut self, since: Monotonic) -> Result<(), End> {
        let mut deadline = self.reply_deadline().min(self.period_end());
        if let Some(rest) = self.receive.rest_of_small_waiter() {
            if self.stream.unread_bytes() >= rest {
                self.receive.on_rest_arrived();
                self.period = self.period.zip(self.receive.upload()).map(|(period, grant)| Period { mark: grant.mark(), ..period });
                return Ok(());
            }
            // A socket that is not read stays readable, so only a timer can report further bytes.
            let now = self.node.monotonic();
            deadline = deadline.min((now + next_look(now - since)).0);
        }
        let Some(grant) = self.receive.upload() else { return Ok(()) };
        tokio::select! {
            biased;
            _ = self.scope.stopping(&self.node).begun() => return Err(End::Stopping),
            () = self.signal.raised(), if !self.ring.is_empty() => return Ok(()),
            () = grant.granted() => return Ok(()),
            () = self.node.os.clock.sleep_until(deadline) => {}
        }
        self.judge_period()
    }

    /// Ends the connection if its period is over, and its request has waited or kept others waiting for too long. Otherwise, the next
    /// period follows.
    fn judge_period(&mut self) -> Result<(), End> {
        let now = self.node.monotonic();
        let Some(period) = self.period.filter(|period| period.ends <= now) else { return Ok(()) };
        let Some(grant) = self.receive.upload() else { return Ok(()) };
        let frame = self.receive.frame_under_way();
        if period.is_waiting && grant.queue_stands_still(period.mark) {
            return Err(End::NoMemory { frame, limit: PERIOD });
        }
        let contended = if grant.queue_has_waiters() { period.contended + PERIOD } else { Duration::ZERO };
        if !period.is_waiting && contended >= CONTENDED_MAX {
            return Err(End::SlowUpload { frame, limit: CONTENDED_MAX });
        }
        self.period = Some(Period { ends: now + PERIOD, mark: grant.mark(), contended, ..period });
        Ok(())
    }

    fn reply_deadline(&self) -> Duration {
        self.ring.front().and_then(Pending::deadline).map_or(Duration::MAX, |deadline| deadline.0)
    }

    fn period_end(&self) -> Duration {
        self.period.map_or(Duration::MAX, |period| period.ends.0)
    }

    /// How long the client may be silent; `None`: for ever. A client that waits for a reply is not idle, but its upload must go on.
    fn patience(&self) -> Option<Duration> {
        let limits = &self.node.config.connections;
        if self.is_uploading() { Some(limits.request_stall_timeout) } else { limits.max_idle.filter(|_| self.ring.is_empty()) }
    }

    /// When to look at the clock again, whatever happens.
    fn next_deadline(&self) -> Duration {
        let silence = self.patience().map_or(Duration::MAX, |limit| (self.last_heard + limit).0);
        silence.min(self.reply_deadline()).min(self.period_end())
    }

    fn check_deadlines(&mut self) -> Result<(), End> {
        let silent = self.node.monotonic() - self.last_heard;
        match self.patience().filter(|limit| silent >= *limit) {
            Some(limit) if self.is_uploading() => Err(End::Stalled { frame: self.receive.frame_under_way(), limit }),
            // A worker is silent while it runs a job, and closing its connection would give the job to another.
            Some(_) if self.broker.coordinator.queues.sessions.holds_locks(self.node.monotonic(), self.facts.connection()) => {
                self.last_heard = self.node.monotonic();
                self.judge_period()
            }
            Some(_) => Err(End::Idle),
            None => self.judge_period(),
        }
    }
}
