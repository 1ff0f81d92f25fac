//! An object store in memory.
//!
//! Fault model: a request is delayed, fails without effect, takes effect and loses its response, or fails and takes effect during a later
//! request. During an outage every request fails; during a hang none returns. Reads and listings are strongly consistent, as in the
//! supported stores.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use milena_support::lock;

use super::{Request, Response, StoreError};
use crate::clock::Clock;
use crate::entropy::Random;

const HANG_POLL: Duration = Duration::from_millis(100);
/// The chance, per mille, that a request first applies the oldest delayed one.
const LATE_ARRIVAL: u32 = 100;

/// See the module documentation.
#[derive(Debug)]
pub struct SimStore(Mutex<State>);

/// What goes wrong. Chances are per mille.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct StoreFaults {
    /// Each request takes between half of this and all of it.
    pub latency: Duration,
    pub failures: u32,
    pub lost_responses: u32,
    pub late_effects: u32,
    pub hangs: bool,
    /// A conditional write replaces an existing object.
    pub ignores_conditions: bool,
    /// Every request hangs once the store has received this many.
    pub hangs_after: Option<u64>,
}

#[derive(Debug)]
struct State {
    objects: BTreeMap<String, Bytes>,
    faults: StoreFaults,
    late: Vec<(String, Request)>,
    requests: u64,
    is_free: bool,
    random: Random,
}

impl SimStore {
    pub(crate) fn new(seed: u64) -> Self {
        let (objects, faults) = (BTreeMap::new(), StoreFaults::default());
        Self(Mutex::new(State { objects, faults, late: Vec::new(), requests: 0, is_free: false, random: Random::new(seed) }))
    }

    /// Changes the faults of later requests.
    pub fn set_faults(&self, change: impl FnOnce(&mut StoreFaults)) {
        change(&mut self.state().faults);
    }

    /// Reads or changes the objects, by their full names.
    pub fn with_objects<T>(&self, access: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T) -> T {
        access(&mut self.state().objects)
    }

    /// The number of requests so far.
    pub fn requests(&self) -> u64 {
        self.state().requests
    }

    /// Makes requests free of charge, so that brokers use the store for small transfers too.
    pub fn make_free(&self) {
        self.state().is_free = true;
    }

    pub(super) fn is_free(&self) -> bool {
        self.state().is_free
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }

    pub(super) async fn call(&self, clock: &Clock, name: String, request: Request) -> Result<Response, StoreError> {
        self.travel(clock).await;
        while self.state().is_exhausted() {
            clock.sleep(HANG_POLL).await;
        }
        let response = self.state().receive(name, request);
        self.travel(clock).await;
        response
    }

    async fn travel(&self, clock: &Clock) {
        let latency = self.state().faults.latency;
        if !latency.is_zero() {
            let delay = self.state().random.duration(&(latency / 4..=latency / 2));
            clock.sleep(delay).await;
        }
        while self.state().faults.hangs {
            clock.sleep(HANG_POLL).await;
        }
    }
}

impl State {
    fn is_exhausted(&self) -> bool {
        self.faults.hangs_after.is_some_and(|limit| self.requests >= limit)
    }

    fn receive(&mut self, name: String, request: Request) -> Result<Response, StoreError> {
        self.requests += 1;
        if !self.late.is_empty() && self.random.chance(LATE_ARRIVAL) {
            let (name, request) = self.late.remove(0);
            let _ = self.apply(name, request);
        }
        let failed = StoreError::Failed(format!("{name}: the simulated store failed"));
        if self.random.chance(self.faults.failures) {
            return Err(failed);
        }
        if self.random.chance(self.faults.late_effects) {
            self.late.push((name, request));
            return Err(failed);
        }
        let response = self.apply(name, request);
        if self.random.chance(self.faults.lost_responses) { Err(failed) } else { response }
    }

    fn apply(&mut self, name: String, request: Request) -> Result<Response, StoreError> {
        let (mut response, directory) = (Response::default(), format!("{name}/"));
        match request {
            Request::Create(_) if self.objects.contains_key(&name) && !self.faults.ignores_conditions => {
                return Err(StoreError::Exists(name));
            }
            // As a real store does, it releases the caller's buffer.
            Request::Put(content) | Request::Create(content) => drop(self.objects.insert(name, Bytes::copy_from_slice(&content))),
            Request::Get(range) => {
                let content = self.objects.get(&name).ok_or(StoreError::NotFound(name))?;
                let within = |position: u64| usize::try_from(position).unwrap_or(usize::MAX).min(content.len());
                response.content = range.map_or_else(|| content.clone(), |range| content.slice(within(range.start)..within(range.end)));
            }
            Request::List => {
                let below = self.objects.range(directory.clone()..).map_while(|(name, _)| name.strip_prefix(&directory));
                response.names = below.filter_map(|rest| rest.split('/').next()).map(str::to_owned).collect();
            }
            Request::ListPage { after, limit } => {
                let later = self.objects.range((Bound::Excluded(format!("{directory}{after}")), Bound::Unbounded));
                let below = later.map_while(|(name, it)| Some((name.strip_prefix(&directory)?, it.len())));
                (response.names, response.sizes) = below.take(limit).map(|(name, size)| (name.to_owned(), size as u64)).unzip();
            }
            Request::Delete => drop(self.objects.remove(&name)),
            Request::DeleteBatch(names) => names.iter().for_each(|name| drop(self.objects.remove(name))),
            Request::DeleteDirectory => self.objects.retain(|name, _| !name.starts_with(&directory)),
        }
        Ok(response)
    }
}
