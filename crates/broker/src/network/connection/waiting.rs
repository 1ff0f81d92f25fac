//! What a connection waits for between requests: bytes, a pending reply, the journals or memory. Also the deadlines that end those waits.

use std::io;
use std::time::Duration;

use milena_engine::admission::{Mark, STANDSTILL, UPLOAD_PERIOD};
use milena_engine::types::Monotonic;

use super::receive::Room;
use super::{Connection, End, Pending, RING_MAX};

/// A stretch of time at whose end the progress of a large request is judged (`engine/admission`).
#[derive(Debug, Clone, Copy)]
pub(super) struct Period {
    ends: Monotonic,
    /// Whether the request was waiting for its grant.
    is_waiting: bool,
    /// The state of its queue, and the bytes of the request that had arrived, when the period began.
    mark: Mark,
    received: usize,
}

impl Connection {
    /// Waits for bytes, for what the first pending request waits for, or for a deadline.
    pub(super) async fn wait(&mut self) -> Result<(), End> {
        // A throttled client takes no more request memory.
        let is_muted = self.caller.meters().is_muted();
        if !is_muted {
            self.receive.ask_for_memory()?;
        }
        if self.produced && !self.broker.replicas.log_directories.have_room() {
            return self.wait_for_journals().await;
        }
        // The signal is raised after that, too.
        if self.scope.stopping(&self.node).has_begun() {
            return Err(End::Stopping);
        }
        self.update_period();
        if self.period.is_some_and(|period| period.is_waiting) {
            return self.wait_for_memory().await;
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

    /// A journal that cannot follow is waited for by not reading from producers, whose own bounds then hold them back. No client counts as
    /// silent or slow meanwhile.
    async fn wait_for_journals(&mut self) -> Result<(), End> {
        self.node.metrics.journal_waits.increment();
        self.period = None;
        tokio::select! {
            biased;
            _ = self.scope.stopping(&self.node).begun() => return Err(End::Stopping),
            () = self.signal.raised(), if !self.ring.is_empty() => {}
            () = self.broker.replicas.log_directories.room() => self.last_heard = self.node.now().monotonic,
            () = self.node.os.clock.sleep_until(self.reply_deadline()) => {}
        }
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
        self.ring.len() < RING_MAX && self.receive.upload().is_some_and(|(grant, _)| !grant.is_waiting())
    }

    fn read(&mut self) -> Result<(), End> {
        self.produced = false;
        self.receive.look_for_head(|| self.stream.unread_bytes());
        let Room::Bytes(room) = self.receive.room()? else { return Ok(()) };
        match self.stream.try_read(room) {
            Ok(0) => return Err(End::ClosedByClient),
            Ok(count) => {
                self.receive.filled(count);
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
        let Some((grant, received)) = self.receive.upload().filter(|(grant, _)| grant.is_waiting() || self.is_uploading()) else {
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
        } else {
            // The client was not silent while its bytes were left in the socket.
            self.last_heard = now;
        }
        let ends = now + if is_waiting { STANDSTILL } else { UPLOAD_PERIOD };
        self.period = Some(Period { ends, is_waiting, mark: grant.mark(), received });
    }

    /// Waits until the request under way is granted, or until the first pending request may be answered.
    async fn wait_for_memory(&mut self) -> Result<(), End> {
        let deadline = self.reply_deadline().min(self.period_end());
        let Some((grant, _)) = self.receive.upload() else { return Ok(()) };
        tokio::select! {
            biased;
            _ = self.scope.stopping(&self.node).begun() => return Err(End::Stopping),
            () = self.signal.raised(), if !self.ring.is_empty() => return Ok(()),
            () = grant.granted() => return Ok(()),
            () = self.node.os.clock.sleep_until(deadline) => {}
        }
        self.judge_period()
    }

    /// Ends the connection if its period is over and has shown too little progress. Otherwise, the next period follows.
    fn judge_period(&mut self) -> Result<(), End> {
        let now = self.node.monotonic();
        let Some(period) = self.period.filter(|period| period.ends <= now) else { return Ok(()) };
        let Some((grant, so_far)) = self.receive.upload() else { return Ok(()) };
        let frame = self.receive.frame_under_way();
        let received = so_far.saturating_sub(period.received);
        if period.is_waiting && grant.queue_stands_still(period.mark) {
            return Err(End::NoMemory { frame, limit: STANDSTILL });
        }
        if !period.is_waiting && grant.holds_up_queue(received, period.mark) {
            return Err(End::SlowUpload { frame, received, period: UPLOAD_PERIOD });
        }
        let ends = now + if period.is_waiting { STANDSTILL } else { UPLOAD_PERIOD };
        self.period = Some(Period { ends, mark: grant.mark(), received: so_far, ..period });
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
            Some(_) => Err(End::Idle),
            None => self.judge_period(),
        }
    }
}
