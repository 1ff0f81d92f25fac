//! Aggregates a stream by key: without windows, in tumbling or hopping windows, or in sessions.

use std::cell::Cell;
use std::sync::Arc;

use fjall::Slice;

use super::sliding::Sliding;
use super::{Context, Message, Operator};
use crate::store::{Layout, Read, Stamped, TimedKey, fetch};
use crate::task::Late;
use crate::topology::StoreId;
use crate::{Result, SessionWindows, Windows};

/// Computes a new aggregate from a key, a value and the previous aggregate, if there is one.
pub(crate) type Adder = Arc<dyn Fn(&[u8], Option<&[u8]>, Option<&[u8]>) -> Result<Option<Slice>> + Send + Sync>;

#[derive(Clone)]
pub(crate) enum Windowing {
    None,
    Time(Windows),
    /// With the function that adds one session's aggregate to another.
    Sessions(SessionWindows, Adder),
}

#[derive(Clone)]
pub(crate) struct Aggregate {
    store: StoreId,
    windowing: Windowing,
    add: Adder,
    /// The latest event time that this operator has seen. Windows close by it.
    stream_time: i64,
    /// How far earlier runs have closed windows.
    kept_closed: i64,
}

/// One record on its way into the aggregates of its key.
#[derive(Clone, Copy)]
pub(super) struct Addition<'a> {
    pub(super) context: Context<'a>,
    pub(super) store: StoreId,
    pub(super) key: &'a Slice,
    value: Option<&'a [u8]>,
    add: &'a Adder,
    /// How many of its windows have closed.
    missed: &'a Cell<usize>,
}

impl Windowing {
    pub(crate) fn layout(&self) -> Layout {
        match self {
            Self::None => Layout::KeyValue,
            Self::Time(windows) => {
                let retention = windows.retention();
                // A sliding window includes its end, and the next one starts 1 ms after a record.
                let needed = if windows.advance.is_some() { retention } else { retention + 2 };
                Layout::Window { retention, needed, size: windows.size }
            }
            // See `add_to_session`.
            Self::Sessions(SessionWindows { gap, grace }, _) => {
                Layout::Session { retention: gap + grace.millis(), needed: 3 * gap + grace.millis() + 1 }
            }
        }
    }

    pub(crate) fn takes_null_values(&self) -> bool {
        matches!(self, Self::Time(Windows { advance: Some(_), .. }) | Self::Sessions(..))
    }

    /// Whether a window still takes the records of the millisecond in which it closes.
    pub(crate) fn includes_end(&self) -> bool {
        matches!(self, Self::Time(Windows { advance: None, .. }) | Self::Sessions(..))
    }

    /// How long after its end a window closes.
    pub(crate) fn close_delay(&self) -> Option<i64> {
        match self {
            Self::None => None,
            Self::Time(windows) => Some(windows.grace.millis()),
            Self::Sessions(sessions, _) => Some(sessions.gap + sessions.grace.millis()),
        }
    }

    pub(crate) fn problem(&self, store: &str) -> Option<String> {
        match self {
            Self::None => None,
            Self::Time(windows) => windows.problem().or_else(|| windows.grace.problem(store)),
            Self::Sessions(sessions, _) if sessions.gap == 0 => Some("the session gap must be at least 1 ms".into()),
            Self::Sessions(sessions, _) => sessions.grace.problem(store),
        }
    }

    /// What decides the keys of its store; see [`StoreSpec::windows`](crate::topology::StoreSpec::windows).
    pub(crate) fn shape(&self) -> Option<String> {
        match self {
            Self::None => None,
            Self::Time(Windows { size, advance: Some(advance), .. }) => Some(format!("windows of {size} ms every {advance} ms")),
            Self::Time(Windows { size, advance: None, .. }) => Some(format!("sliding windows of {size} ms")),
            Self::Sessions(sessions, _) => Some(format!("sessions with a gap of {} ms", sessions.gap)),
        }
    }
}

impl Aggregate {
    pub(crate) fn new(store: StoreId, windowing: Windowing, add: Adder) -> Self {
        Self { store, windowing, add, stream_time: 0, kept_closed: i64::MIN }
    }

    fn closed(&self) -> i64 {
        self.kept_closed.max(self.stream_time - self.windowing.close_delay().unwrap_or(0))
    }
}

impl Operator for Aggregate {
    fn init(&mut self, context: Context<'_>) -> Result<()> {
        self.stream_time = context.store(self.store).max_timestamp();
        Ok(())
    }

    fn process(&mut self, context: Context<'_>, message: Message<'_>) -> Result<()> {
        let change = message.encoded();
        let takes_null_values = self.windowing.takes_null_values();
        let Some(key) = change.key.as_ref().filter(|_| takes_null_values || change.value.is_some()) else { return context.drop_null() };
        // The store has the time of a cogroup's other inputs.
        self.stream_time = self.stream_time.max(context.time()).max(context.store(self.store).max_timestamp());
        let closed = self.closed();
        let missed = Cell::new(0);
        let addition = Addition { context, store: self.store, key, value: change.value.as_deref(), add: &self.add, missed: &missed };
        match &self.windowing {
            Windowing::None => addition.add_to_stored(key.clone()),
            &Windowing::Time(Windows { size, advance: Some(advance), .. }) => addition.add_to_hopping(size, advance, closed),
            &Windowing::Time(Windows { size, advance: None, .. }) => Sliding::add(addition, size, closed),
            Windowing::Sessions(sessions, merge) => addition.add_to_session(sessions.gap, merge, closed),
        }?;
        if missed.get() == 0 {
            return Ok(());
        }
        let late = Late { store: self.store, key, value: addition.value, windows: missed.get(), stream_time: self.stream_time };
        context.task.drop_late(context, late)
    }

    fn advance(&mut self, context: Context<'_>) -> Result<()> {
        self.stream_time = self.stream_time.max(context.timestamp);
        Ok(())
    }

    fn closed_windows(&self) -> Option<(StoreId, i64)> {
        self.windowing.close_delay().map(|_| (self.store, self.closed()))
    }

    fn keep_closed(&mut self, until: i64) {
        self.kept_closed = until;
    }
}

impl Addition<'_> {
    /// The aggregate `base` with the record added.
    pub(super) fn added_to(self, base: Option<&[u8]>) -> Result<Option<Slice>> {
        (self.add)(self.key, self.value, base)
    }

    /// Stores the record plus `base` under `local`, where `old` was stored.
    pub(super) fn apply(self, local: Slice, base: Option<&[u8]>, old: Option<&Stamped>) -> Result<()> {
        let total = self.added_to(base)?;
        let timestamp = old.map_or(self.context.timestamp, |old| old.timestamp.max(self.context.timestamp));
        self.context.at(timestamp).update(self.store, local, total, old.map(|old| old.value.clone()))
    }

    /// Notes that one of the record's windows has closed.
    pub(super) fn miss(self) -> Result<()> {
        self.missed.set(self.missed.get() + 1);
        Ok(())
    }

    pub(super) fn local_key(self, time: i64, tail: i64) -> Slice {
        self.context.store(self.store).layout().local_key(TimedKey { key: self.key, time, tail })
    }

    fn add_to_stored(self, local: Slice) -> Result<()> {
        let old = self.context.store(self.store).get(&local)?;
        self.apply(local, old.as_ref().map(|old| &*old.value), old.as_ref())
    }

    fn add_to_hopping(self, size: i64, advance: i64, closed: i64) -> Result<()> {
        let timestamp = self.context.timestamp;
        let mut start = (timestamp - size + advance).max(0) / advance * advance;
        while start <= timestamp {
            if start + size > closed { self.add_to_stored(self.local_key(start, 0)) } else { self.miss() }?;
            start += advance;
        }
        Ok(())
    }

    /// Replaces the sessions within `gap` of the record by one that covers them all. Sessions that end before `closed` are final.
    ///
    /// A record within `gap` of a final session is late, or two results would be within the gap of each other. The store keeps final
    /// sessions for two gaps, so a record that could be near an older one counts only inside an open session.
    fn add_to_session(self, gap: i64, merge: &Adder, closed: i64) -> Result<()> {
        let (context, timestamp) = (self.context, self.context.timestamp);
        let mut sessions = fetch(&*context.store(self.store), self.key, timestamp - gap, i64::MAX)?;
        sessions.retain(|session| session.tail <= timestamp + gap);
        let start = sessions.iter().fold(timestamp, |start, session| start.min(session.tail));
        let end = sessions.iter().fold(timestamp, |end, session| end.max(session.time));
        let is_near_final = sessions.iter().any(|session| session.time < closed);
        let is_inside = sessions.iter().any(|session| session.tail <= timestamp);
        let may_be_near_expired = timestamp + gap < closed && !is_inside;
        if end < closed || is_near_final || may_be_near_expired {
            return self.miss();
        }
        let mut total = None;
        for session in &sessions {
            total = merge(self.key, Some(&session.stamped.value), total.as_deref())?;
        }
        // Computed first, so that a failure that the handler skips leaves the sessions as they were.
        let total = (self.add)(self.key, self.value, total.as_deref())?;
        let (merged, mut old) = (self.local_key(end, start), None);
        context.store(self.store).check_size(&merged, total.as_deref())?;
        for session in sessions {
            if start == end {
                old = Some(session.stamped.value);
            } else {
                context.at(session.time).update(
                    self.store,
                    self.local_key(session.time, session.tail),
                    None,
                    Some(session.stamped.value),
                )?;
            }
        }
        context.at(end).update(self.store, merged, total, old)
    }
}
