//! Downloads that readers share, within `milena.tier.cache.bytes`.
//!
//! A download outlives the fetch that began it, so the next fetch finds it. Downloads in flight count against the limit. A part that is
//! being read is not displaced: further readers wait instead, so that no part is downloaded again for each fetch.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use milena_config::broker::TIER_CACHE_BYTES;
use milena_engine::journal::Key;
use milena_engine::tier::{Manifest, SegmentId, SegmentIndex};
use milena_engine::types::{Monotonic, Offset};
use tokio::sync::watch;

use super::{Tier, TierError, lock};

/// An entry that was used more recently is not displaced, unless a reader has reached its end.
const IN_USE: Duration = Duration::from_secs(2);
/// An entry that nobody has used for this long is dropped at the next download, even if the cache has space.
const UNUSED_MAX: Duration = Duration::from_secs(300);
/// How long an error or a loaded manifest answers further readers.
const BRIEFLY: Duration = Duration::from_secs(1);
const SPACE_POLL: Duration = Duration::from_millis(20);
/// What an entry counts at least, which bounds their number.
const ENTRY_BYTES_MIN: u64 = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    Manifest(Key),
    Index(SegmentId),
    /// With the part's end offset.
    Part(SegmentId, Offset),
}

#[derive(Debug, Clone)]
pub(super) enum Content {
    Manifest(Arc<Manifest>),
    Index(Arc<SegmentIndex>),
    Part(Bytes),
}

type Outcome = Option<(Result<Content, TierError>, Monotonic)>;

#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<BTreeMap<Name, Entry>>);

#[derive(Debug)]
struct Entry {
    outcome: watch::Receiver<Outcome>,
    bytes: u64,
    /// It may be displaced from then on.
    kept_until: Monotonic,
}

impl Entry {
    fn is_stale(&self, now: Monotonic) -> bool {
        match &*self.outcome.borrow() {
            Some((Err(_) | Ok(Content::Manifest(_)), at)) => now >= *at + BRIEFLY,
            Some((Ok(Content::Index(_) | Content::Part(_)), _)) => now >= self.kept_until + UNUSED_MAX,
            None => self.outcome.has_changed().is_err(),
        }
    }

    fn is_idle(&self, now: Monotonic) -> bool {
        self.kept_until <= now && self.outcome.borrow().is_some()
    }
}

impl Tier {
    /// The cached content, or else the result of `download` once there is space for `bytes`.
    pub(super) async fn cached<F>(self: &Arc<Self>, (name, bytes): (Name, u64), download: impl Fn() -> F) -> Result<Content, TierError>
    where
        F: Future<Output = Result<Content, TierError>> + Send + 'static,
    {
        let mut outcome = loop {
            match self.begin((name, bytes), 1, &download) {
                Some(outcome) => break outcome,
                None => self.node.os.clock.sleep(SPACE_POLL).await,
            }
        };
        let ready = outcome.borrow().clone();
        let ready = match ready {
            Some(ready) => Some(ready),
            None => outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone()),
        };
        ready.map_or(Err(TierError::Changed), |(result, _)| result)
    }

    /// Begins a download unless it is cached, or the entries in use would exceed one in `shares` of the cache.
    pub(super) fn begin<F>(
        self: &Arc<Self>,
        (name, bytes): (Name, u64),
        shares: u64,
        download: impl Fn() -> F,
    ) -> Option<watch::Receiver<Outcome>>
    where
        F: Future<Output = Result<Content, TierError>> + Send + 'static,
    {
        let (now, bytes, mut entries) = (self.node.monotonic(), bytes.max(ENTRY_BYTES_MIN), lock(&self.cache.0));
        if let Some(entry) = entries.get_mut(&name).filter(|entry| !entry.is_stale(now)) {
            entry.kept_until = now + IN_USE;
            return Some(entry.outcome.clone());
        }
        entries.retain(|other, entry| *other != name && !entry.is_stale(now));
        let limit = self.option(TIER_CACHE_BYTES).unsigned_abs();
        let in_use: u64 = entries.values().filter(|entry| !entry.is_idle(now)).map(|entry| entry.bytes).sum();
        // Indexes have a quarter of their own: a reader renews its index while it waits for space for a part.
        let is_part = |name: &Name| matches!(name, Name::Part(..));
        let of_kind: u64 =
            entries.iter().filter(|(it, entry)| is_part(it) == is_part(&name) && !entry.is_idle(now)).map(|(_, it)| it.bytes).sum();
        let share = if is_part(&name) { limit / 4 * 3 } else { limit / 4 };
        if of_kind > 0 && of_kind + bytes > share / shares {
            return None;
        }
        let mut idle: Vec<_> =
            entries.iter().filter(|(_, entry)| entry.is_idle(now)).map(|(name, it)| (it.kept_until, *name, it.bytes)).collect();
        idle.sort_unstable();
        let mut total = in_use + bytes + idle.iter().map(|(.., bytes)| bytes).sum::<u64>();
        for (_, name, bytes) in idle {
            if total > limit {
                entries.remove(&name);
                total -= bytes;
            }
        }
        let (sender, outcome) = watch::channel(None);
        entries.insert(name, Entry { outcome: outcome.clone(), bytes, kept_until: now + IN_USE });
        drop(entries);
        let (node, download) = (Arc::clone(&self.node), download());
        // It ends with its request, which has a time limit.
        tokio::spawn(async move { sender.send_replace(Some((download.await, node.monotonic()))) });
        Some(outcome)
    }

    /// A reader has reached the end of the entry, so others may displace it.
    pub(super) fn release(&self, name: Name) {
        if let Some(entry) = lock(&self.cache.0).get_mut(&name) {
            entry.kept_until = self.node.monotonic();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unused_part_expires_but_a_download_in_flight_does_not() {
        let start = Monotonic::default();
        let (sender, outcome) = watch::channel(None);
        let mut entry = Entry { outcome, bytes: ENTRY_BYTES_MIN, kept_until: start };
        assert!(!entry.is_stale(start + UNUSED_MAX));

        sender.send_replace(Some((Ok(Content::Part(Bytes::new())), start)));
        assert!(!entry.is_stale(start + UNUSED_MAX / 2));
        assert!(entry.is_stale(start + UNUSED_MAX));

        entry.kept_until = start + IN_USE;
        assert!(!entry.is_stale(start + UNUSED_MAX), "a use renews it");
    }
}
