//! Publishes applied images to the rest of the broker. Subscribers may block on a data disk, so this is separate from Raft's apply.

use std::convert::Infallible;
use std::sync::Mutex;

use milena_engine::metadata::{Delta, Image};
use milena_node::runtime::image::Published;
use milena_support::lock;
use tokio::sync::Notify;

/// Holds the newest unpublished image. A slow publisher skips images instead of queueing them.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    /// The delta is absent if it must be derived by comparing the images.
    next: Mutex<Option<(Image, Option<Delta>)>>,
    filled: Notify,
}

impl Mailbox {
    /// `delta` is relative to the image that was put before.
    pub(super) fn put(&self, image: Image, delta: Option<Delta>) {
        let mut next = lock(&self.next);
        *next = Some((image, delta.filter(|_| next.is_none())));
        self.filled.notify_one();
    }

    fn publish_pending(&self, published: &Published) {
        let Some((image, delta)) = lock(&self.next).take() else { return };
        let delta = delta.unwrap_or_else(|| Delta::between(&published.image(), &image));
        published.publish(image, &delta);
    }

    pub(super) async fn run(&self, published: &Published) -> Infallible {
        loop {
            self.filled.notified().await;
            self.publish_pending(published);
        }
    }
}
