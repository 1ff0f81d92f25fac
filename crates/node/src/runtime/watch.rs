//! `tokio::sync::watch` with a deterministic wake-up order.
//!
//! tokio spreads the waiting receivers over several lists at random, and that generator can be seeded only in its unstable API. A
//! simulation would not repeat, so this wrapper keeps the value in tokio's channel and the waiters in one list.
//!
//! A borrow holds a read lock. A thread that borrows the same value again deadlocks if a sender asks for the lock in between. Debug builds
//! panic on every nested borrow, so a test finds it without that race.

use std::cell::RefCell;
use std::ops::Deref;
use std::sync::Arc;

use tokio::sync::Notify;
use tokio::sync::watch;
use tokio::sync::watch::error::{RecvError, SendError};

thread_local! {
    /// The addresses of the values that this thread has borrowed. Empty in release builds.
    static BORROWED: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

#[derive(Debug)]
pub struct Sender<T> {
    value: watch::Sender<T>,
    /// Dropped after `value`, so the receivers that it wakes find the channel closed.
    waiters: WakeOnDrop,
}

#[derive(Debug)]
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    waiters: Arc<Notify>,
}

/// A borrowed value. Senders block until it is dropped.
#[derive(Debug)]
pub struct Ref<'a, T>(watch::Ref<'a, T>);

impl<T> Sender<T> {
    pub fn new(value: T) -> Self {
        Self { value: watch::Sender::new(value), waiters: WakeOnDrop::default() }
    }

    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), waiters: Arc::clone(&self.waiters.0) }
    }

    pub fn borrow(&self) -> Ref<'_, T> {
        Ref::new(self.value.borrow())
    }

    /// Fails if there is no receiver.
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value).inspect(|()| self.waiters.0.notify_waiters())
    }

    pub fn send_replace(&self, value: T) -> T {
        let previous = self.value.send_replace(value);
        self.waiters.0.notify_waiters();
        previous
    }

    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let modified = self.value.send_if_modified(modify);
        if modified {
            self.waiters.0.notify_waiters();
        }
        modified
    }
}

impl<T> Receiver<T> {
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref::new(self.value.borrow())
    }

    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        Ref::new(self.value.borrow_and_update())
    }

    pub fn mark_unchanged(&mut self) {
        self.value.mark_unchanged();
    }

    /// Waits for a value that this receiver has not seen. Fails when there is none and all senders are gone.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        self.wait(|value| value.0.has_changed()).await
    }

    /// Waits until `accept` accepts the value, which may be the current one. Fails when it does not and all senders are gone.
    pub async fn wait_for(&mut self, mut accept: impl FnMut(&T) -> bool) -> Result<(), RecvError> {
        self.wait(move |value| accept(value)).await
    }

    async fn wait(&mut self, mut accept: impl FnMut(&Ref<'_, T>) -> bool) -> Result<(), RecvError> {
        loop {
            // In this order, neither a change nor a last value before the close can be missed.
            let woken = self.waiters.notified();
            let open = self.value.has_changed();
            if accept(&Ref::new(self.value.borrow_and_update())) {
                return Ok(());
            }
            open?;
            woken.await;
        }
    }
}

impl<'a, T> Ref<'a, T> {
    fn new(value: watch::Ref<'a, T>) -> Self {
        let borrowed = Self(value);
        if cfg!(debug_assertions) {
            let is_nested = BORROWED.with_borrow(|addresses| addresses.contains(&borrowed.address()));
            assert!(!is_nested, "this thread has already borrowed the watched {}", std::any::type_name::<T>());
            BORROWED.with_borrow_mut(|addresses| addresses.push(borrowed.address()));
        }
        borrowed
    }

    fn address(&self) -> usize {
        std::ptr::from_ref::<T>(&self.0).addr()
    }
}

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Drop for Ref<'_, T> {
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            BORROWED.with_borrow_mut(|addresses| addresses.retain(|address| *address != self.address()));
        }
    }
}

impl<T: Default> Default for Sender<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), waiters: self.waiters.clone() }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), waiters: Arc::clone(&self.waiters) }
    }
}

#[derive(Debug, Default, Clone)]
struct WakeOnDrop(Arc<Notify>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn receivers_wake_in_the_order_they_waited() {
        let (sender, mut tasks) = (Sender::new(false), JoinSet::new());
        for number in 0..20 {
            let mut receiver = sender.subscribe();
            tasks.spawn(async move { receiver.changed().await.map(|()| number).unwrap() });
        }
        tokio::task::yield_now().await;
        sender.send_replace(true);
        assert_eq!(tasks.join_all().await, (0..20).collect::<Vec<_>>());
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "already borrowed the watched")]
    fn a_temporary_borrow_around_a_callback_is_detected() {
        let (sender, mut receiver) = channel(String::new());
        let check = |copy: &String| *sender.borrow() == *copy;
        assert!(check(&receiver.borrow_and_update().clone()));
    }

    #[tokio::test]
    async fn the_last_value_is_seen_before_the_close() {
        let (sender, mut receiver) = channel(0);
        let mut unsatisfied = receiver.clone();
        let waiting = tokio::spawn(async move { unsatisfied.wait_for(|value| *value == 2).await });
        sender.send(1).unwrap();
        tokio::task::yield_now().await;
        drop(sender);
        assert!(receiver.changed().await.is_ok());
        assert!(receiver.changed().await.is_err());
        assert!(waiting.await.unwrap().is_err());
    }
}
