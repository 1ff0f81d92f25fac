//! Accounts for the memory of requests in flight.
//!
//! A large request needs a [`Grant`] before it is read, by the rules of `engine/admission`. Produce requests have one queue, and all other APIs
//! another with a reserve of its own, so that heartbeats, joins and fetches never wait behind producers. A third queue takes the small
//! requests that have wholly arrived, so that they do not wait for the links of other clients.
//!
//! Bytes that are held already and cannot be given up, such as those that wait for the disk, are *entered* as a [`Charge`] whatever is left.
//! They count against the budget of the producers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use milena_engine::admission::{Mark, Queue, Ticket};
use milena_support::lock;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::waiters::Signal;

/// The other APIs have this fraction of the producers' budget in addition.
const RESERVE_DIVISOR: usize = 4;
/// The requests that have wholly arrived have this fraction in addition.
const ARRIVED_DIVISOR: usize = 8;
/// The compression of replication may enter this fraction of the budget.
const STREAMS_DIVISOR: usize = 4;
/// The copies of responses that go through the object store may enter this fraction of the budget.
const COPIES_DIVISOR: usize = 4;

/// The queue that a request waits in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Produce,
    Other,
    /// The rest of the request is in its socket.
    Arrived,
}

/// The memory for requests in flight.
#[derive(Debug)]
pub struct Admission {
    total: usize,
    entered: AtomicUsize,
    /// The part of `entered` that compressed streams hold.
    streams: AtomicUsize,
    /// The part of `entered` that the copies of responses hold.
    copies: AtomicUsize,
    produce: Lane,
    other: Lane,
    arrived: Lane,
    freed: Notify,
}

/// A queue, with copies of the figures that every read needs.
#[derive(Debug)]
struct Lane {
    state: Mutex<LaneState>,
    granted_bytes: AtomicUsize,
    has_waiters: AtomicBool,
}

#[derive(Debug)]
struct LaneState {
    queue: Queue,
    /// Of the waiters.
    signals: BTreeMap<Ticket, Arc<Signal>>,
}

impl Lane {
    fn new(budget: usize) -> Self {
        let state = Mutex::new(LaneState { queue: Queue::new(budget), signals: BTreeMap::new() });
        Self { state, granted_bytes: AtomicUsize::new(0), has_waiters: AtomicBool::new(false) }
    }

    fn lock(&self) -> MutexGuard<'_, LaneState> {
        lock(&self.state)
    }

    fn granted_bytes(&self) -> usize {
        self.granted_bytes.load(Ordering::Relaxed)
    }

    fn has_waiters(&self) -> bool {
        self.has_waiters.load(Ordering::SeqCst)
    }
}

impl Admission {
    pub fn new(bytes: usize) -> Self {
        let other = Lane::new(bytes / RESERVE_DIVISOR);
        let arrived = Lane::new(bytes / ARRIVED_DIVISOR);
        Self {
            total: bytes,
            entered: AtomicUsize::new(0),
            streams: AtomicUsize::new(0),
            copies: AtomicUsize::new(0),
            produce: Lane::new(bytes),
            other,
            arrived,
            freed: Notify::new(),
        }
    }

    /// Bytes that requests in flight hold.
    pub fn held(&self) -> i64 {
        let granted = self.produce.granted_bytes() + self.other.granted_bytes() + self.arrived.granted_bytes();
        i64::try_from(self.entered() + granted).unwrap_or(i64::MAX)
    }

    /// The budget of produce requests.
    pub fn total(&self) -> i64 {
        i64::try_from(self.total).unwrap_or(i64::MAX)
    }

    /// Ready once entered bytes that had used up the budget were given back since the call.
    pub fn freed(&self) -> Notified<'_> {
        self.freed.notified()
    }

    /// Whether the entered bytes alone fill the budget.
    pub fn is_used_up(&self) -> bool {
        self.entered() >= self.total
    }

    /// Whether a further request might have to wait. A connection then reads no more than the head of a request that has no grant.
    pub fn is_tight(&self) -> bool {
        let is_half_used = self.entered() + self.produce.granted_bytes() >= self.total / 2
            || self.other.granted_bytes() >= self.total / RESERVE_DIVISOR / 2;
        is_half_used || self.produce.has_waiters() || self.other.has_waiters()
    }

    /// Counts bytes that are held already, whatever is left.
    pub fn enter(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge { admission: Arc::clone(self), bytes: 0 };
        charge.enter_more(bytes);
        charge
    }

    /// Enters the memory of a compressed stream. `None` if the streams would exceed their share.
    pub(crate) fn charge_stream(self: &Arc<Self>, bytes: usize) -> Option<StreamCharge> {
        let add = |held: usize| Some(held + bytes).filter(|sum| *sum <= self.total / STREAMS_DIVISOR);
        self.streams.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(StreamCharge(self.enter(bytes)))
    }

    /// The memory that the copies of responses may hold together.
    pub fn share_of_copies(&self) -> usize {
        self.total / COPIES_DIVISOR
    }

    /// Enters the memory of a response's copy. `None` if the copies would exceed their share, or if producers need that memory.
    pub fn charge_copy(self: &Arc<Self>, bytes: usize) -> Option<CopyCharge> {
        let is_free = self.entered() + self.produce.granted_bytes() + bytes <= self.total;
        let add = |held: usize| Some(held + bytes).filter(|sum| is_free && *sum <= self.share_of_copies());
        self.copies.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(CopyCharge(self.enter(bytes)))
    }

    /// Asks for the memory of a whole request.
    pub fn ask(self: &Arc<Self>, class: Class, bytes: usize) -> Grant {
        let mut state = self.lane(class).lock();
        let ticket = state.queue.on_arrived(bytes);
        self.advance(class, &mut state);
        let signal = (!state.queue.is_granted(ticket)).then(|| Arc::clone(state.signals.entry(ticket).or_default()));
        Grant { admission: Arc::clone(self), class, ticket, signal }
    }

    fn entered(&self) -> usize {
        self.entered.load(Ordering::SeqCst)
    }

    fn lane(&self, class: Class) -> &Lane {
        match class {
            Class::Produce => &self.produce,
            Class::Other => &self.other,
            Class::Arrived => &self.arrived,
        }
    }

    /// Grants what fits, and wakes its connections.
    fn advance(&self, class: Class, state: &mut LaneState) {
        let lane = self.lane(class);
        // Set before the entered bytes are read, so that a charge that ends meanwhile either counts here or advances the queue itself.
        lane.has_waiters.store(state.queue.has_waiters(), Ordering::SeqCst);
        let held = if class == Class::Produce { self.entered() } else { 0 };
        while let Some(ticket) = state.queue.next_grant(held) {
            state.signals.remove(&ticket).inspect(|signal| signal.raise());
        }
        lane.has_waiters.store(state.queue.has_waiters(), Ordering::SeqCst);
        lane.granted_bytes.store(state.queue.granted_bytes(), Ordering::Relaxed);
    }
}

/// Entered bytes, which are given back when it is dropped.
#[derive(Debug)]
pub struct Charge {
    admission: Arc<Admission>,
    bytes: usize,
}

impl Charge {
    /// Counts more bytes that are held already.
    pub fn enter_more(&mut self, bytes: usize) {
        self.admission.entered.fetch_add(bytes, Ordering::SeqCst);
        self.bytes += bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let admission = &self.admission;
        if admission.entered.fetch_sub(self.bytes, Ordering::SeqCst) >= admission.total {
            admission.freed.notify_waiters();
        }
        if admission.produce.has_waiters() {
            admission.advance(Class::Produce, &mut admission.produce.lock());
        }
    }
}

/// The entered bytes of a compressed stream.
#[derive(Debug)]
pub(crate) struct StreamCharge(Charge);

impl Drop for StreamCharge {
    fn drop(&mut self) {
        self.0.admission.streams.fetch_sub(self.0.bytes, Ordering::Relaxed);
    }
}

/// The entered bytes of a response's copy.
#[derive(Debug)]
pub struct CopyCharge(Charge);

impl Drop for CopyCharge {
    fn drop(&mut self) {
        self.0.admission.copies.fetch_sub(self.0.bytes, Ordering::Relaxed);
    }
}

/// A request's place in its queue, and then its memory. Dropping it gives up either.
#[derive(Debug)]
pub struct Grant {
    admission: Arc<Admission>,
    class: Class,
    ticket: Ticket,
    /// `None` once the owner knows that the request is granted.
    signal: Option<Arc<Signal>>,
}

impl Grant {
    /// Whether the request was still waiting when [`Grant::refresh`] was last called.
    pub fn is_waiting(&self) -> bool {
        self.signal.is_some()
    }

    pub fn refresh(&mut self) {
        if self.is_waiting() && self.with_queue(|queue| queue.is_granted(self.ticket)) {
            self.signal = None;
        }
    }

    /// Returns once the request is granted. Cancel-safe, provided that [`Grant::refresh`] follows.
    pub async fn granted(&self) {
        if let Some(signal) = &self.signal {
            signal.raised().await;
        }
    }

    pub fn mark(&self) -> Mark {
        self.with_queue(Queue::mark)
    }

    /// See [`Queue::stands_still_since`].
    pub fn queue_stands_still(&self, since: Mark) -> bool {
        self.with_queue(|queue| queue.stands_still_since(since))
    }

    pub fn class(&self) -> Class {
        self.class
    }

    pub fn queue_has_waiters(&self) -> bool {
        self.admission.lane(self.class).has_waiters()
    }

    /// More bytes of the request have been read. Only waiters need to know.
    pub fn on_received(&self) {
        if self.queue_has_waiters() {
            self.admission.lane(self.class).lock().queue.on_received();
        }
    }

    fn with_queue<T>(&self, read: impl FnOnce(&Queue) -> T) -> T {
        read(&self.admission.lane(self.class).lock().queue)
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        let mut state = self.admission.lane(self.class).lock();
        state.signals.remove(&self.ticket);
        state.queue.on_ended(self.ticket);
        self.admission.advance(self.class, &mut state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_held_already_counts_although_nothing_is_left() {
        let admission = Arc::new(Admission::new(100));
        let first = admission.enter(100);
        assert!(admission.is_used_up());
        let mut second = admission.enter(30);
        second.enter_more(20);
        assert_eq!(admission.held(), 150);
        drop(first);
        assert!(!admission.is_used_up());
        drop(second);
        assert_eq!(admission.held(), 0);
    }

    #[test]
    fn copies_take_at_most_a_quarter_and_only_what_is_free() {
        let admission = Arc::new(Admission::new(100));
        let first = admission.charge_copy(20).unwrap();
        assert!(admission.charge_copy(6).is_none() && admission.charge_copy(5).is_some());
        drop(first);
        let _producer = admission.ask(Class::Produce, 90);
        assert!(admission.charge_copy(11).is_none() && admission.charge_copy(10).is_some());
    }

    #[tokio::test]
    async fn entered_bytes_hold_back_only_producers_and_only_until_they_are_given_back() {
        let admission = Arc::new(Admission::new(100));
        let charge = admission.enter(100);
        let [first, mut second] = [(); 2].map(|()| admission.ask(Class::Produce, 20));
        let others = [(); 2].map(|()| admission.ask(Class::Other, 20));
        assert!(!first.is_waiting() && second.is_waiting() && !others.iter().any(Grant::is_waiting));
        drop(charge);
        second.granted().await;
        second.refresh();
        assert!(!second.is_waiting());
        drop((first, second, others));
        assert!(admission.held() == 0 && !admission.is_tight());
    }
}
