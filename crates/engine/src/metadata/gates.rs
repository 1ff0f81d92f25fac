//! Keeps a release that lacks a feature out of a cluster that uses it.
//!
//! Each such feature is a row of [`GATES`], whose level is finalized at its first use. It gets these protections:
//! - If the previous release lacks it, the controller refuses its first use until every broker and every voter is known to have it.
//! - While it is in use, the controller refuses a broker or a new voter without it.
//! - Each node lists it in `meta.properties`, and a release refuses a list with a feature that it lacks (`control/startup/barrier`). This
//!   covers the nodes that no controller checks: a single node, and the active controller itself.

use std::collections::BTreeMap;

use milena_config::acl::SUBNET_FEATURE;
use milena_config::group_config::is_work_queue;
use milena_config::topic_config::{Overrides, is_majority};
use milena_config::{tiering, topic};

use crate::metadata::features::{SUPPORTED, range_without};
use crate::metadata::links::LINK_FEATURE;
use crate::metadata::{BrokerFeature, Image, Metadata, Record, Request, protection};
use crate::tier::TIER_FEATURE;
use crate::types::BrokerId;

/// A feature that a release without it would mishandle.
#[derive(Debug, Clone, Copy)]
pub struct Gate {
    pub feature: &'static str,
    pub level: i16,
    /// Its name in messages.
    pub title: &'static str,
    /// Set only while the previous release lacks the feature. It says whether a request may be the first use.
    first_use: Option<fn(&Request) -> bool>,
}

/// A feature that the previous release has too.
const fn established(feature: &'static str, level: i16, title: &'static str) -> Gate {
    Gate { feature, level, title, first_use: None }
}

pub(super) const LINKS: Gate = established(LINK_FEATURE, 1, "cluster links");
pub(super) const LINK_EXCLUSIONS: Gate = established(LINK_FEATURE, 2, "link exclusions");
pub(super) const LINK_REPORTS: Gate = established(LINK_FEATURE, 3, "link reports");
pub(super) const LINK_CONFLICTS: Gate = established(LINK_FEATURE, 4, "stored conflicts of links");
pub(super) const TIERING: Gate = established(TIER_FEATURE, 1, "tiered storage");
pub(super) const OWNER_EPOCHS: Gate = established(TIER_FEATURE, 2, "owner epochs");
const PROTECTION: Gate = established("milena.protection.version", 1, "topic protection");
pub(super) const UNDELETE: Gate = established("milena.undelete.version", 1, "undelete");
pub(super) const AUDIT: Gate = established("milena.audit.version", 1, "the audit log");
const WORK_QUEUES: Gate = established("milena.queue.version", 1, "work queues");
pub(super) const MAJORITY: Gate = established("milena.majority.version", 1, "durability=majority");
pub(super) const SUBNETS: Gate = established(SUBNET_FEATURE, 1, "subnets in ACLs");
const VALIDATION: Gate = established("milena.validation.version", 1, "schema validation");
pub(super) const DEFAULT_MIN_ISR: Gate = established("milena.min.isr.version", 1, "the default of min.insync.replicas");

/// Every gated feature.
pub const GATES: &[Gate] = &[
    LINKS,
    LINK_EXCLUSIONS,
    TIERING,
    OWNER_EPOCHS,
    VALIDATION,
    PROTECTION,
    UNDELETE,
    AUDIT,
    LINK_REPORTS,
    WORK_QUEUES,
    SUBNETS,
    MAJORITY,
    DEFAULT_MIN_ISR,
    LINK_CONFLICTS,
];

/// The features of the voters, as the active controller has just read them. `None` for a voter that did not respond.
pub type VoterFeatures = BTreeMap<BrokerId, Option<Vec<BrokerFeature>>>;

/// Why a feature cannot be used yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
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
    /// Whether a node that advertises `features` has this one. An empty list is not checked, as at registration.
    pub fn is_among(&self, features: &[BrokerFeature]) -> bool {
        range_without(features, self.feature, self.level).is_none()
    }

    /// The record that finalizes its level.
    pub(super) fn record(&self) -> Record {
        Record::FeatureLevel { name: self.feature.to_owned(), level: self.level }
    }

    fn check_nodes(&self, image: &Image, voters: &VoterFeatures) -> Result<(), GateError> {
        let title = self.title;
        if let Some(old) = image.brokers().find(|broker| !self.is_among(&broker.features)) {
            return Err(GateError::OldBroker { id: old.id, title });
        }
        for (&id, features) in voters {
            match features {
                None => return Err(GateError::SilentVoter { id, title }),
                Some(features) if !self.is_among(features) => return Err(GateError::OldVoter { id, title }),
                Some(_) => {}
            }
        }
        Ok(())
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
        self.feature_level(gate.feature) >= gate.level
    }

    /// Whether `request` may be the first use of a new feature. If so, call [`Metadata::report_voters`] before deciding it.
    pub fn may_open_gate(&self, request: &Request) -> bool {
        GATES.iter().any(|gate| gate.first_use.is_some_and(|is_use| !self.uses(*gate) && is_use(request)))
    }

    /// The record that finalizes the level of a feature which the previous release has, if that is due.
    pub(super) fn level_record(&self, gate: Gate) -> Option<Record> {
        assert!(gate.first_use.is_none(), "a new feature needs the checks of `Metadata::open_gate`");
        (!self.uses(gate)).then(|| gate.record())
    }
}

impl Metadata {
    /// Replaces what is known about the voters. It holds for the next decision only, since a voter can be downgraded at any time.
    pub fn report_voters(&mut self, voters: VoterFeatures) {
        self.voters = voters;
    }

    /// Checks that every node has the feature, and returns the record that finalizes its level if that is due.
    pub(super) fn open_gate(&self, image: &Image, gate: Gate) -> Result<Option<Record>, GateError> {
        if image.uses(gate) {
            return Ok(None);
        }
        if gate.first_use.is_some() {
            gate.check_nodes(image, &self.voters)?;
        }
        Ok(Some(gate.record()))
    }

    /// Opens the gate that a group needs with the options `new` and did not need with `old`.
    pub(super) fn open_group_gate(&self, image: &Image, old: &Overrides, new: &Overrides) -> Result<Option<Record>, GateError> {
        if is_work_queue(new) && !is_work_queue(old) { self.open_gate(image, WORK_QUEUES) } else { Ok(None) }
    }

    /// Opens the gates that a topic needs with the options `new` and did not need with `old`.
    pub(super) fn open_topic_gates(&self, image: &Image, old: &Overrides, new: &Overrides) -> Result<Vec<Record>, GateError> {
        let mut records = Vec::new();
        for gate in gates_of(new).filter(|gate| gates_of(old).all(|earlier| earlier.feature != gate.feature)) {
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
    use crate::metadata::links::{LinkChange, LinkConnection, LinkSpec, LinkStep, SourceTopic};
    use crate::metadata::topics::tests::{create, make, topic};
    use crate::metadata::{AlterConfigs, ConfigChange, ConfigResource, RegisterBroker, RegisterBrokerError, Reply, StoreChange};
    use crate::metadata::{AuditRequest, AuditStep, ConfigSetting, CreateTopic, DeleteTopics, TopicRef, acl_tests};
    use crate::types::{Now, TopicId};

    /// Creates a link with the topic `a`, and returns the request for its `next` step.
    fn link_step(metadata: &mut Metadata, next: LinkStep) -> Request {
        let change = |step| Request::Link(LinkChange { name: "east".to_owned(), generation: None, random: 1, step });
        let topic = SourceTopic { name: "a".to_owned(), leader_epochs: vec![0], options: Some(Vec::new()), ..Default::default() };
        step(metadata, change(LinkStep::Create { spec: Box::default(), connection: LinkConnection(String::new()) }));
        step(metadata, change(LinkStep::CopyTopics(vec![topic])));
        change(next)
    }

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
        let request = match gate.title {
            "cluster links" => {
                let step = LinkStep::Create { spec: Box::default(), connection: LinkConnection(String::new()) };
                Request::Link(LinkChange { name: "east".to_owned(), generation: None, random: 1, step })
            }
            "link exclusions" => {
                let spec = LinkSpec { exclude: "canary".to_owned(), ..LinkSpec::default() };
                let step = LinkStep::Create { spec: Box::new(spec), connection: LinkConnection(String::new()) };
                Request::Link(LinkChange { name: "east".to_owned(), generation: None, random: 1, step })
            }
            "link reports" => link_step(&mut metadata, LinkStep::NoteStops([("a".to_owned(), "deleted".to_owned())].into())),
            "stored conflicts of links" => {
                link_step(&mut metadata, LinkStep::NoteConflicts([("a".to_owned(), ["g".to_owned()].into())].into()))
            }
            "work queues" => {
                let change = ConfigChange::Replace(vec![("share.work.queue.enable".to_owned(), "true".to_owned())]);
                Request::AlterConfigs(AlterConfigs { resources: vec![(ConfigResource::group("g"), change)], validate_only: false })
            }
            "subnets in ACLs" => Request::CreateAcls(vec![(acl_tests::id(1), acl_tests::acl("DENY User:* ALL TOPIC t 10.0.0.0/8"))]),
            "tiered storage" => set("remote.storage.enable"),
            "owner epochs" => Request::Store(StoreChange::Prepare { token: 1 }),
            "schema validation" => set("milena.value.payload.validation"),
            "topic protection" => set("milena.protection.enable"),
            "undelete" => Request::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name("t".to_owned())] }),
            "the audit log" => Request::Audit(AuditRequest {
                token: [9; 16],
                replication_factor: 1,
                step: AuditStep::Report { events: vec!["{}".to_owned()] },
            }),
            "durability=majority" => {
                let configs = vec![ConfigSetting { name: "durability".to_owned(), value: Some("majority".to_owned()) }];
                for id in [3, 4] {
                    step(&mut metadata, Request::RegisterBroker(start(id, 1)));
                }
                create(vec![CreateTopic { configs, replication_factor: 3, ..topic("m", TopicId([9; 16])) }])
            }
            "the default of min.insync.replicas" => {
                let (resource, name) = (ConfigResource::cluster(), "min.insync.replicas".to_owned());
                metadata.replay(&Record::Config { resource: resource.clone(), name, value: Some("1".to_owned()) });
                Request::AlterConfigs(AlterConfigs { resources: vec![(resource, ConfigChange::Replace(vec![]))], validate_only: false })
            }
            other => panic!("add the first use of {other}"),
        };
        (metadata, request)
    }

    fn features_without(gate: Gate) -> Vec<BrokerFeature> {
        let mut features = advertised_features();
        features.iter_mut().filter(|it| it.name == gate.feature).for_each(|it| it.highest = gate.level - 1);
        features
    }

    fn broker_without(gate: Gate) -> Request {
        Request::RegisterBroker(RegisterBroker { features: features_without(gate), ..start(2, 9) })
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
    fn a_feature_of_the_previous_release_does_not_wait_for_a_voter() {
        for gate in GATES.iter().copied().filter(|gate| gate.first_use.is_none()) {
            let (mut metadata, request) = before_first_use(gate);
            assert!(!metadata.image().may_open_gate(&request), "{gate:?}");
            metadata.report_voters([(BrokerId(7), None)].into());
            assert_eq!(refusal(&mut metadata, request), None, "{gate:?}");
            assert!(metadata.image().uses(gate), "{gate:?}");
        }
    }

    #[test]
    fn the_first_use_of_a_new_feature_names_the_node_that_lacks_it() {
        let gate = Gate { first_use: Some(|_| true), ..MAJORITY };
        let title = gate.title;
        let mut metadata = with_brokers(&[1]);
        let id = BrokerId(7);
        for (voter, error) in
            [(None, GateError::SilentVoter { id, title }), (Some(features_without(gate)), GateError::OldVoter { id, title })]
        {
            metadata.report_voters([(id, voter)].into());
            assert_eq!(metadata.open_gate(metadata.image(), gate), Err(error));
        }
        metadata.report_voters([(id, Some(advertised_features()))].into());
        assert_eq!(metadata.open_gate(metadata.image(), gate), Ok(metadata.image().level_record(MAJORITY)));
        step(&mut metadata, broker_without(gate));
        assert_eq!(metadata.open_gate(metadata.image(), gate), Err(GateError::OldBroker { id: BrokerId(2), title }));
    }

    #[test]
    fn a_feature_in_use_keeps_out_a_release_without_it() {
        for (gate, is_local) in GATES.iter().flat_map(|gate| [(*gate, false), (*gate, true)]) {
            let (mut metadata, request) = before_first_use(gate);
            assert_eq!(refusal(&mut metadata, request), None);
            metadata.on_activate(Now::default(), is_local.then_some(BrokerId(2)));
            let Reply::RegisterBroker(result) = step(&mut metadata, broker_without(gate)).replies.remove(0).1 else { panic!() };
            assert!(matches!(result, Err(RegisterBrokerError::UnsupportedFeature { .. })), "{gate:?} {is_local}: {result:?}");
        }
    }
}
