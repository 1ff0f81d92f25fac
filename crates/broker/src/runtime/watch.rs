//! `tokio::sync::watch` with a deterministic wake-up order.
//!
//! tokio spreads the waiting receivers over several lists at random, and that generator can be seeded only in its unstable API. A
//! simulation would not repeat, so this wrapper keeps the value in tokio's channel and the waiters in one list.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::sync::watch::error::{RecvError, SendError};
use tokio::sync::watch::{self, Ref};

pub(crate) fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

#[derive(Debug)]
pub(crate) struct Sender<T> {
    value: watch::Sender<T>,
    /// Dropped after `value`, so the receivers that it wakes find the channel closed.
    waiters: WakeOnDrop,
}

#[derive(Debug)]
pub(crate) struct Receiver<T> {
    value: watch::Receiver<T>,
    waiters: Arc<Notify>,
}

impl<T> Sender<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: watch::Sender::new(value), waiters: WakeOnDrop::default() }
    }

    pub(crate) fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), waiters: Arc::clone(&self.waiters.0) }
    }

    pub(crate) fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// Fails if there is no receiver.
    pub(crate) fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value).inspect(|()| self.waiters.0.notify_waiters())
    }

    pub(crate) fn send_replace(&self, value: T) -> T {
        let previous = self.value.send_replace(value);
        self.waiters.0.notify_waiters();
        previous
    }

    pub(crate) fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let modified = self.value.send_if_modified(modify);
        if modified {
            self.waiters.0.notify_waiters();
        }
        modified
    }
}

impl<T> Receiver<T> {
    pub(crate) fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    pub(crate) fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.value.borrow_and_update()
    }

    pub(crate) fn mark_unchanged(&mut self) {
        self.value.mark_unchanged();
    }

    /// Waits for a value that this receiver has not seen. Fails when there is none and all senders are gone.
    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        self.wait(|value| value.has_changed()).await
    }

    /// Waits until `accept` accepts the value, which may be the current one. Fails when it does not and all senders are gone.
    pub(crate) async fn wait_for(&mut self, mut accept: impl FnMut(&T) -> bool) -> Result<(), RecvError> {
        self.wait(move |value| accept(value)).await
    }

    async fn wait(&mut self, mut accept: impl FnMut(&Ref<'_, T>) -> bool) -> Result<(), RecvError> {
        loop {
            // In this order, neither a change nor a last value before the close can be missed.
            let woken = self.waiters.notified();
            let open = self.value.has_changed();
            if accept(&self.value.borrow_and_update()) {
                return Ok(());
            }
            open?;
            woken.await;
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
