//! What metrics tell of a partition: one short lock, memory only.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use milena_engine::log::compact::Candidate;
use milena_engine::types::{Now, Offset};
use milena_protocol::batch::BatchHeader;
use milena_support::lock;

use super::Partition;

/// A partition at one moment; out of service it stands where it stood.
#[derive(Debug, Clone)]
pub struct Figures {
    pub folder: PathBuf,
    /// Of its segments.
    pub bytes: u64,
    pub segments: usize,
    pub producers: usize,
    pub start: Offset,
    pub end: Offset,
    /// Since the start.
    pub appended: Appended,
    /// To consumers, since the start.
    pub sent_bytes: u64,
    /// What a compaction would find, and whether one is worth it; `None` where there is none.
    pub compaction: Option<(Candidate, bool)>,
}

/// What came in. Counted under the state lock, which its append holds anyway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Appended {
    pub bytes: u64,
    pub records: u64,
}

impl Appended {
    pub(super) fn note(&mut self, header: &BatchHeader, bytes: usize) {
        self.bytes = self.bytes.saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX));
        self.records = self.records.saturating_add(u64::try_from(header.records_count).unwrap_or(0));
    }
}

impl Partition {
    pub fn figures(&self, now: Now) -> Figures {
        let folder = self.site().files.folder().to_owned();
        let cleaned_to = self.cleaned_to();
        let sent_bytes = self.sent_bytes.load(Ordering::Relaxed);
        // A poisoned lock holds a log in doubt; its sizes are sound numbers.
        let state = lock(&self.state);
        let (log, high_watermark) = (&state.log, state.replica.high_watermark());
        let compaction = log.compaction(now, high_watermark, cleaned_to);
        Figures {
            folder,
            bytes: log.size(),
            segments: log.segments().len(),
            producers: log.producers().len(),
            start: state.first_offset(),
            end: log.end(),
            appended: state.appended,
            sent_bytes,
            compaction: compaction.map(|candidate| (candidate, candidate.is_due(log.options()))),
        }
    }

    /// Bytes of batches go out to a consumer.
    pub fn note_sent(&self, bytes: u64) {
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}
