//! Keeps concurrent calls of `send_and_wait` in the order of their first polls while they wait for metadata or memory.
//!
//! A call that has to wait draws a ticket and joins its topic's line, and so does every later call while that line exists. Only the first
//! of a line tries to append. A call for a partition that does not exist moves to that partition's own line, so it delays no others.
//!
//! Budget: while no call waits, one lookup in an empty map.

use std::collections::BTreeMap;
use std::task::{Poll, Waker};

use super::Shared;
use crate::lock;

/// A line of one topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Line {
    Topic,
    Partition(i32),
}

/// A line and a ticket.
type Place = (Line, u64);

/// The waiting calls of one producer.
#[derive(Debug, Default)]
pub(super) struct Turnstile {
    topics: BTreeMap<Box<str>, BTreeMap<Place, Option<Waker>>>,
    next_ticket: u64,
}

impl Turnstile {
    /// Whether `line` has a ticket before `ticket`.
    fn is_ahead(&self, topic: &str, (line, ticket): Place) -> bool {
        self.topics.get(topic).is_some_and(|places| places.range((line, 0)..(line, ticket)).next().is_some())
    }

    fn leave(&mut self, topic: &str, place: Place) {
        let Some(places) = self.topics.get_mut(topic) else { return };
        places.remove(&place);
        if let Some(first) = places.range_mut((place.0, 0)..(place.0, u64::MAX)).next().and_then(|(_, waker)| waker.take()) {
            first.wake();
        }
        if places.is_empty() {
            self.topics.remove(topic);
        }
    }
}

/// One call's place. Dropping it takes the producer's lock, and lets the next call proceed.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    shared: &'a Shared,
    topic: &'a str,
    place: Option<Place>,
}

impl<'a> Turn<'a> {
    pub(super) fn new(shared: &'a Shared, topic: &'a str) -> Self {
        Self { shared, topic, place: None }
    }

    /// Joins the line in which an earlier call waits, if there is one that a record for `partition` must not overtake.
    pub(super) fn yields(&mut self, turnstile: &mut Turnstile, partition: Option<i32>) -> bool {
        let ticket = self.place.map_or(u64::MAX, |(_, ticket)| ticket);
        let mut lines = [Line::Topic].into_iter().chain(partition.map(Line::Partition));
        let Some(line) = lines.find(|line| turnstile.is_ahead(self.topic, (*line, ticket))) else { return false };
        self.join(turnstile, line);
        true
    }

    /// Joins the topic's line, unless the call already has a place.
    pub(super) fn hold(&mut self, turnstile: &mut Turnstile) {
        if self.place.is_none() {
            self.join(turnstile, Line::Topic);
        }
    }

    /// A call that changes its line keeps its ticket.
    pub(super) fn join(&mut self, turnstile: &mut Turnstile, line: Line) {
        let ticket = match self.place {
            Some((current, _)) if current == line => return,
            Some(place) => {
                turnstile.leave(self.topic, place);
                place.1
            }
            None => {
                turnstile.next_ticket += 1;
                turnstile.next_ticket
            }
        };
        turnstile.topics.entry(self.topic.into()).or_default().insert((line, ticket), None);
        self.place = Some((line, ticket));
    }

    /// Waits until the call is the first of its line.
    pub(super) async fn first(&self) {
        std::future::poll_fn(|context| {
            let turnstile = &mut lock(&self.shared.state).turnstile;
            let Some(place) = self.place.filter(|place| turnstile.is_ahead(self.topic, *place)) else { return Poll::Ready(()) };
            turnstile.topics.entry(self.topic.into()).or_default().insert(place, Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if let Some(place) = self.place {
            lock(&self.shared.state).turnstile.leave(self.topic, place);
        }
    }
}
