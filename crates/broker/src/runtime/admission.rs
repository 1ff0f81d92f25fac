//! Who may hold memory for a request in flight.
//!
//! Bytes that are held already, and cannot be given up, are *entered* whatever is left: the balance may fall below zero. Who needs more asks to
//! *exchange* his charge for a larger one, and waits while there is nothing left. Those who wait hold together what each of them needs; so one exchange
//! is granted whatever is left, as long as no other is out: who got it goes on, ends, and leaves room for the next.
//!
//! Source: DESIGN §3 (admission).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Memory for requests in flight: an exchange is granted while the balance is positive or no other is out, so one request of any allowed size
/// always gets through.
#[derive(Debug)]
pub struct Admission {
    total: i64,
    balance: AtomicI64,
    /// Charges that were exchanged and are not given back yet.
    exchanged: AtomicUsize,
    freed: Notify,
}

impl Admission {
    pub fn new(bytes: usize) -> Self {
        let total = i64::try_from(bytes).unwrap_or(i64::MAX);
        Self { total, balance: AtomicI64::new(total), exchanged: AtomicUsize::new(0), freed: Notify::new() }
    }

    /// Bytes that requests in flight hold.
    pub fn held(&self) -> i64 {
        self.total.saturating_sub(self.balance.load(Ordering::Relaxed))
    }

    /// Bytes that they may hold together.
    pub fn total(&self) -> i64 {
        self.total
    }

    /// Ready once somebody has given memory back since the call.
    pub fn freed(&self) -> Notified<'_> {
        self.freed.notified()
    }

    /// Whether nothing more is granted for now.
    pub(crate) fn is_used_up(&self) -> bool {
        self.balance.load(Ordering::Acquire) <= 0
    }

    /// Counts bytes that are held already, whatever the balance.
    pub(crate) fn enter(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge { admission: Arc::clone(self), bytes: 0, is_exchanged: false };
        charge.enter_more(bytes);
        charge
    }
}

/// A part of the memory for requests in flight, given back when dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    admission: Arc<Admission>,
    bytes: i64,
    is_exchanged: bool,
}

impl Charge {
    /// Counts more bytes that are held already.
    pub(crate) fn enter_more(&mut self, bytes: usize) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.admission.balance.fetch_sub(bytes, Ordering::AcqRel);
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Becomes a charge of `bytes`, granted as if this one had been given back before; `false`: it stays as it is, and [`Admission::freed`] tells
    /// when to ask again. In one step, so that many that wait for more do not wake each other for nothing.
    pub(crate) fn exchange(&mut self, bytes: usize) -> bool {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let (held, mine) = (self.bytes, usize::from(self.is_exchanged));
        let Admission { balance, exchanged, .. } = &*self.admission;
        let granted = balance.fetch_update(Ordering::AcqRel, Ordering::Acquire, |balance| {
            let without = balance.saturating_add(held);
            (without > 0).then(|| without.saturating_sub(bytes))
        });
        if granted.is_ok() {
            exchanged.fetch_add(1 - mine, Ordering::AcqRel);
        } else if exchanged.compare_exchange(mine, 1, Ordering::AcqRel, Ordering::Acquire).is_ok() {
            balance.fetch_sub(bytes.saturating_sub(held), Ordering::AcqRel);
        } else {
            return false;
        }
        (self.bytes, self.is_exchanged) = (bytes, true);
        true
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        // Before anybody is woken, who is to find it so.
        if self.is_exchanged {
            self.admission.exchanged.fetch_sub(1, Ordering::AcqRel);
        }
        let before = self.admission.balance.fetch_add(self.bytes, Ordering::AcqRel);
        if before <= 0 {
            self.admission.freed.notify_waiters();
        }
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
    fn an_exchange_is_granted_as_if_the_old_charge_were_gone() {
        let admission = Arc::new(Admission::new(100));
        let mut first = admission.enter(60);
        let second = admission.enter(60);
        assert!(first.exchange(500), "without it 40 are left");
        let mut third = admission.enter(10);
        assert!(!third.exchange(11));
        assert_eq!(admission.held(), 570, "a refused one stays");
        drop((first, second, third));
        assert_eq!(admission.held(), 0);
    }

    #[test]
    fn of_many_that_wait_for_each_other_one_goes_on() {
        let admission = Arc::new(Admission::new(100));
        let mut waiting: Vec<Charge> = (0..5).map(|_| admission.enter(60)).collect();
        while let Some(mut next) = waiting.pop() {
            assert!(next.exchange(500), "{} others hold what it needs", waiting.len());
            assert!(waiting.iter_mut().all(|other| !other.exchange(500)), "until it is done");
        }
        assert_eq!(admission.held(), 0);
    }
}
