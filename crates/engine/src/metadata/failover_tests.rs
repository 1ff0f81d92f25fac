//! Scripts for sessions, fencing, ISR changes, recovery and reassignment. [`Fixture`] is shared with the model test.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_config::dynamic::Operation;

use super::brokers::tests::start;
use super::*;
use crate::types::{Monotonic, PartitionEpoch, PartitionIndex, TopicId};

pub(super) const TOPIC: TopicId = TopicId([7; 16]);
pub(super) const INDEX: PartitionIndex = PartitionIndex(0);
pub(super) const SESSION: Duration = Duration::from_secs(9);

/// An active controller without a local broker, and topic `t` with one partition.
pub(super) struct Fixture {
    pub metadata: Metadata,
    pub now: Now,
    /// What each broker reports while the partition has no leader: last epoch, end offset, high watermark, durability.
    pub logs: BTreeMap<i32, (i32, i64, i64, bool)>,
    /// Whether each decision is compared with that of a controller that always reconciles all partitions.
    pub is_compared: bool,
    lives: u8,
}

impl Fixture {
    /// Brokers 1 to 4, unfenced.
    pub(super) fn new(replicas: &[i32], min_isr: usize) -> Self {
        Self::with_topic(replicas, min_isr, vec![])
    }

    pub(super) fn with_topic(replicas: &[i32], min_isr: usize, configs: Vec<ConfigSetting>) -> Self {
        let mut image = Image::default();
        image.end_entry(Offset(0), LeaderEpoch(1));
        let mut fixture = Self {
            metadata: Metadata::new(image, Options::default()),
            now: Now::default(),
            logs: BTreeMap::new(),
            is_compared: true,
            lives: 0,
        };
        fixture.fail_over();
        for id in 1..=4 {
            fixture.restart(id, None);
        }
        fixture.create_with("t", TOPIC, 1, replicas, configs);
        fixture.set("min.insync.replicas", &min_isr.to_string());
        fixture
    }

    fn create(&mut self, name: &str, topic_id: TopicId, partitions: i32, replicas: &[i32]) {
        self.create_with(name, topic_id, partitions, replicas, vec![]);
    }

    pub(super) fn create_with(&mut self, name: &str, topic_id: TopicId, partitions: i32, replicas: &[i32], configs: Vec<ConfigSetting>) {
        let assignments =
            (0..partitions).map(|index| ManualAssignment { index: PartitionIndex(index), brokers: brokers(replicas) }).collect();
        let topic = CreateTopic { name: name.to_owned(), topic_id, num_partitions: -1, replication_factor: -1, assignments, configs };
        self.ask(Request::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false, placement_start: 0 }));
    }

    pub(super) fn ask(&mut self, request: Request) -> Reply {
        let expected = self.with_full_passes().map(|mut full| full.decide(self.now, Waiter(0), request.clone()));
        let mut decision = self.metadata.decide(self.now, Waiter(0), request);
        expected.inspect(|expected| assert_eq!(decision, *expected));
        self.append(&decision.records);
        decision.replies.remove(0).1
    }

    fn with_full_passes(&self) -> Option<Metadata> {
        self.is_compared.then(|| Metadata { makes_full_passes: true, ..self.metadata.clone() })
    }

    /// Makes full passes until they change nothing.
    pub(super) fn settle(&mut self) {
        for _ in 0..10 {
            let mut draft = self.metadata.draft();
            draft.reconcile_all();
            let records = draft.records;
            if records.is_empty() {
                return;
            }
            self.append(&records);
        }
        panic!("the partitions keep changing");
    }

    fn append(&mut self, records: &[Record]) {
        records.iter().for_each(|record| self.metadata.replay(record));
        if !records.is_empty() {
            self.metadata.end_entry(self.metadata.image().offset().plus(1), LeaderEpoch(1));
        }
        self.metadata.check_invariants();
    }

    /// Advances the clock and fires the timer if it is due.
    pub(super) fn pass(&mut self, time: Duration) {
        self.now.monotonic = self.now.monotonic + time;
        if self.metadata.next_deadline().is_some_and(|deadline| deadline <= self.now.monotonic) {
            let expected = self.with_full_passes().map(|mut full| full.on_timer(self.now));
            let records = self.metadata.on_timer(self.now);
            expected.inspect(|expected| assert_eq!(records, *expected));
            self.append(&records);
        }
        assert!(self.metadata.next_deadline().is_none_or(|deadline| deadline > self.now.monotonic), "the timer would spin");
    }

    /// Advances the clock while `alive` send heartbeats.
    pub(super) fn pass_with(&mut self, time: Duration, alive: &[i32]) {
        for _ in 0..time.as_secs() {
            self.pass(Duration::from_secs(1));
            alive.iter().for_each(|id| drop(self.heartbeat(*id, WantedState::Serving)));
        }
    }

    pub(super) fn fail_over(&mut self) {
        self.metadata = Metadata::new(self.metadata.image().clone(), Options::default());
        self.metadata.on_activate(self.now, None);
    }

    pub(super) fn epoch(&self, id: i32) -> i64 {
        self.metadata.image().broker(BrokerId(id)).map_or(-1, |broker| broker.epoch)
    }

    /// The registration of a new process on the directory that `start` gives broker `id`.
    pub(super) fn process(&mut self, id: i32, clean_stop_of: Option<i64>) -> RegisterBroker {
        self.lives = self.lives.wrapping_add(1);
        RegisterBroker { clean_stop_of, caught_up: false, ..start(id, self.lives) }
    }

    pub(super) fn register(&mut self, ask: RegisterBroker) -> Result<Registered, RegisterBrokerError> {
        let Reply::RegisterBroker(result) = self.ask(Request::RegisterBroker(ask)) else { panic!("another reply") };
        result
    }

    pub(super) fn restart(&mut self, id: i32, clean_stop_of: Option<i64>) {
        let ask = self.process(id, clean_stop_of);
        self.register(ask).expect("registers");
        self.heartbeat(id, WantedState::Serving).expect("registered");
    }

    pub(super) fn heartbeat(&mut self, id: i32, wanted: WantedState) -> Result<BrokerStatus, BrokerEpochError> {
        let ask = self.heartbeat_of(id, wanted);
        self.send(ask)
    }

    fn heartbeat_of(&self, id: i32, wanted: WantedState) -> Heartbeat {
        let position = self.logs.get(&id).map(|&(last_epoch, end, high_watermark, is_durable)| LogPosition {
            topic_id: TOPIC,
            index: INDEX,
            leader_epoch: self.partition().leader_epoch,
            last_epoch: LeaderEpoch(last_epoch),
            end_offset: Offset(end),
            high_watermark: Offset(high_watermark),
            is_durable,
        });
        Heartbeat {
            broker: BrokerId(id),
            broker_epoch: self.epoch(id),
            metadata_offset: self.metadata.image().offset(),
            wanted,
            offline_directories: vec![],
            cordoned_directories: vec![],
            positions: position.into_iter().filter(|_| self.partition().leader.is_none()).collect(),
        }
    }

    fn send(&mut self, ask: Heartbeat) -> Result<BrokerStatus, BrokerEpochError> {
        let Reply::Heartbeat(result) = self.ask(Request::Heartbeat(ask)) else { panic!("another reply") };
        result
    }

    pub(super) fn lose(&mut self, id: i32, loss: ConnectionLoss) {
        self.ask(Request::ConnectionLost { broker: BrokerId(id), broker_epoch: self.epoch(id), loss });
    }

    pub(super) fn kill(&mut self, id: i32) {
        self.lose(id, ConnectionLoss::Refused);
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        let change = ConfigChange::Each(vec![(name.to_owned(), Operation::Set(value.to_owned()))]);
        let ask = AlterConfigs { resources: vec![(ConfigResource::topic("t"), change)], validate_only: false };
        assert_eq!(self.ask(Request::AlterConfigs(ask)), Reply::AlterConfigs(vec![Ok(())]));
    }

    fn isr_change(&self, isr: &[i32]) -> IsrChange {
        let partition = self.partition();
        IsrChange {
            topic_id: TOPIC,
            index: INDEX,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.epoch,
            isr: isr.iter().map(|id| (BrokerId(*id), Some(self.epoch(*id)))).collect(),
            recovery: RecoveryState::Recovered,
        }
    }

    fn alter(&mut self, sender: i32, change: IsrChange) -> Result<AlteredPartition, AlterPartitionError> {
        let ask = AlterPartitions { broker: BrokerId(sender), broker_epoch: self.epoch(sender), partitions: vec![change] };
        let Reply::AlterPartitions(Ok(mut results)) = self.ask(Request::AlterPartitions(ask)) else { panic!("another reply") };
        results.remove(0)
    }

    pub(super) fn set_isr(&mut self, isr: &[i32]) -> Result<AlteredPartition, AlterPartitionError> {
        self.alter(self.partition().leader.expect("has a leader").get(), self.isr_change(isr))
    }

    pub(super) fn reassign(&mut self, target: Option<&[i32]>) -> Result<(), ReassignError> {
        let topics = vec![ReassignTopic { name: "t".to_owned(), partitions: vec![(INDEX, target.map(brokers))] }];
        let ask = ReassignPartitions { topics, allow_replication_factor_change: true };
        let Reply::ReassignPartitions(mut topics) = self.ask(Request::ReassignPartitions(ask)) else { panic!("another reply") };
        topics.remove(0).partitions.remove(0).1
    }

    pub(super) fn partition(&self) -> Partition {
        self.metadata.image().partition("t", INDEX).expect("created").as_ref().clone()
    }

    /// Leader, ISR, ELR and last known ELR.
    pub(super) fn state(&self) -> String {
        let partition = self.partition();
        let leader = partition.leader.map_or(-1, BrokerId::get);
        format!("{leader} {:?} {:?} {:?}", ids(&partition.isr), ids(&partition.elr), ids(&partition.last_known_elr))
    }

    /// Every broker dies with the controller. `returning` start again, and register once the new controller lets them.
    pub(super) fn power_failure(&mut self, returning: Vec<RegisterBroker>) {
        self.fail_over();
        for ask in &returning {
            assert_eq!(self.register(ask.clone()), Err(RegisterBrokerError::NotYet { id: ask.id }));
        }
        self.pass(SESSION / 4);
        for ask in returning {
            let id = ask.id.get();
            self.register(ask).expect("registers");
            self.heartbeat(id, WantedState::Serving).expect("registered");
        }
    }
}

pub(super) fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.get()).collect()
}

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

#[test]
fn a_lone_node_has_no_deadline() {
    let mut metadata = super::brokers::tests::with_brokers(&[1]);
    metadata.on_activate(Now::default(), Some(BrokerId(1)));
    assert_eq!(metadata.next_deadline(), None);
    super::brokers::tests::step(&mut metadata, Request::RegisterBroker(start(1, 2)));
    assert_eq!((metadata.next_deadline(), metadata.image().is_live(BrokerId(1))), (None, true));

    let at = |seconds| Now { monotonic: Monotonic(Duration::from_secs(seconds)), ..Now::default() };
    metadata.decide(at(100), Waiter(0), Request::RegisterBroker(start(2, 1))).records.iter().for_each(|record| metadata.replay(record));
    assert_eq!(metadata.on_timer(at(108)), []);
    metadata.on_timer(at(109)).iter().for_each(|record| metadata.replay(record));
    assert!(!metadata.image().is_live(BrokerId(1)), "it needs heartbeats once a second broker has joined");
}

#[test]
fn a_silent_broker_is_fenced_at_the_timeout_and_a_delayed_heartbeat_does_not_unfence_it() {
    let mut fixture = Fixture::new(&[1, 2, 3], 1);
    let delayed = fixture.heartbeat_of(1, WantedState::Serving);
    fixture.pass_with(SESSION - Duration::from_secs(1), &[2, 3, 4]);
    assert_eq!(fixture.metadata.next_deadline(), Some(Monotonic(SESSION)));
    fixture.pass(Duration::from_secs(1));
    assert_eq!((fixture.state().as_str(), fixture.partition().leader_epoch), ("2 [2, 3] [] []", LeaderEpoch(1)));
    assert_eq!(fixture.send(delayed).map(|status| status.is_fenced), Ok(true));
    assert_eq!(fixture.heartbeat(1, WantedState::Serving).map(|status| status.is_fenced), Ok(false));
    assert_eq!(fixture.state(), "2 [2, 3] [] []", "only the leader adds it to the ISR");
}

#[test]
fn only_a_refused_connection_to_the_current_incarnation_fences() {
    let mut fixture = Fixture::new(&[1, 2, 3], 1);
    fixture.lose(1, ConnectionLoss::Closed);
    fixture.ask(Request::ConnectionLost { broker: BrokerId(1), broker_epoch: fixture.epoch(1) - 1, loss: ConnectionLoss::Refused });
    assert_eq!(fixture.state(), "1 [1, 2, 3] [] []");
    fixture.kill(1);
    assert_eq!(fixture.state(), "2 [2, 3] [] []");
}

#[test]
fn a_new_controller_fences_a_dead_broker_once_the_others_have_confirmed() {
    let mut fixture = Fixture::new(&[1, 2, 3], 1);
    fixture.fail_over();
    fixture.kill(1);
    assert_eq!(fixture.state(), "1 [1, 2, 3] [] []");
    (2..=4).for_each(|id| drop(fixture.heartbeat(id, WantedState::Serving)));
    fixture.pass(Duration::ZERO);
    assert_eq!(fixture.state(), "2 [2, 3] [] []");
}

#[test]
fn a_running_broker_keeps_its_id() {
    let mut fixture = Fixture::new(&[1, 2, 3], 1);
    let duplicate = Err(RegisterBrokerError::Duplicate { id: BrokerId(1) });
    let in_its_place = fixture.process(1, None);
    let elsewhere = RegisterBroker { id: BrokerId(1), ..fixture.process(9, None) };
    assert_eq!(fixture.register(in_its_place.clone()), duplicate);
    fixture.lose(1, ConnectionLoss::Closed);
    assert_eq!(fixture.register(elsewhere), duplicate);
    let before = fixture.heartbeat_of(1, WantedState::Serving);
    let current = fixture.register(in_its_place).expect("the old process has released its directory").epoch;
    assert_eq!(fixture.state(), "2 [2, 3] [] []");
    assert_eq!(fixture.send(before.clone()), Err(BrokerEpochError::Stale { broker: BrokerId(1), asked: before.broker_epoch, current }));
}

#[test]
fn brokers_and_feature_levels_must_match() {
    let mut fixture = Fixture::new(&[1], 1);
    let supporting = |highest_group| {
        let highest = |feature: &SupportedFeature| if feature.name == "group.version" { highest_group } else { feature.highest };
        let feature = |feature: &SupportedFeature| BrokerFeature { name: feature.name.to_owned(), lowest: 0, highest: highest(feature) };
        let own = super::gates::advertised_features().into_iter().filter(|feature| feature.name.starts_with("milena."));
        RegisterBroker { features: SUPPORTED_FEATURES.iter().map(feature).chain(own).collect(), ..start(5, 1) }
    };
    let group_version = |level, direction| {
        let updates = vec![FeatureUpdate { name: "group.version".to_owned(), level, direction }];
        Request::UpdateFeatures(UpdateFeatures { updates, validate_only: false, controller: BrokerId(0), kraft_level: 0 })
    };
    assert!(matches!(fixture.register(supporting(0)), Err(RegisterBrokerError::UnsupportedFeature { level: 1, highest: 0, .. })));
    fixture.ask(group_version(0, FeatureDirection::SafeDowngrade));
    fixture.register(supporting(0)).expect("supports level 0");
    let refused = fixture.ask(group_version(1, FeatureDirection::Upgrade));
    let why = FeatureFault::BrokerOutOfRange { broker: BrokerId(5), lowest: 0, highest: 0 };
    assert_eq!(refused, Reply::UpdateFeatures(Err(UpdateFeaturesError::Invalid { name: "group.version".to_owned(), level: 1, why })));
}

#[test]
fn a_controlled_shutdown_is_final_and_keeps_eligibility() {
    let mut fixture = Fixture::new(&[1, 2, 3], 2);
    for (id, expected) in [(1, "2 [2, 3] [] []"), (2, "3 [3] [2] []"), (3, "-1 [] [2, 3] [3]")] {
        assert!(fixture.heartbeat(id, WantedState::ShutDown).expect("registered").should_shut_down);
        assert_eq!(fixture.state(), expected);
    }
    assert!(fixture.heartbeat(3, WantedState::Serving).expect("registered").is_fenced);
    fixture.restart(1, Some(fixture.epoch(1)));
    assert_eq!(fixture.state(), "-1 [] [2, 3] [3]", "it left before the ISR fell below the minimum");
    fixture.restart(2, Some(fixture.epoch(2)));
    assert_eq!((fixture.state().as_str(), fixture.partition().recovery), ("2 [2] [3] []", RecoveryState::Recovered));
    fixture.set_isr(&[2, 1]).expect("accepted");
    assert_eq!(fixture.state(), "2 [2, 1] [] []");
}

#[test]
fn lowering_the_minimum_ends_eligibility() {
    let mut fixture = Fixture::new(&[1, 2, 3], 2);
    fixture.set_isr(&[1]).expect("accepted");
    assert_eq!(fixture.state(), "1 [1] [2, 3] []");
    fixture.set("min.insync.replicas", "1");
    assert_eq!(fixture.state(), "1 [1] [] []");
}

#[test]
fn isr_changes_are_checked() {
    use AlterPartitionError as Error;
    let mut fixture = Fixture::new(&[3, 1, 2], 1);
    fixture.kill(3);
    let good = fixture.isr_change(&[1, 2]);
    let (leader_epoch, epoch) = (good.leader_epoch, good.partition_epoch);
    #[rustfmt::skip]
    let cases = [
        (1, IsrChange { topic_id: TopicId([1; 16]), ..good.clone() }, Error::UnknownTopic),
        (1, IsrChange { index: PartitionIndex(1), ..good.clone() }, Error::UnknownPartition),
        (1, IsrChange { leader_epoch: LeaderEpoch(9), ..good.clone() }, Error::ControllerBehind),
        (1, IsrChange { partition_epoch: PartitionEpoch(9), ..good.clone() }, Error::ControllerBehind),
        (1, IsrChange { leader_epoch: LeaderEpoch(0), ..good.clone() }, Error::FencedLeaderEpoch { asked: LeaderEpoch(0), current: leader_epoch }),
        (2, good.clone(), Error::NotLeader { broker: BrokerId(2) }),
        (1, IsrChange { partition_epoch: PartitionEpoch(0), ..good.clone() }, Error::StalePartitionEpoch { asked: PartitionEpoch(0), current: epoch }),
        (1, fixture.isr_change(&[2]), Error::InvalidIsr),
        (1, fixture.isr_change(&[1, 1]), Error::InvalidIsr),
        (1, fixture.isr_change(&[1, 4]), Error::InvalidIsr),
        (1, IsrChange { recovery: RecoveryState::Recovering, ..fixture.isr_change(&[1]) }, Error::InvalidRecoveryState),
        (1, fixture.isr_change(&[1, 2, 3]), Error::IneligibleReplica { broker: BrokerId(3) }),
    ];
    let before = fixture.partition();
    for (sender, change, error) in cases {
        assert_eq!(fixture.alter(sender, change), Err(error));
        assert_eq!(fixture.partition(), before);
    }
    let seen_before_restart = fixture.isr_change(&[1, 2, 3]);
    fixture.restart(3, None);
    assert_eq!(fixture.alter(1, seen_before_restart), Err(Error::IneligibleReplica { broker: BrokerId(3) }));
    let stale = AlterPartitions { broker: BrokerId(1), broker_epoch: 0, partitions: vec![good.clone()] };
    assert!(matches!(fixture.ask(Request::AlterPartitions(stale)), Reply::AlterPartitions(Err(BrokerEpochError::Stale { .. }))));
    let unchanged = fixture.alter(1, good).expect("accepted");
    assert_eq!((unchanged.leader_epoch, unchanged.partition_epoch.get()), (leader_epoch, epoch.get() + 1));
}

#[test]
fn after_a_power_failure_the_longest_log_leads() {
    let mut fixture = Fixture::new(&[1, 2, 3], 1);
    fixture.logs = [(1, (0, 5, 0, false)), (2, (0, 9, 0, false)), (3, (0, 7, 0, false))].into();
    let returning = [1, 3].map(|id| fixture.process(id, None));
    fixture.power_failure(returning.into());
    fixture.pass_with(10 * SESSION, &[1, 3]);
    assert_eq!(fixture.state(), "-1 [] [2] [1, 3]", "logs that are not durable may both lack acknowledged records");
    fixture.restart(2, None);
    assert_eq!((fixture.state().as_str(), fixture.partition().recovery), ("2 [2] [] []", RecoveryState::Recovered));
}

#[test]
fn a_majority_with_a_durable_log_recovers_without_the_rest() {
    let mut fixture = Fixture::new(&[1, 2, 3], 1);
    // Broker 1 was restored from a backup that was taken while it ran.
    fixture.logs = [(1, (0, 2, 0, true)), (2, (0, 9, 0, true))].into();
    let first = fixture.process(1, None);
    fixture.power_failure(vec![first]);
    fixture.pass_with(10 * SESSION, &[1]);
    assert_eq!(fixture.partition().leader, None);
    fixture.restart(2, None);
    assert_eq!(fixture.state(), "2 [2] [] []");
}

#[test]
fn a_recovered_leader_that_loses_power_before_its_followers_rejoin_is_not_elected_again() {
    let mut fixture = Fixture::new(&[1, 2, 3], 2);
    fixture.logs = [1, 2, 3].map(|id| (id, (0, 9, 0, false))).into();
    let returning = [1, 2, 3].map(|id| fixture.process(id, None));
    fixture.power_failure(returning.into());
    assert_eq!(fixture.state(), "1 [1] [] [2, 3]");
    fixture.kill(1);
    fixture.logs.insert(1, (-1, 0, 0, false));
    fixture.restart(1, None);
    fixture.pass_with(Duration::from_secs(1), &[1, 2, 3]);
    assert_eq!(fixture.partition().leader, Some(BrokerId(2)));
    fixture.set_isr(&[2]).expect("accepted");
    fixture.set_isr(&[2, 3]).expect("accepted");
    assert_eq!(fixture.state(), "2 [2, 3] [] []");
}

#[test]
fn a_replica_that_is_known_to_have_lost_records_stops_being_a_holder() {
    let mut fixture = Fixture::new(&[1, 2, 3], 2);
    fixture.logs = [(1, (0, 2, 0, true)), (2, (0, 9, 5, true)), (3, (0, 8, 0, true))].into();
    let returning = [1, 2, 3].map(|id| fixture.process(id, None));
    fixture.power_failure(returning.into());
    assert_eq!(fixture.state(), "2 [2] [] [3]");
}

#[test]
fn a_wiped_or_restored_last_leader_is_not_elected() {
    for is_wiped in [true, false] {
        let mut fixture = Fixture::new(&[1, 2, 3], 1);
        fixture.logs = [(1, (0, 8, 0, true)), (2, (0, 9, 0, true)), (3, (0, 1, 0, true))].into();
        (1..=3).for_each(|id| fixture.kill(id));
        let directory = DirectoryId([if is_wiped { 30 } else { 3 }; 16]);
        let ask = RegisterBroker { directories: vec![directory], ..fixture.process(3, (!is_wiped).then_some(0)) };
        fixture.register(ask).expect("registers");
        fixture.ask(Request::AssignDirectories(AssignDirectories { broker: BrokerId(3), replicas: vec![(TOPIC, INDEX, directory)] }));
        fixture.restart(1, None);
        fixture.pass_with(10 * SESSION, &[1, 3]);
        assert_eq!(fixture.state(), "-1 [] [] []");
        fixture.restart(2, None);
        assert_eq!(fixture.state(), "2 [2] [] []");
    }
}

#[test]
fn a_later_epoch_beats_the_last_leader_only_if_that_has_lost_committed_records() {
    for is_durable in [true, false] {
        let cases = [
            ("an abandoned branch", (1, 110, 100), (2, 101, 100), 1),
            ("a longer abandoned branch", (1, 110, 100), (2, 200, 100), 1),
            ("the leader was restored from a backup", (1, 110, 100), (2, 200, 150), 2),
            ("records that an unclean election discarded", (3, 110, 0), (2, 200, 150), 1),
            ("retention has emptied the leader's log", (-1, 300, 300), (2, 200, 150), 1),
        ];
        for (name, leader, other, elected) in cases {
            let mut fixture = Fixture::new(&[1, 2], 1);
            fixture.logs = [(1, leader), (2, other)].map(|(id, (epoch, end, committed))| (id, (epoch, end, committed, is_durable))).into();
            [2, 1].into_iter().for_each(|id| fixture.kill(id));
            [2, 1].into_iter().for_each(|id| fixture.restart(id, None));
            assert_eq!(fixture.partition().leader, Some(BrokerId(elected)), "{name}");
        }
    }
}

#[test]
fn enabling_unclean_elections_elects_at_once() {
    let mut fixture = Fixture::new(&[1, 2], 1);
    fixture.set_isr(&[1]).expect("accepted");
    fixture.kill(1);
    assert_eq!(fixture.state(), "-1 [] [1] [1]");
    fixture.set("unclean.leader.election.enable", "true");
    assert_eq!((fixture.state().as_str(), fixture.partition().recovery), ("2 [2] [] []", RecoveryState::Recovering));
}

#[test]
fn leadership_returns_to_the_preferred_replica() {
    let mut fixture = Fixture::new(&[1, 2], 1);
    fixture.kill(1);
    fixture.restart(1, None);
    fixture.set_isr(&[2, 1]).expect("accepted");
    fixture.pass_with(Duration::from_secs(299), &[1, 2, 3, 4]);
    assert_eq!(fixture.state(), "2 [2, 1] [] []");
    fixture.pass(Duration::from_secs(1));
    assert_eq!(fixture.state(), "1 [2, 1] [] []");
}

#[test]
fn a_reassignment_completes_when_the_last_new_replica_is_in_sync() {
    let mut fixture = Fixture::new(&[1, 2], 1);
    fixture.reassign(Some(&[3, 4])).expect("accepted");
    fixture.set_isr(&[1, 2, 3]).expect("accepted");
    assert_eq!((ids(&fixture.partition().replicas), fixture.partition().leader_epoch), (vec![3, 4, 1, 2], LeaderEpoch(0)));
    assert_eq!(fixture.set_isr(&[1, 2, 3, 4]), Err(AlterPartitionError::NewLeaderElected));
    let done = fixture.partition();
    assert_eq!((fixture.state().as_str(), ids(&done.replicas), done.adding, done.removing), ("3 [3, 4] [] []", vec![3, 4], vec![], vec![]));
}

#[test]
fn a_new_controller_removes_no_replica_until_the_others_have_reported() {
    let mut fixture = Fixture::new(&[1, 2], 1);
    fixture.reassign(Some(&[1, 3])).expect("accepted");
    fixture.fail_over();
    fixture.heartbeat(1, WantedState::Serving).expect("registered");
    fixture.set_isr(&[1, 2, 3]).expect("accepted");
    assert_eq!(ids(&fixture.partition().replicas), [1, 3, 2]);
    let mut healthy = Fixture { metadata: fixture.metadata.clone(), logs: BTreeMap::new(), ..fixture };
    healthy.heartbeat(3, WantedState::Serving).expect("registered");
    assert_eq!(ids(&healthy.partition().replicas), [1, 3]);

    let damage = (TOPIC, INDEX, crate::metadata::Impairment::Damaged);
    for (reported, replicas) in [(vec![damage], vec![1, 3, 2]), (vec![], vec![1, 3])] {
        fixture.metadata.report_impairments(BrokerId(3), fixture.epoch(3), reported);
        fixture.heartbeat(3, WantedState::Serving).expect("registered");
        assert_eq!(ids(&fixture.partition().replicas), replicas);
    }
}

#[test]
fn a_reassignment_never_drops_the_only_replica_in_sync() {
    let mut fixture = Fixture::new(&[1], 1);
    fixture.reassign(Some(&[2, 3])).expect("accepted");
    fixture.set_isr(&[1, 2]).expect("accepted");
    fixture.kill(1);
    assert_eq!(fixture.reassign(None), Err(ReassignError::NobodyInSync));
    fixture.reassign(Some(&[4])).expect("accepted");
    assert_eq!((fixture.state().as_str(), ids(&fixture.partition().replicas)), ("2 [2] [] []", vec![4, 2, 1]));
}

#[test]
fn a_broker_that_reports_itself_cordoned_gets_no_new_replicas() {
    let mut fixture = Fixture::new(&[1], 1);
    let cordoned = Heartbeat { cordoned_directories: vec![DirectoryId([2; 16])], ..fixture.heartbeat_of(2, WantedState::Serving) };
    fixture.send(cordoned).expect("registered");
    super::topics::tests::make(&mut fixture.metadata, "u", 12);
    let topic = fixture.metadata.image().topic("u").expect("created");
    assert!(topic.partitions.values().all(|partition| partition.replicas != [BrokerId(2)]));
}

#[test]
fn fencing_writes_one_small_record_per_partition() {
    let mut fixture = Fixture::new(&[2], 1);
    fixture.create("many", TopicId([8; 16]), 10_000, &[1, 2, 3]);
    let lost = Request::ConnectionLost { broker: BrokerId(1), broker_epoch: fixture.epoch(1), loss: ConnectionLoss::Refused };
    let records = fixture.metadata.decide(fixture.now, Waiter(0), lost).records;
    assert_eq!(records.len(), 1 + 10_000);
    assert!(encode_entry(&records).expect("encodes").len() < 64 * 10_000);
}
