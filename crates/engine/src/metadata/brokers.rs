//! Broker registration (rules 101, 110).
//!
//! A broker registers at every startup. Its epoch is the offset of that registration (or more, in an adopted cluster), which fences
//! requests from its earlier incarnations (M5). A registration takes the broker out of every ISR, and what remains of its eligibility
//! depends on how it stopped (`partitions::Restart`). Only a sole replica keeps its leader epoch, and only after a clean shutdown.

use milena_config::broker::CORDONED_LOG_DIRS;
use milena_config::dynamic::{LEAVE_ISR, MAINTENANCE};

use crate::metadata::ConfigResource;
use crate::metadata::partitions::Restart;
use crate::metadata::record::{BrokerFeature, BrokerRegistration, DirectoryId, Endpoint};
use crate::metadata::sessions::Contact;
use crate::metadata::{Broker, Metadata, Record, Reply, features};
use crate::types::{BrokerId, Now};

/// A broker's start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterBroker {
    pub id: BrokerId,
    /// Drawn at random by this life of the broker.
    pub incarnation: [u8; 16],
    pub endpoints: Vec<Endpoint>,
    pub features: Vec<BrokerFeature>,
    pub rack: Option<String>,
    pub directories: Vec<DirectoryId>,
    /// The epoch that the broker had when it was last stopped in order; `None`: it was not (rule 110).
    pub clean_stop_of: Option<i64>,
    /// Whether it has everything that is committed and may serve at once; else it starts fenced.
    pub caught_up: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Registered {
    pub epoch: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegisterBrokerError {
    #[error("broker {id} has no listener that clients could reach")]
    NoListener { id: BrokerId },
    #[error("a broker's node.id is 0 or above; {id} is not")]
    NegativeId { id: BrokerId },
    #[error("another running broker has node.id={id}; stop it, or give this broker another node.id")]
    Duplicate { id: BrokerId },
    #[error("the controller is still checking which brokers survived before it replaces the registration of broker {id}")]
    NotYet { id: BrokerId },
    #[error("the cluster uses {name} {level}, and broker {id} supports {lowest} to {highest}; run a release that supports it")]
    UnsupportedFeature { id: BrokerId, name: String, level: i16, lowest: i16, highest: i16 },
}

impl Metadata {
    pub(super) fn register_broker(&mut self, now: Now, ask: RegisterBroker) -> (Vec<Record>, Reply) {
        let (id, wall, now) = (ask.id, now.wall, now.monotonic);
        let before = self.image.broker(id).cloned();
        if let Err(error) = self.check_registration(&ask, before.as_deref()) {
            return (vec![], Reply::RegisterBroker(Err(error)));
        }
        if let Some(repeated) = before.as_ref().filter(|known| known.incarnation == ask.incarnation) {
            return (vec![], Reply::RegisterBroker(Ok(Registered { epoch: repeated.epoch })));
        }
        let mut ended = vec![];
        if before.as_ref().is_some_and(|known| !known.fenced) && self.sessions.contact(id).is_some() {
            self.sessions.on_dead(id);
            if !self.sessions.dead_are_due(now) {
                return (vec![], Reply::RegisterBroker(Err(RegisterBrokerError::NotYet { id })));
            }
            ended = self.end_sessions(now);
            ended.retain(|broker| *broker != id);
        }
        let entry = self.image.offset().plus(1);
        self.sessions.on_heartbeat(now, &self.image, id);
        self.sessions.note_fenced(id, entry);
        // An adopted log begins anew at 0, and what the broker registered with before is larger.
        let epoch = entry.get().max(before.as_ref().map_or(0, |known| known.epoch.saturating_add(1)));
        let restart = before.map_or(Restart::Unclean, |known| restart_of(&known, &ask));
        let affected = self.affected_by(&[&ended[..], &[id]].concat());

        let mut draft = self.draft();
        features::of_a_new_cluster(&self.image).into_iter().for_each(|record| draft.push(record));
        draft.fence(&ended);
        draft.push(Record::RegisterBroker(BrokerRegistration {
            id,
            incarnation: ask.incarnation,
            epoch,
            endpoints: ask.endpoints,
            features: ask.features,
            rack: ask.rack,
            fenced: !ask.caught_up,
            in_controlled_shutdown: false,
            directories: ask.directories,
        }));
        self.min_isr_records(&draft.image).into_iter().for_each(|record| draft.push(record));
        draft.reconcile(affected, Some((id, restart)));
        self.grow_topics(wall, id, &mut draft);
        (draft.records, Reply::RegisterBroker(Ok(Registered { epoch })))
    }

    fn check_registration(&self, ask: &RegisterBroker, before: Option<&Broker>) -> Result<(), RegisterBrokerError> {
        let id = ask.id;
        if id.get() < 0 {
            return Err(RegisterBrokerError::NegativeId { id });
        }
        if ask.endpoints.is_empty() {
            return Err(RegisterBrokerError::NoListener { id });
        }
        let is_duplicate = before.is_some_and(|known| known.incarnation != ask.incarnation && self.may_be_running(known, ask));
        if is_duplicate && !self.sessions.is_local(id) {
            return Err(RegisterBrokerError::Duplicate { id });
        }
        for (name, level) in self.image.features() {
            if let Some((lowest, highest)) = features::range_without(&ask.features, name, level) {
                return Err(RegisterBrokerError::UnsupportedFeature { id, name: name.to_owned(), level, lowest, highest });
            }
        }
        Ok(())
    }

    /// A process that holds the directory locks or the ports of a silent broker has replaced it.
    fn may_be_running(&self, known: &Broker, successor: &RegisterBroker) -> bool {
        let took_its_place = shares_directory(known, successor) || known.endpoints == successor.endpoints;
        match self.sessions.contact(known.id) {
            None | Some(Contact::Dead) => false,
            Some(Contact::Heartbeating) if !known.fenced => true,
            Some(Contact::Heartbeating | Contact::Unconfirmed | Contact::Disconnected) => !took_its_place,
        }
    }
}

fn restart_of(known: &Broker, ask: &RegisterBroker) -> Restart {
    match ask.clean_stop_of {
        Some(epoch) if epoch == known.epoch => Restart::Clean,
        // Startup removes the marker, so one from an earlier incarnation is in a restored copy.
        Some(_) => Restart::DataLost,
        None if known.directories.is_empty() || shares_directory(known, ask) => Restart::Unclean,
        None => Restart::DataLost,
    }
}

fn shares_directory(known: &Broker, ask: &RegisterBroker) -> bool {
    known.directories.iter().any(|directory| ask.directories.contains(directory))
}

/// Why a broker stays in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnregisterBrokerError {
    #[error("broker {id} is not registered")]
    NotRegistered { id: BrokerId },
    /// Kafka forgets it all the same, and it then runs on outside of the cluster until somebody restarts it (observed 38).
    #[error("broker {id} is alive; stop it first")]
    Alive { id: BrokerId },
}

impl Metadata {
    /// Forgets a fenced broker. Its replicas stay assigned, and are no longer eligible for a clean election.
    pub(super) fn unregister_broker(&mut self, id: BrokerId) -> (Vec<Record>, Reply) {
        let Some(broker) = self.image.broker(id) else {
            return (vec![], Reply::UnregisterBroker(Err(UnregisterBrokerError::NotRegistered { id })));
        };
        if !broker.fenced {
            return (vec![], Reply::UnregisterBroker(Err(UnregisterBrokerError::Alive { id })));
        }
        self.sessions.remove(id);
        let mut draft = self.draft();
        draft.push(Record::UnregisterBroker { broker: id, broker_epoch: broker.epoch });
        // A later broker with this ID must not inherit what prepared the removal of this one.
        let resource = ConfigResource::broker(id);
        for (name, set) in [(CORDONED_LOG_DIRS.row.name, "*"), (MAINTENANCE, "true"), (LEAVE_ISR, "true")] {
            if self.image.configs(&resource).and_then(|options| options.get(name)).is_some_and(|value| value == set) {
                draft.push(Record::Config { resource: resource.clone(), name: name.to_owned(), value: None });
            }
        }
        draft.release_held(id);
        draft.reconcile(Some(self.hosted.on(id).collect()), Some((id, Restart::Unclean)));
        (draft.records, Reply::UnregisterBroker(Ok(())))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::metadata::{Decision, Image, Options, Request, SecurityProtocol};
    use crate::types::{LeaderEpoch, Offset, PartitionIndex, Waiter};

    /// A start of broker `id`, in its `life`-th life, after an unclean stop.
    pub(in crate::metadata) fn start(id: i32, life: u8) -> RegisterBroker {
        RegisterBroker {
            id: BrokerId(id),
            incarnation: [life; 16],
            endpoints: vec![Endpoint {
                listener: "PLAINTEXT".to_owned(),
                host: format!("broker-{id}"),
                port: 9092,
                security_protocol: SecurityProtocol::Plaintext,
            }],
            features: vec![],
            rack: None,
            directories: vec![DirectoryId([u8::try_from(id).unwrap_or(0); 16])],
            clean_stop_of: None,
            caught_up: true,
        }
    }

    /// Decides, and replays the decision as one entry.
    pub(in crate::metadata) fn step(metadata: &mut Metadata, request: Request) -> Decision {
        let decision = metadata.decide(Now::default(), Waiter(0), request);
        for record in &decision.records {
            metadata.replay(record);
        }
        if !decision.records.is_empty() {
            let offset = metadata.image().offset().plus(1);
            metadata.end_entry(offset, LeaderEpoch(1));
        }
        metadata.check_invariants();
        decision
    }

    /// Live brokers of the given ids, without racks.
    pub(in crate::metadata) fn with_brokers(ids: &[i32]) -> Metadata {
        let options = Options { num_partitions: 3, ..Options::default() };
        let mut image = Image::default();
        image.end_entry(Offset(0), LeaderEpoch(1));
        let mut metadata = Metadata::new(image, options);
        for id in ids {
            step(&mut metadata, Request::RegisterBroker(start(*id, 1)));
        }
        metadata
    }

    #[test]
    fn epochs_rise_and_a_repeat_changes_nothing() {
        let mut metadata = with_brokers(&[1]);
        let first = metadata.image().broker(BrokerId(1)).expect("registered").epoch;
        let repeat = step(&mut metadata, Request::RegisterBroker(start(1, 1)));
        assert_eq!((repeat.records, repeat.replies), (vec![], vec![(Waiter(0), Reply::RegisterBroker(Ok(Registered { epoch: first })))]));
        step(&mut metadata, Request::RegisterBroker(start(1, 2)));
        assert!(metadata.image().broker(BrokerId(1)).expect("registered").epoch > first, "M5");
    }

    #[test]
    fn refusals() {
        let mut metadata = with_brokers(&[]);
        let unreachable = RegisterBroker { endpoints: vec![], ..start(1, 1) };
        for (ask, error) in [
            (unreachable, RegisterBrokerError::NoListener { id: BrokerId(1) }),
            (start(-1, 1), RegisterBrokerError::NegativeId { id: BrokerId(-1) }),
        ] {
            let decision = step(&mut metadata, Request::RegisterBroker(ask));
            assert_eq!((decision.records, decision.replies), (vec![], vec![(Waiter(0), Reply::RegisterBroker(Err(error)))]));
        }
    }

    #[test]
    fn only_who_is_gone_is_forgotten() {
        let mut metadata = with_brokers(&[1]);
        step(&mut metadata, Request::RegisterBroker(RegisterBroker { caught_up: false, ..start(2, 1) }));
        let mut forget = |id| step(&mut metadata, Request::UnregisterBroker { broker: BrokerId(id) }).replies.remove(0).1;
        assert_eq!(forget(1), Reply::UnregisterBroker(Err(UnregisterBrokerError::Alive { id: BrokerId(1) })));
        assert_eq!(forget(2), Reply::UnregisterBroker(Ok(())));
        assert_eq!(forget(2), Reply::UnregisterBroker(Err(UnregisterBrokerError::NotRegistered { id: BrokerId(2) })));
        assert_eq!(metadata.image().brokers().count(), 1);
    }

    #[test]
    fn only_an_unclean_stop_puts_leadership_in_doubt() {
        let mut metadata = with_brokers(&[1]);
        crate::metadata::topics::tests::make(&mut metadata, "orders", 2);
        let epoch = |metadata: &Metadata| metadata.image().partition("orders", PartitionIndex(1)).expect("made").leader_epoch;
        let stopped_with = metadata.image().broker(BrokerId(1)).expect("registered").epoch;
        step(&mut metadata, Request::RegisterBroker(RegisterBroker { clean_stop_of: Some(stopped_with), ..start(1, 2) }));
        assert_eq!(epoch(&metadata), LeaderEpoch(0), "clean");
        step(&mut metadata, Request::RegisterBroker(RegisterBroker { clean_stop_of: Some(stopped_with), ..start(1, 3) }));
        assert_eq!(epoch(&metadata), LeaderEpoch(1), "the clean stop of an earlier life says nothing of this one");
        step(&mut metadata, Request::RegisterBroker(start(1, 4)));
        assert_eq!(epoch(&metadata), LeaderEpoch(2), "killed");
    }
}
