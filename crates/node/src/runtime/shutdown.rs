//! The shutdown signal that all tasks of a broker observe.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::runtime::watch;

/// Why a broker stops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// Somebody asked it to.
    Asked,
    /// Its last log directory failed, or the one with the metadata log; going on could lose what was acknowledged.
    Failed(String),
}

/// The one word that all tasks listen for.
#[derive(Debug)]
pub struct Stopping {
    word: watch::Sender<Option<Stop>>,
    /// Set before the word is said, for who looks often.
    has_begun: AtomicBool,
}

impl Default for Stopping {
    fn default() -> Self {
        Self { word: watch::Sender::new(None), has_begun: AtomicBool::new(false) }
    }
}

impl Stopping {
    pub fn ask(&self) {
        self.say(Stop::Asked);
    }

    pub fn fail(&self, why: String) {
        self.say(Stop::Failed(why));
    }

    /// The first reason stands.
    fn say(&self, stop: Stop) {
        self.has_begun.store(true, Ordering::Release);
        self.word.send_if_modified(|word| {
            let first = word.is_none();
            if first {
                *word = Some(stop);
            }
            first
        });
    }

    /// Returns when the broker begins to stop.
    pub async fn begun(&self) -> Stop {
        let _ = self.word.subscribe().wait_for(Option::is_some).await;
        self.word().unwrap_or(Stop::Asked)
    }

    /// Whether the broker has begun to stop. Costs a load.
    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    /// The reason, if it has begun.
    pub fn word(&self) -> Option<Stop> {
        self.word.borrow().clone()
    }
}
