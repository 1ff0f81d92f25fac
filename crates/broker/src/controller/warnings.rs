//! Rate-limits warnings about conditions that the quorum retries several times a second.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use milena_os::Os;

const INTERVAL: Duration = Duration::from_secs(30);
/// Subjects that are logged per interval.
const MAX_SUBJECTS: usize = 64;

/// When each subject was last logged.
#[derive(Debug, Default)]
pub(super) struct Warnings(Mutex<BTreeMap<String, Duration>>);

impl Warnings {
    /// Whether a warning about `subject` should be logged now.
    pub(super) fn is_due(&self, os: &Os, subject: &str) -> bool {
        let (now, mut logged) = (os.clock.monotonic(), self.0.lock().unwrap_or_else(PoisonError::into_inner));
        logged.retain(|_, at| now < *at + INTERVAL);
        logged.len() < MAX_SUBJECTS && !logged.contains_key(subject) && logged.insert(subject.to_owned(), now).is_none()
    }
}
