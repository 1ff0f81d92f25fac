//! Keeps releases that lack a feature out of a cluster that uses it.
//!
//! Each such feature is a row of [`GATES`], and gets the same three protections:
//! - The controller refuses its first use until every broker and every voter is known to have it.
//! - While it is in use, the controller refuses a broker or a new voter without it.
//! - Each node lists it in `meta.properties`, in a form that earlier releases refuse (`broker/startup/barrier`). This covers the nodes
//!   that no controller checks: a single node, and the active controller itself.

use std::collections::BTreeMap;

use milena_config::acl::{SUBNET_FEATURE, is_subnet};
use milena_config::group_config::is_work_queue;
use milena_config::topic_config::{self, Overrides, is_majority};
use milena_config::{group, tiering, topic};

use crate::metadata::features::{SUPPORTED, range_without};
use crate::metadata::links::{LINK_FEATURE, LinkChange, LinkStep, is_copied_option};
use crate::metadata::{BrokerFeature, ConfigKind, Image, Metadata, Record, Request, protection};
use crate::tier::TIER_FEATURE;
use crate::types::BrokerId;

/// A feature that earlier releases lack and would mishandle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gate {
    pub feature: &'static str,
    pub level: i16,
    /// Its name in messages.
    pub title: &'static str,
    /// The first release that has it.
    pub since: &'static str,
}

/// The earlier releases to which a node may return, the oldest first.
pub const EARLIER_RELEASES: &[&str] = &["0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0"];

pub(super) const LINKS: Gate = Gate { feature: LINK_FEATURE, level: 1, title: "cluster links", since: "0.3.0" };
pub(super) const LINK_EXCLUSIONS: Gate = Gate { feature: LINK_FEATURE, level: 2, title: "link exclusions", since: "0.4.0" };
pub(super) const LINK_REPORTS: Gate = Gate { feature: LINK_FEATURE, level: 3, title: "link reports", since: "0.10.0" };
pub(super) const TIERING: Gate = Gate { feature: TIER_FEATURE, level: 1, title: "tiered storage", since: "0.3.0" };
pub(super) const OWNER_EPOCHS: Gate = Gate { feature: TIER_FEATURE, level: 2, title: "owner epochs", since: "0.4.0" };
const PROTECTION: Gate = Gate { feature: "milena.protection.version", level: 1, title: "topic protection", since: "0.4.0" };
pub(super) const UNDELETE: Gate = Gate { feature: "milena.undelete.version", level: 1, title: "undelete", since: "0.4.0" };
pub(super) const AUDIT: Gate = Gate { feature: "milena.audit.version", level: 1, title: "the audit log", since: "0.4.0" };
pub(super) const WORK_QUEUES: Gate = Gate { feature: "milena.queue.version", level: 1, title: "work queues", since: "0.10.0" };
/// An earlier release would run such a topic as `page-cache`.
pub(super) const MAJORITY: Gate = Gate { feature: "milena.majority.version", level: 1, title: "durability=majority", since: "0.11.0" };
/// An earlier release stores a subnet and ignores it, even in a Deny.
pub(super) const SUBNETS: Gate = Gate { feature: SUBNET_FEATURE, level: 1, title: "subnets in ACLs", since: "0.10.0" };
/// Release 0.3.0 validates but does not advertise this level, so finalizing it would keep that release out for no reason. The gate
/// is therefore in use while a topic enables validation, and a node that advertises tiered storage passes it.
const VALIDATION: Gate = Gate { feature: "milena.validation.version", level: 1, title: "schema validation", since: "0.3.0" };

/// Every gated feature. `tests/system/cluster/scenarios/releases.py` starts the earlier releases against each row.
pub const GATES: &[Gate] =
    &[LINKS, LINK_EXCLUSIONS, TIERING, OWNER_EPOCHS, VALIDATION, PROTECTION, UNDELETE, AUDIT, LINK_REPORTS, WORK_QUEUES, SUBNETS, MAJORITY];

/// The features of the voters, as the active controller has just read them. `None` for a voter that did not respond.
pub type VoterFeatures = BTreeMap<BrokerId, Option<Vec<BrokerFeature>>>;

/// Why a feature cannot be used yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GateError {
    #[error("broker {id} runs a release without {title}; upgrade it first, or unregister it if it is gone")]
    OldBroker { id: BrokerId, title: &'static str },
    #[error("controller {id} runs a release without {title}; upgrade it first")]
    OldVoter { id: BrokerId, title: &'static str },
    #[error(
        "controller {id} does not respond, and the first use of {title} must check the release of every controller; \
         start it, or remove it from the quorum"
    )]
    SilentVoter { id: BrokerId, title: &'static str },
}

impl Gate {
    /// Whether `release`, which is one of [`EARLIER_RELEASES`], has this feature.
    pub fn is_in(&self, release: &str) -> bool {
        EARLIER_RELEASES.iter().skip_while(|earlier| **earlier != self.since).any(|earlier| *earlier == release)
    }

    /// Whether a node that advertises `features` has this one. An empty list is not checked, as at registration.
    pub fn is_among(&self, features: &[BrokerFeature]) -> bool {
        let advertised = if *self == VALIDATION { &TIERING } else { self };
        range_without(features, advertised.feature, advertised.level).is_none()
    }

    /// See [`Metadata::open_gate`].
    pub(super) fn open<'a>(
        self,
        image: &Image,
        voters: impl Iterator<Item = (&'a BrokerId, &'a Option<Vec<BrokerFeature>>)>,
    ) -> Result<Option<Record>, GateError> {
        let title = self.title;
        if let Some(old) = image.brokers().find(|broker| !self.is_among(&broker.features)) {
            return Err(GateError::OldBroker { id: old.id, title });
        }
        if image.uses(self) {
            return Ok(None);
        }
        for (&id, features) in voters {
            match features {
                None => return Err(GateError::SilentVoter { id, title }),
                Some(features) if !self.is_among(features) => return Err(GateError::OldVoter { id, title }),
                Some(_) => {}
            }
        }
        Ok((self != VALIDATION).then(|| Record::FeatureLevel { name: self.feature.to_owned(), level: self.level }))
    }
}

/// What a node of this release advertises: Kafka's features and the gated ones.
pub fn advertised_features() -> Vec<BrokerFeature> {
    let feature = |name: &str, lowest, highest| BrokerFeature { name: name.to_owned(), lowest, highest };
    let mut highest_levels = BTreeMap::new();
    for gate in GATES {
        let highest = highest_levels.entry(gate.feature).or_insert(gate.level);
        *highest = gate.level.max(*highest);
    }
    let of_kafka = SUPPORTED.iter().map(|it| feature(it.name, it.lowest, it.highest));
    of_kafka.chain(highest_levels.into_iter().map(|(name, highest)| feature(name, 0, highest))).collect()
}

/// What an earlier release has, for a voter that does not report its features. `release` is as in [`Gate::is_in`].
pub fn features_of_release(release: Option<&str>) -> Vec<BrokerFeature> {
    let mut features = advertised_features();
    for feature in features.iter_mut().filter(|feature| GATES.iter().any(|gate| gate.feature == feature.name)) {
        let gates = GATES.iter().filter(|gate| gate.feature == feature.name);
        let present = gates.filter(|gate| release.is_some_and(|release| gate.is_in(release)));
        feature.highest = present.map(|gate| gate.level).max().unwrap_or(0);
    }
    features
}

fn validates(options: &Overrides) -> bool {
    let switches =
        [topic::KEY_SCHEMA_VALIDATION, topic::KEY_PAYLOAD_VALIDATION, topic::VALUE_SCHEMA_VALIDATION, topic::VALUE_PAYLOAD_VALIDATION];
    switches.iter().any(|key| options.get(key.row.name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true")))
}

/// The gates that a topic with these options needs.
fn gates_of(options: &Overrides) -> impl Iterator<Item = Gate> + use<> {
    let needs = [
        (TIERING, tiering::is_enabled(options)),
        (VALIDATION, validates(options)),
        (PROTECTION, protection::is_enabled(options)),
        (MAJORITY, is_majority(options)),
    ];
    needs.into_iter().filter_map(|(gate, is_needed)| is_needed.then_some(gate))
}

impl Image {
    /// The gated features that the cluster uses.
    pub fn gates_in_use(&self) -> impl Iterator<Item = Gate> {
        GATES.iter().copied().filter(|gate| self.uses(*gate))
    }

    pub(super) fn uses(&self, gate: Gate) -> bool {
        if gate == VALIDATION {
            self.all_configs().any(|(resource, options)| resource.kind == ConfigKind::Topic && validates(options))
        } else {
            self.feature_level(gate.feature) >= gate.level
        }
    }

    /// Whether `request` may be the first use of a gated feature. If so, call [`Metadata::report_voters`] before deciding it.
    pub fn may_open_gate(&self, request: &Request) -> bool {
        let opens = |name: &str| {
            let enabling = if name == topic::DURABILITY.row.name { topic_config::MAJORITY } else { "true" };
            let options = Overrides::from([(name.to_owned(), enabling.to_owned())]);
            let is_of_work_queue = name == group::SHARE_WORK_QUEUE_ENABLE.row.name;
            gates_of(&options).chain(is_of_work_queue.then_some(WORK_QUEUES)).any(|gate| !self.uses(gate))
        };
        match request {
            Request::CreateTopics(ask) => ask.topics.iter().flat_map(|topic| &topic.configs).any(|setting| opens(&setting.name)),
            Request::AlterConfigs(ask) => ask.resources.iter().any(|(_, change)| change.names().any(opens)),
            Request::Link(LinkChange { step: LinkStep::Create { .. }, .. }) => !self.uses(LINKS),
            Request::Link(LinkChange { step: LinkStep::CreateExcluding { .. } | LinkStep::Select { .. } | LinkStep::Split(_), .. }) => {
                !self.uses(LINK_EXCLUSIONS)
            }
            Request::Link(LinkChange { step: LinkStep::NoteStops(_) | LinkStep::BeginFailover(_), .. }) => !self.uses(LINK_REPORTS),
            Request::Link(LinkChange { step: LinkStep::CopyTopics(topics), .. }) => {
                let mut options = topics.iter().flat_map(|topic| topic.options.iter().flatten());
                options.any(|option| option.value == "true" && is_copied_option(&option.name) && opens(&option.name))
            }
            Request::Link(LinkChange { step: LinkStep::CopyAccess(access), .. }) => {
                self.may_open_subnets(access.acls.iter().flatten().map(|acl| &acl.host))
            }
            Request::CreateAcls(acls) => self.may_open_subnets(acls.iter().map(|(_, acl)| &acl.host)),
            Request::RestoreBackup(_) => GATES.iter().any(|gate| !self.uses(*gate)),
            Request::Store(_) => !self.uses(OWNER_EPOCHS),
            Request::Audit(request) => self.may_open_audit(request),
            _ => false,
        }
    }

    fn may_open_subnets<'a>(&self, mut hosts: impl Iterator<Item = &'a String>) -> bool {
        !self.uses(SUBNETS) && hosts.any(|host| is_subnet(host)) && self.subnet_obstacle().is_none()
    }
}

impl Metadata {
    /// Replaces what is known about the voters. It holds for the next decision only, since a voter can be downgraded at any time.
    pub fn report_voters(&mut self, voters: VoterFeatures) {
        self.voters = voters;
    }

    /// Checks that every node has the feature, and returns the record that finalizes its level if that is due.
    pub(super) fn open_gate(&self, image: &Image, gate: Gate) -> Result<Option<Record>, GateError> {
        gate.open(image, self.voters.iter())
    }

    /// Opens the gate that a group needs with the options `new` and did not need with `old`.
    pub(super) fn open_group_gate(&self, image: &Image, old: &Overrides, new: &Overrides) -> Result<Option<Record>, GateError> {
        if is_work_queue(new) && !is_work_queue(old) { self.open_gate(image, WORK_QUEUES) } else { Ok(None) }
    }

    /// Opens the gates that a topic needs with the options `new` and did not need with `old`.
    pub(super) fn open_topic_gates(&self, image: &Image, old: &Overrides, new: &Overrides) -> Result<Vec<Record>, GateError> {
        let mut records = Vec::new();
        for gate in gates_of(new).filter(|gate| gates_of(old).all(|earlier| earlier != *gate)) {
            records.extend(self.open_gate(image, gate)?);
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_config::properties::Properties;
    use milena_config::settings::Settings;

    use super::*;
    use crate::metadata::brokers::tests::{start, step, with_brokers};
    use crate::metadata::links::{LinkConnection, LinkSpec, SourceTopic};
    use crate::metadata::topics::tests::{create, make, topic};
    use crate::metadata::{AlterConfigs, ConfigChange, ConfigResource, RegisterBroker, RegisterBrokerError, Reply, StoreChange};
    use crate::metadata::{AuditRequest, AuditStep, ConfigSetting, CreateTopic, DeleteTopics, TopicRef, acl_tests};
    use crate::types::{Now, TopicId};

    /// A cluster of broker 1 with the topic `t`, and the request that first uses `gate` in it.
    fn before_first_use(gate: Gate) -> (Metadata, Request) {
        let mut metadata = with_brokers(&[1]);
        let options =
            b"registry.listener=:8081\nremote.log.storage.system.enable=true\nrsm.config.storage.root=/store\nmilena.undelete.ms=1";
        metadata.options.settings = Arc::new(Settings::read(&Properties::parse(options).unwrap()).0);
        make(&mut metadata, "t", 1);
        let set = |name: &str| {
            let change = ConfigChange::Replace(vec![(name.to_owned(), "true".to_owned())]);
            Request::AlterConfigs(AlterConfigs { resources: vec![(ConfigResource::topic("t"), change)], validate_only: false })
        };
        let request = match gate {
            LINKS => {
                let step = LinkStep::Create { spec: Box::default(), connection: LinkConnection(String::new()) };
                Request::Link(LinkChange { name: "east".to_owned(), generation: None, random: 1, step })
            }
            LINK_EXCLUSIONS => {
                let spec = LinkSpec { exclude: "canary".to_owned(), ..LinkSpec::default() };
                let step = LinkStep::CreateExcluding { spec: Box::new(spec), connection: LinkConnection(String::new()) };
                Request::Link(LinkChange { name: "east".to_owned(), generation: None, random: 1, step })
            }
            LINK_REPORTS => {
                let change = |step| Request::Link(LinkChange { name: "east".to_owned(), generation: None, random: 1, step });
                let topic = SourceTopic { name: "a".to_owned(), leader_epochs: vec![0], options: Some(Vec::new()), ..Default::default() };
                step(&mut metadata, change(LinkStep::Create { spec: Box::default(), connection: LinkConnection(String::new()) }));
                step(&mut metadata, change(LinkStep::CopyTopics(vec![topic])));
                change(LinkStep::NoteStops([("a".to_owned(), "deleted".to_owned())].into()))
            }
            WORK_QUEUES => {
                let change = ConfigChange::Replace(vec![("share.work.queue.enable".to_owned(), "true".to_owned())]);
                Request::AlterConfigs(AlterConfigs { resources: vec![(ConfigResource::group("g"), change)], validate_only: false })
            }
            SUBNETS => Request::CreateAcls(vec![(acl_tests::id(1), acl_tests::acl("DENY User:* ALL TOPIC t 10.0.0.0/8"))]),
            TIERING => set("remote.storage.enable"),
            OWNER_EPOCHS => Request::Store(StoreChange::Prepare { token: 1 }),
            VALIDATION => set("milena.value.payload.validation"),
            PROTECTION => set("milena.protection.enable"),
            UNDELETE => Request::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name("t".to_owned())] }),
            AUDIT => Request::Audit(AuditRequest {
                token: [9; 16],
                replication_factor: 1,
                step: AuditStep::Report { events: vec!["{}".to_owned()] },
            }),
            MAJORITY => {
                let configs = vec![ConfigSetting { name: "durability".to_owned(), value: Some("majority".to_owned()) }];
                create(vec![CreateTopic { configs, ..topic("m", TopicId([9; 16])) }])
            }
            other => panic!("add the first use of {other:?}"),
        };
        (metadata, request)
    }

    fn may_open(metadata: &Metadata, request: &Request) -> bool {
        metadata.image().may_open_gate(request) || metadata.image().may_open_undelete(request, &metadata.options.settings)
    }

    fn old_broker(id: i32, release: Option<&str>) -> Request {
        Request::RegisterBroker(RegisterBroker { features: features_of_release(release), ..start(id, 9) })
    }

    fn minor(release: &str) -> u32 {
        release.split('.').nth(1).unwrap().parse().unwrap()
    }

    fn refusal(metadata: &mut Metadata, request: Request) -> Option<String> {
        match step(metadata, request).replies.remove(0).1 {
            Reply::AlterConfigs(mut results) => results.remove(0).err().map(|error| error.to_string()),
            Reply::Link(result) => result.err().map(|error| error.to_string()),
            Reply::Store(result) => result.err().map(|error| error.to_string()),
            Reply::DeleteTopics(mut results) => results.remove(0).err().map(|error| error.to_string()),
            Reply::Audit(result) => result.err().map(|error| error.to_string()),
            Reply::CreateAcls(mut results) => results.remove(0).err().map(|error| error.to_string()),
            Reply::CreateTopics(mut results) => results.remove(0).result.err().map(|error| error.to_string()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_first_use_names_the_node_that_lacks_the_feature() {
        // A subnet is stored without effect instead.
        for gate in GATES.iter().copied().filter(|gate| *gate != SUBNETS) {
            let (mut metadata, request) = before_first_use(gate);
            assert!(may_open(&metadata, &request), "{gate:?}");
            for (voter, words) in
                [(None, "controller 7 does not respond"), (Some(features_of_release(None)), "controller 7 runs a release")]
            {
                metadata.report_voters([(BrokerId(7), voter)].into());
                let message = refusal(&mut metadata, request.clone()).unwrap_or_default();
                assert!(message.contains(words) && message.contains(gate.title), "{gate:?}: {message}");
            }
            metadata.report_voters([(BrokerId(7), Some(advertised_features()))].into());
            let mut mixed = metadata.clone();
            let used_before = mixed.image().gates_in_use().count();
            step(&mut mixed, old_broker(2, EARLIER_RELEASES.iter().copied().rfind(|release| !gate.is_in(release))));
            let message = refusal(&mut mixed, request.clone()).unwrap_or_default();
            assert!(message.contains("broker 2 runs a release") && message.contains(gate.title), "{gate:?}: {message}");
            assert_eq!(mixed.image().gates_in_use().count(), used_before);

            assert_eq!(refusal(&mut metadata, request.clone()), None, "{gate:?}");
            assert!(metadata.image().gates_in_use().any(|used| used == gate));
            assert!(!may_open(&metadata, &request));
        }
    }

    #[test]
    fn a_feature_in_use_keeps_out_the_releases_without_it() {
        for gate in GATES.iter().copied() {
            let releases = EARLIER_RELEASES.iter().map(|release| (Some(*release), false));
            for (release, is_local) in releases.chain([(None, false), (None, true)]) {
                let (mut metadata, request) = before_first_use(gate);
                assert_eq!(refusal(&mut metadata, request), None);
                metadata.on_activate(Now::default(), is_local.then_some(BrokerId(2)));
                let Reply::RegisterBroker(result) = step(&mut metadata, old_broker(2, release)).replies.remove(0).1 else { panic!() };
                let has_it = release.is_some_and(|release| minor(release) >= minor(gate.since));
                let is_refused = matches!(result, Err(RegisterBrokerError::UnsupportedFeature { .. }));
                assert_eq!((result.is_ok(), is_refused), (has_it, !has_it), "{gate:?} {release:?} {is_local}: {result:?}");
            }
        }
    }
}
