//! Broker sessions: the active controller's soft state about which brokers are alive (rule 101).
//!
//! A session ends when its heartbeats stop for `broker.session.timeout.ms`, or earlier when there is evidence that the process is gone.
//! Ending a session only fences the broker, which is always safe, so wrong evidence costs availability and never data.
//!
//! A new controller does not know which brokers survived. If it fenced them one by one after a power failure, the last one would become
//! the only eligible replica of every partition, although it may never return. So it holds back a fencing until the other brokers have
//! been heard from or a short time has passed, and then fences all silent brokers in one decision.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::metadata::Image;
use crate::types::{BrokerId, Monotonic, Offset};

/// The fraction of the session timeout for which a new controller holds back a fencing.
const CONFIRMATION_DIVISOR: u32 = 4;

/// What the controller last learned about a broker's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    /// Nothing since this controller became active.
    Unconfirmed,
    Heartbeating,
    /// Its connection closed after the last heartbeat.
    Disconnected,
    /// It refuses connections or is frozen, or another process has taken its place.
    Dead,
}

#[derive(Debug, Clone)]
struct Session {
    contact: Contact,
    /// `None` for the only broker, if it runs in the controller's process: there is nobody to fail over to.
    expires: Option<Monotonic>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Sessions {
    /// `None` until the controller is activated; no session is kept before.
    timeout: Option<Duration>,
    local: Option<BrokerId>,
    confirm_until: Monotonic,
    sessions: BTreeMap<BrokerId, Session>,
    /// The entry that last fenced each broker. It must have seen that entry to be unfenced, so a delayed heartbeat cannot unfence it.
    fenced_at: BTreeMap<BrokerId, Offset>,
}

impl Sessions {
    /// Gives every unfenced broker a full session.
    pub(super) fn new(now: Monotonic, image: &Image, timeout: Duration, local: Option<BrokerId>) -> Self {
        let mut sessions = Self { timeout: Some(timeout), local, confirm_until: now + timeout / CONFIRMATION_DIVISOR, ..Self::default() };
        for broker in image.brokers() {
            if broker.fenced {
                // In an adopted cluster an epoch can be larger than every offset.
                sessions.note_fenced(broker.id, Offset(broker.epoch).min(image.offset()));
            } else {
                sessions.renew(now, image, broker.id, Contact::Unconfirmed);
            }
        }
        sessions
    }

    pub(super) fn is_local(&self, broker: BrokerId) -> bool {
        self.local == Some(broker)
    }

    /// Whether the broker runs in another process, so that this node's static options say nothing about it.
    pub(super) fn is_remote(&self, broker: BrokerId) -> bool {
        self.timeout.is_some() && !self.is_local(broker)
    }

    /// `None` if the broker has no session.
    pub(super) fn contact(&self, broker: BrokerId) -> Option<Contact> {
        self.sessions.get(&broker).map(|session| session.contact)
    }

    /// Whether the broker has a session, but this controller may lack its latest report.
    pub(super) fn is_unheard(&self, broker: BrokerId) -> bool {
        matches!(self.contact(broker), Some(Contact::Unconfirmed | Contact::Dead))
    }

    /// Also starts the session of a broker that is registering.
    pub(super) fn on_heartbeat(&mut self, now: Monotonic, image: &Image, broker: BrokerId) {
        self.renew(now, image, broker, Contact::Heartbeating);
    }

    fn renew(&mut self, now: Monotonic, image: &Image, broker: BrokerId, contact: Contact) {
        let Some(timeout) = self.timeout else { return };
        let is_alone = self.is_local(broker) && image.brokers().all(|other| other.id == broker);
        self.sessions.insert(broker, Session { contact, expires: (!is_alone).then(|| now + timeout) });
        if let Some(local) = self.local.filter(|local| *local != broker).and_then(|local| self.sessions.get_mut(&local)) {
            local.expires.get_or_insert(now + timeout);
        }
    }

    pub(super) fn on_disconnected(&mut self, broker: BrokerId) {
        if let Some(session) = self.sessions.get_mut(&broker).filter(|session| session.contact == Contact::Heartbeating) {
            session.contact = Contact::Disconnected;
        }
    }

    pub(super) fn on_dead(&mut self, broker: BrokerId) {
        if let Some(session) = self.sessions.get_mut(&broker) {
            session.contact = Contact::Dead;
        }
    }

    /// Ends the session of a broker that neither its followers nor this controller hear. Returns whether that is news.
    pub(super) fn on_frozen(&mut self, broker: BrokerId) -> bool {
        let is_news = !self.is_local(broker) && self.contact(broker).is_some_and(|contact| contact != Contact::Dead);
        if is_news {
            self.on_dead(broker);
        }
        is_news
    }

    /// Another broker cannot connect to it, so its next heartbeat is due within half of the timeout.
    pub(super) fn on_unreachable(&mut self, now: Monotonic, broker: BrokerId) {
        if let (Some(timeout), Some(session)) = (self.timeout, self.sessions.get_mut(&broker)) {
            session.expires = session.expires.map(|expires| expires.min(now + timeout / 2));
        }
    }

    pub(super) fn remove(&mut self, broker: BrokerId) {
        self.sessions.remove(&broker);
    }

    pub(super) fn note_fenced(&mut self, broker: BrokerId, entry: Offset) {
        self.fenced_at.insert(broker, entry);
    }

    pub(super) fn is_caught_up(&self, broker: BrokerId, offset: Offset) -> bool {
        self.fenced_at.get(&broker).is_none_or(|fenced_at| offset >= *fenced_at)
    }

    /// Removes the sessions that have ended and returns their brokers.
    pub(super) fn take_ended(&mut self, now: Monotonic) -> Vec<BrokerId> {
        let dead_are_due = self.dead_are_due(now);
        let has_ended = |session: &Session| {
            let is_silent = matches!(session.contact, Contact::Dead | Contact::Unconfirmed);
            (dead_are_due && is_silent) || session.expires.is_some_and(|expires| expires <= now)
        };
        let ended: Vec<BrokerId> = self.sessions.iter().filter(|(_, session)| has_ended(session)).map(|(id, _)| *id).collect();
        ended.iter().for_each(|id| self.remove(*id));
        ended
    }

    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        self.sessions.values().filter_map(|session| session.expires).chain(self.dead_deadline()).min()
    }

    /// Whether there are dead brokers whose fencing is no longer held back.
    pub(super) fn dead_are_due(&self, now: Monotonic) -> bool {
        self.dead_deadline().is_some_and(|deadline| deadline <= now)
    }

    fn dead_deadline(&self) -> Option<Monotonic> {
        let any = |contact| self.sessions.values().any(|session| session.contact == contact);
        any(Contact::Dead).then(|| if any(Contact::Unconfirmed) { self.confirm_until } else { Monotonic::default() })
    }
}
