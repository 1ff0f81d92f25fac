//! Feature levels in force: clients and nodes switch behaviour on these, never on a version number of the software.
//!
//! A level is listed as supported only when everything that it promises is served: a client that finds `transaction.version` 2
//! in force sends requests which a level 0 broker must refuse.

use milena_config::releases;

use crate::metadata::{BrokerFeature, Image, Metadata, Record, Reply};
use crate::types::BrokerId;

/// Name of the feature whose level says which metadata records may be written.
const METADATA: &str = "metadata.version";

/// Level 1 stands for a dynamic quorum. The level follows from the quorum's options and is never stored, so that earlier releases can start.
pub const KRAFT_VERSION: SupportedFeature = SupportedFeature { name: "kraft.version", lowest: 0, highest: 1 };

/// The levels of `metadata.version` at which Kafka's records changed. As in Kafka, a downgrade may not pass one.
const METADATA_CHANGES: [i16; 8] = [8, 11, 13, 14, 15, 17, 23, 30];

/// The feature that makes the least number of in-sync replicas a matter of the whole cluster (KIP-966).
pub(super) const ELR: &str = "eligible.leader.replicas.version";

/// The level of metadata records that we write: 4.3-IV0.
pub const METADATA_VERSION: i16 = 30;
/// The oldest at which a cluster may be formatted: 3.3-IV3.
pub const METADATA_LOWEST: i16 = 7;

/// A feature and the levels that this build can work at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SupportedFeature {
    pub name: &'static str,
    pub lowest: i16,
    pub highest: i16,
}

/// Every feature of Kafka 4.3 that takes part in negotiation, by name. A highest level of 0 says: known, and not served yet.
pub const SUPPORTED: &[SupportedFeature] = &[
    SupportedFeature { name: ELR, lowest: 0, highest: 1 },
    SupportedFeature { name: "group.version", lowest: 0, highest: 1 },
    SupportedFeature { name: "metadata.version", lowest: METADATA_LOWEST, highest: METADATA_VERSION },
    SupportedFeature { name: "share.version", lowest: 0, highest: 1 },
    SupportedFeature { name: "streams.version", lowest: 0, highest: 1 },
    SupportedFeature { name: "transaction.version", lowest: 0, highest: 2 },
];

/// Levels that are to be in force from now on, all or none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateFeatures {
    pub updates: Vec<FeatureUpdate>,
    /// Check everything, change nothing.
    pub validate_only: bool,
    /// The node that decides; a refusal names it.
    pub controller: BrokerId,
    /// See [`KRAFT_VERSION`].
    pub kraft_level: i16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureUpdate {
    pub name: String,
    pub level: i16,
    pub direction: FeatureDirection,
}

/// What the asker allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeatureDirection {
    Unknown,
    Upgrade,
    SafeDowngrade,
    UnsafeDowngrade,
}

const ALL_FAILED: &str = "The update failed for all features since the following feature had an error:";

/// Why no level was changed. `kafka-features` prints the message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpdateFeaturesError {
    #[error("{ALL_FAILED} Invalid update version {level} for feature {name}. {why}")]
    Invalid { name: String, level: i16, why: FeatureFault },
    #[error("{ALL_FAILED} Unsupported metadata.version downgrade from {present} to {level}. It could lose metadata.")]
    MetadataDowngrade { present: i16, level: i16 },
    #[error("{ALL_FAILED} Unsupported metadata.version downgrade from {present} to {level}. An unsafe downgrade is not supported either.")]
    UnsafeMetadataDowngrade { present: i16, level: i16 },
}

/// What is wrong with one level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FeatureFault {
    #[error("The upgrade type is unknown.")]
    Direction,
    #[error("The level is negative.")]
    Negative,
    #[error("Feature {name} is unknown.")]
    NotFound { name: String },
    #[error("Local controller {controller} does not support this feature.")]
    Unsupported { controller: BrokerId },
    #[error("Local controller {controller} only supports versions {lowest}-{highest}")]
    OutOfRange { controller: BrokerId, lowest: i16, highest: i16 },
    #[error("Broker {broker} only supports versions {lowest}-{highest}")]
    BrokerOutOfRange { broker: BrokerId, lowest: i16, highest: i16 },
    #[error("Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.")]
    DowngradeNotAllowed,
    #[error("Can't downgrade to a newer version.")]
    UpgradeNotAllowed,
    #[error("A dynamic quorum cannot become a static one.")]
    DynamicQuorum,
    #[error("It needs metadata.version {needed}, but the cluster is at {present}.")]
    Needs { needed: i16, present: i16 },
}

impl Metadata {
    pub(super) fn update_features(&self, ask: &UpdateFeatures) -> (Vec<Record>, Reply) {
        match self.feature_levels(ask) {
            Err(error) => (vec![], Reply::UpdateFeatures(Err(error))),
            Ok(_) if ask.validate_only => (vec![], Reply::UpdateFeatures(Ok(()))),
            Ok(records) => (self.with_partition_changes(records), Reply::UpdateFeatures(Ok(()))),
        }
    }

    fn feature_levels(&self, ask: &UpdateFeatures) -> Result<Vec<Record>, UpdateFeaturesError> {
        let checked = ask.updates.iter().map(|update| check_update(&self.image, update, ask));
        let mut records: Vec<Record> = checked.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect();
        let mut after = self.image.clone();
        records.iter().for_each(|record| after.apply(record));
        // Only now: what a feature needs may come with the same request.
        ask.updates.iter().try_for_each(|update| check_needs(&after, update))?;
        records.extend(self.min_isr_records(&after));
        Ok(records)
    }
}

/// The fact that puts a feature at its new level; `None`: it is there.
fn check_update(image: &Image, update: &FeatureUpdate, ask: &UpdateFeatures) -> Result<Option<Record>, UpdateFeaturesError> {
    let FeatureUpdate { name, level, .. } = update;
    let invalid = |why| UpdateFeaturesError::Invalid { name: name.clone(), level: *level, why };
    // Kafka's tool names this feature in every upgrade to a release, so a static quorum accepts level 1 and stays static.
    if name == KRAFT_VERSION.name {
        let lowers = (*level < ask.kraft_level).then_some(FeatureFault::DynamicQuorum);
        return fault_of(ask.kraft_level, update, ask.controller).or(lowers).map_or(Ok(None), |why| Err(invalid(why)));
    }
    let present = image.feature_level(name);
    if let Some(why) = fault_of(present, update, ask.controller).or_else(|| broker_fault(image, update)) {
        return Err(invalid(why));
    }
    // Such a level would not know all the facts that are in the log.
    let loses_metadata = name == METADATA && METADATA_CHANGES.iter().any(|change| (level + 1..=present).contains(change));
    match update.direction {
        FeatureDirection::SafeDowngrade if loses_metadata => Err(UpdateFeaturesError::MetadataDowngrade { present, level: *level }),
        FeatureDirection::UnsafeDowngrade if loses_metadata => Err(UpdateFeaturesError::UnsafeMetadataDowngrade { present, level: *level }),
        _ => Ok((present != *level).then(|| Record::FeatureLevel { name: name.clone(), level: *level })),
    }
}

/// `after`: with every level as it would become.
fn check_needs(after: &Image, update: &FeatureUpdate) -> Result<(), UpdateFeaturesError> {
    let FeatureUpdate { name, level, .. } = update;
    let present = after.feature_level(METADATA);
    // `metadata.version` itself is not among those that need something.
    match releases::needed_by(name, *level) {
        Ok(Some(needed)) if needed > present => {
            Err(UpdateFeaturesError::Invalid { name: name.clone(), level: *level, why: FeatureFault::Needs { needed, present } })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// In Kafka's order.
fn fault_of(present: i16, update: &FeatureUpdate, controller: BrokerId) -> Option<FeatureFault> {
    let FeatureUpdate { name, level, direction } = update;
    let level = *level;
    if *direction == FeatureDirection::Unknown {
        return Some(FeatureFault::Direction);
    }
    if level < 0 {
        return Some(FeatureFault::Negative);
    }
    let Some(feature) = SUPPORTED.iter().chain([&KRAFT_VERSION]).find(|feature| feature.name == name) else {
        return Some(if level == 0 { FeatureFault::NotFound { name: name.clone() } } else { FeatureFault::Unsupported { controller } });
    };
    if !(feature.lowest..=feature.highest).contains(&level) {
        return Some(FeatureFault::OutOfRange { controller, lowest: feature.lowest, highest: feature.highest });
    }
    if level < present && *direction == FeatureDirection::Upgrade {
        return Some(FeatureFault::DowngradeNotAllowed);
    }
    (level > present && *direction != FeatureDirection::Upgrade).then_some(FeatureFault::UpgradeNotAllowed)
}

fn broker_fault(image: &Image, update: &FeatureUpdate) -> Option<FeatureFault> {
    image.brokers().find_map(|broker| {
        let (lowest, highest) = range_without(&broker.features, &update.name, update.level)?;
        Some(FeatureFault::BrokerOutOfRange { broker: broker.id, lowest, highest })
    })
}

/// The levels of `name` that a broker supports, if `level` is not among them. A broker that lists no features is not checked.
pub(super) fn range_without(supported: &[BrokerFeature], name: &str, level: i16) -> Option<(i16, i16)> {
    let (lowest, highest) = supported.iter().find(|feature| feature.name == name).map_or((0, 0), |found| (found.lowest, found.highest));
    (!supported.is_empty() && !(lowest..=highest).contains(&level)).then_some((lowest, highest))
}

/// The facts that put a new cluster at its first levels; nothing for a cluster that has them.
pub(super) fn of_a_new_cluster(image: &Image) -> Vec<Record> {
    if image.feature_level(METADATA) > 0 {
        return vec![];
    }
    let served = SUPPORTED.iter().filter(|feature| feature.highest > 0);
    served.map(|feature| Record::FeatureLevel { name: feature.name.to_owned(), level: feature.highest }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_cluster_is_given_levels() {
        let mut image = Image::default();
        let facts = of_a_new_cluster(&image);
        assert_eq!(facts.len(), SUPPORTED.iter().filter(|feature| feature.highest > 0).count());
        for fact in &facts {
            image.apply(fact);
        }
        assert_eq!(image.feature_level("metadata.version"), METADATA_VERSION);
        assert_eq!(of_a_new_cluster(&image), []);
    }

    #[test]
    fn eligible_replicas_bring_the_least_number_in_sync() {
        use crate::metadata::brokers::tests::{step, with_brokers};
        use crate::metadata::{ConfigResource, Request};
        let mut metadata = with_brokers(&[1]);
        let update = |level, direction| {
            let updates = vec![FeatureUpdate { name: ELR.to_owned(), level, direction }];
            Request::UpdateFeatures(UpdateFeatures { updates, validate_only: false, controller: BrokerId(1), kraft_level: 0 })
        };
        assert_eq!(step(&mut metadata, update(0, FeatureDirection::SafeDowngrade)).records.len(), 1);
        for (resource, value) in [(ConfigResource::cluster(), None), (ConfigResource::broker(BrokerId(1)), Some("2".to_owned()))] {
            metadata.replay(&Record::Config { resource, name: "min.insync.replicas".to_owned(), value });
        }
        let facts = step(&mut metadata, update(1, FeatureDirection::Upgrade)).records;
        assert_eq!(facts.len(), 2, "the level, and the broker's number is gone: {facts:?}");
        assert_eq!(metadata.image().configs(&ConfigResource::broker(BrokerId(1))).map(|set| set.len()).unwrap_or(0), 0);
        assert_eq!(step(&mut metadata, update(1, FeatureDirection::Upgrade)).records, []);
    }

    #[test]
    fn a_feature_waits_for_the_metadata_version_that_it_needs() {
        use crate::metadata::Request;
        use crate::metadata::brokers::tests::{step, with_brokers};
        type Asked = &'static [(&'static str, i16)];
        let cases: [(i16, Asked, bool); 5] = [
            (22, &[(ELR, 1)], false),
            (23, &[(ELR, 1)], true),
            (22, &[(ELR, 1), (METADATA, 23)], true),
            (22, &[(ELR, 1), (METADATA, 22)], false),
            (22, &[(ELR, 0)], true),
        ];
        for (present, levels, taken) in cases {
            let mut metadata = with_brokers(&[1]);
            for (name, level) in [(METADATA, present), (ELR, 0)] {
                metadata.replay(&Record::FeatureLevel { name: name.to_owned(), level });
            }
            let update = |(name, level): &(&str, i16)| FeatureUpdate {
                name: (*name).to_owned(),
                level: *level,
                direction: FeatureDirection::Upgrade,
            };
            for validate_only in [true, false] {
                let updates = levels.iter().map(update).collect();
                let ask = UpdateFeatures { updates, validate_only, controller: BrokerId(1), kraft_level: 0 };
                let decision = step(&mut metadata, Request::UpdateFeatures(ask));
                let Reply::UpdateFeatures(result) = &decision.replies[0].1 else { panic!("{decision:?}") };
                assert_eq!(result.is_ok(), taken, "{levels:?} at {present}: {result:?}");
            }
        }
    }

    #[test]
    fn the_quorums_feature_is_never_stored_and_a_downgrade_stops_at_a_change_of_records() {
        use FeatureDirection::{SafeDowngrade, Upgrade};
        let mut image = Image::default();
        image.apply(&Record::FeatureLevel { name: METADATA.to_owned(), level: 20 });
        let stores = |kraft_level, name: &str, level, direction| {
            let ask = UpdateFeatures { updates: vec![], validate_only: false, controller: BrokerId(1), kraft_level };
            check_update(&image, &FeatureUpdate { name: name.to_owned(), level, direction }, &ask).ok().map(|record| record.is_some())
        };
        let kraft = KRAFT_VERSION.name;
        assert_eq!([0, 1].map(|present| stores(present, kraft, 1, Upgrade)), [Some(false), Some(false)]);
        assert_eq!([0, 1].map(|present| stores(present, kraft, 0, SafeDowngrade)), [Some(false), None]);
        assert_eq!(stores(0, kraft, 2, Upgrade), None);
        assert_eq!([17, 16].map(|level| stores(0, METADATA, level, SafeDowngrade)), [Some(true), None]);
    }

    #[test]
    fn updates_and_refusals() {
        use FeatureDirection::{SafeDowngrade, Unknown, Upgrade};
        let controller = BrokerId(1);
        let (lowest, highest) = (METADATA_LOWEST, METADATA_VERSION);
        let range = || Some(FeatureFault::OutOfRange { controller, lowest, highest });
        let cases = [
            (METADATA, highest, Upgrade, None),
            (METADATA, highest, SafeDowngrade, None),
            (METADATA, highest, Unknown, Some(FeatureFault::Direction)),
            (METADATA, -1, Upgrade, Some(FeatureFault::Negative)),
            (METADATA, highest + 1, Upgrade, range()),
            (METADATA, 0, SafeDowngrade, range()),
            (METADATA, 29, Upgrade, Some(FeatureFault::DowngradeNotAllowed)),
            ("nosuch", 1, Upgrade, Some(FeatureFault::Unsupported { controller })),
            ("nosuch", 0, SafeDowngrade, Some(FeatureFault::NotFound { name: "nosuch".to_owned() })),
        ];
        for (name, level, direction, expected) in cases {
            let update = FeatureUpdate { name: name.to_owned(), level, direction };
            let present = if name == METADATA { highest } else { 0 };
            assert_eq!(fault_of(present, &update, controller), expected, "{name} {level} {direction:?}");
        }
    }

    #[test]
    fn one_bad_update_stops_all() {
        let mut metadata = crate::metadata::brokers::tests::with_brokers(&[1]);
        let update = |name: &str, level| FeatureUpdate { name: name.to_owned(), level, direction: FeatureDirection::Upgrade };
        let updates = vec![update(METADATA, METADATA_VERSION), update("nosuch", 1)];
        let ask = UpdateFeatures { updates, validate_only: false, controller: BrokerId(1), kraft_level: 0 };
        let decision = crate::metadata::brokers::tests::step(&mut metadata, crate::metadata::Request::UpdateFeatures(ask.clone()));
        let Reply::UpdateFeatures(Err(refused)) = &decision.replies[0].1 else { panic!("{decision:?}") };
        assert!(decision.records.is_empty());
        let words = "Invalid update version 1 for feature nosuch. Local controller 1 does not support this feature.";
        assert!(refused.to_string().ends_with(words), "{refused}");
        for (direction, words) in [(FeatureDirection::SafeDowngrade, "could lose"), (FeatureDirection::UnsafeDowngrade, "unsafe")] {
            let update = FeatureUpdate { name: METADATA.to_owned(), level: 29, direction };
            let refused = check_update(metadata.image(), &update, &ask).expect_err("no way back").to_string();
            assert!(refused.contains(words), "{refused}");
        }
    }
}
