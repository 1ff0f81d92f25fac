//! Downloads that readers share, within `milena.tier.cache.bytes`.
//!
//! A download outlives the fetch that began it, so the next fetch finds it. Downloads in flight count against the limit. A part that is
//! being read is not displaced at once, so that no part is downloaded again for each fetch. Further readers wait in the order of their
//! arrival, and displace the parts that have had their turn.

use std::collections::{BTreeMap, VecDeque};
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
/// A part that has been in the cache for this long gives way to a waiting reader, even if it is in use.
const TURN: Duration = Duration::from_secs(5);
/// A reader keeps its place between two fetches for this long.
const PLACE_KEPT: Duration = Duration::from_secs(3);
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
pub(super) struct Cache {
    contents: Mutex<Contents>,
    cgroup_limit: std::sync::OnceLock<Option<u64>>,
}

/// How urgently a download is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// A reader waits for it.
    Now,
    /// It is read ahead, and only while the cache is at most half in use.
    Later,
}

#[derive(Debug, Default)]
struct Contents {
    entries: BTreeMap<Name, Entry>,
    /// The downloads that wait for space, with their sizes and when they were last asked for.
    waiting: VecDeque<(Name, u64, Monotonic)>,
}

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

    /// When its download ended, if its turn is over.
    fn overdue_since(&self, now: Monotonic) -> Option<Monotonic> {
        self.outcome.borrow().as_ref().map(|(_, at)| *at).filter(|at| *at + TURN <= now)
    }
}

impl Contents {
    /// Makes space for a download, or gives it a place among the waiting ones. Returns whether it may begin.
    fn admit(&mut self, now: Monotonic, (name, bytes): (Name, u64), need: Need, limit: u64) -> bool {
        // Indexes have a quarter of their own: a reader renews its index while it waits for space for a part.
        let is_alike = |other: &Name| matches!(other, Name::Part(..)) == matches!(name, Name::Part(..));
        let share = if matches!(name, Name::Part(..)) { limit / 4 * 3 } else { limit / 4 };
        self.waiting.retain(|(.., asked_at)| now < *asked_at + PLACE_KEPT);
        let place = self.waiting.iter().position(|(other, ..)| *other == name);
        let earlier = self.waiting.iter().take(place.unwrap_or(usize::MAX));
        let promised: u64 = earlier.filter(|(other, ..)| is_alike(other)).map(|(_, bytes, _)| bytes).sum();
        let busy = || self.entries.iter().filter(|(other, entry)| is_alike(other) && !entry.is_idle(now));
        let mut taken = promised + busy().map(|(_, entry)| entry.bytes).sum::<u64>();
        let fits = |taken: u64| taken == 0 || taken + bytes <= if need == Need::Now { share } else { share / 2 };

        let mut overdue: Vec<_> = busy().filter_map(|(other, it)| Some((it.overdue_since(now)?, *other, it.bytes))).collect();
        overdue.retain(|_| need == Need::Now);
        if !fits(taken - overdue.iter().map(|(.., bytes)| bytes).sum::<u64>()) {
            match place {
                Some(place) => self.waiting[place].2 = now,
                None => self.waiting.extend((need == Need::Now).then_some((name, bytes, now))),
            }
            return false;
        }
        overdue.sort_unstable();
        // The readers before this one displace parts for themselves.
        taken -= promised;
        for (_, other, bytes) in overdue {
            if !fits(taken) {
                self.entries.remove(&other);
                taken -= bytes;
            }
        }
        self.waiting.retain(|(other, ..)| *other != name);
        self.drop_idle(now, limit.saturating_sub(bytes));
        true
    }

    /// Drops the entries that were used least recently, until the others fit `limit` or are in use.
    fn drop_idle(&mut self, now: Monotonic, limit: u64) {
        let mut total: u64 = self.entries.values().map(|entry| entry.bytes).sum();
        let mut idle: Vec<_> =
            self.entries.iter().filter(|(_, it)| it.is_idle(now)).map(|(name, it)| (it.kept_until, *name, it.bytes)).collect();
        idle.sort_unstable();
        for (_, name, bytes) in idle {
            if total > limit {
                self.entries.remove(&name);
                total -= bytes;
            }
        }
    }
}

impl Tier {
    fn cache_limit(&self) -> u64 {
        let is_explicit = self.node.options.config().settings.is_given(TIER_CACHE_BYTES);
        let cgroup_limit = *self.cache.cgroup_limit.get_or_init(|| self.node.os.memory_limit());
        milena_node::runtime::memory_limit::fit(self.option(TIER_CACHE_BYTES).unsigned_abs(), is_explicit, cgroup_limit)
    }

    /// The cached content, or else the result of `download` once there is space for `bytes`.
    pub(super) async fn cached<F>(self: &Arc<Self>, (name, bytes): (Name, u64), download: impl Fn() -> F) -> Result<Content, TierError>
    where
        F: Future<Output = Result<Content, TierError>> + Send + 'static,
    {
        let mut outcome = loop {
            match self.begin((name, bytes), Need::Now, &download) {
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

    /// Begins a download unless it is cached, or must wait for space.
    pub(super) fn begin<F>(
        self: &Arc<Self>,
        (name, bytes): (Name, u64),
        need: Need,
        download: impl Fn() -> F,
    ) -> Option<watch::Receiver<Outcome>>
    where
        F: Future<Output = Result<Content, TierError>> + Send + 'static,
    {
        let (now, bytes, mut contents) = (self.node.monotonic(), bytes.max(ENTRY_BYTES_MIN), lock(&self.cache.contents));
        if let Some(entry) = contents.entries.get_mut(&name).filter(|entry| !entry.is_stale(now)) {
            entry.kept_until = now + IN_USE;
            return Some(entry.outcome.clone());
        }
        contents.entries.retain(|other, entry| *other != name && !entry.is_stale(now));
        let was_waiting = contents.waiting.iter().any(|(other, ..)| *other == name);
        if !contents.admit(now, (name, bytes), need, self.cache_limit()) {
            self.node.metrics.tier_cache_waits.add(u64::from(need == Need::Now && !was_waiting));
            return None;
        }
        let (sender, outcome) = watch::channel(None);
        contents.entries.insert(name, Entry { outcome: outcome.clone(), bytes, kept_until: now + IN_USE });
        drop(contents);
        let (node, download) = (Arc::clone(&self.node), download());
        // It ends with its request, which has a time limit.
        tokio::spawn(async move { sender.send_replace(Some((download.await, node.monotonic()))) });
        Some(outcome)
    }

    /// A reader has reached the end of the entry, so others may displace it.
    pub(super) fn release(&self, name: Name) {
        if let Some(entry) = lock(&self.cache.contents).entries.get_mut(&name) {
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

    #[test]
    fn readers_that_never_finish_their_parts_take_turns() {
        const PART: u64 = 4 << 20;
        let name = |reader: u64| Name::Part(SegmentId { base: Offset::ZERO, epoch: Default::default(), random: reader }, Offset::ZERO);
        let (mut contents, mut downloads) = (Contents::default(), [0; 10]);
        // Three parts fit, and the readers always ask in the same order.
        for tick in 0..600 {
            let now = Monotonic(Duration::from_millis(tick * 100));
            for reader in 0..10 {
                if let Some(entry) = contents.entries.get_mut(&name(reader)) {
                    entry.kept_until = now + IN_USE;
                } else if contents.admit(now, (name(reader), PART), Need::Now, 4 * PART) {
                    let (_, outcome) = watch::channel(Some((Ok(Content::Part(Bytes::new())), now)));
                    contents.entries.insert(name(reader), Entry { outcome, bytes: PART, kept_until: now + IN_USE });
                    downloads[reader as usize] += 1;
                }
                assert!(contents.entries.len() <= 3);
            }
        }
        assert!(downloads.iter().all(|count| (3..=4).contains(count)), "{downloads:?}");
    }
}
