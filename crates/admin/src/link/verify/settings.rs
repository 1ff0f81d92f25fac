//! Compares the effective options of topics, the options of groups, ACLs and quotas.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::admin::{
    Acl, AclFilter, AclOperation, AclPatternType, AclResource, AclResourceType, Admin, ConfigEntry, ConfigResource, ConfigResourceType,
    ConfigSource, QuotaEntity, QuotaMatch,
};
use milena_client::{ErrorCode, ErrorKind};
use milena_config::transfer::{Copier, Platform};
use milena_support::{ByInsert, CollectByInsert};

use super::{Comparison, Subject, Verdict};
use crate::link::whole_names;

const RESOURCES_PER_REQUEST: usize = 500;
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];
/// The starts of the names of the options that decide which records a topic accepts and keeps. They count even where they are inherited.
const DATA_OPTIONS: [&str; 11] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.",
    "segment.bytes",
    "segment.ms",
];

type Described = Result<Vec<ConfigEntry>, String>;
/// The options of each resource in the source and in the copy.
pub(super) type Options = BTreeMap<String, (Described, Described)>;

/// The topics that either cluster compacts.
pub(super) fn compacted(options: &Options) -> BTreeSet<&str> {
    let compacts = |entry: &ConfigEntry| entry.name == "cleanup.policy" && entry.value.as_ref().is_some_and(|it| it.contains("compact"));
    let topics = options.iter().filter(|(_, (theirs, ours))| theirs.iter().chain(ours).flatten().any(compacts));
    topics.map(|(name, _)| name.as_str()).collect_by_insert()
}

impl Comparison<'_> {
    pub(super) async fn topic_options(&self, topics: &BTreeSet<String>) -> Options {
        self.options_of(ConfigResourceType::Topic, topics).await
    }

    async fn options_of(&self, kind: ConfigResourceType, names: &BTreeSet<String>) -> Options {
        let resources: Vec<ConfigResource> = names.iter().map(|name| ConfigResource::new(kind, name)).collect();
        let (theirs, ours) = tokio::join!(describe(&self.source.admin, &resources), describe(&self.copy.admin, &resources));
        names.iter().cloned().zip(theirs.into_iter().zip(ours)).collect_by_insert()
    }

    pub(super) fn compare_options(&mut self, options: &Options) {
        options.iter().for_each(|(name, described)| self.add_options(format!("topic {name}"), described));
    }

    pub(super) async fn group_options(&mut self) {
        let listed = match self.source.admin.list_config_resources(ConfigResourceType::Group).await {
            // Before Kafka 4.1, only the groups that have run can be listed.
            Err(error) if error.kind() == ErrorKind::UnsupportedVersion => self.source.admin.list_groups().await.map(|groups| {
                let has_options = |kind: &str| !["", "classic"].contains(&kind.to_lowercase().as_str());
                groups.into_iter().filter(|group| has_options(&group.group_type)).map(|group| group.id).collect()
            }),
            listed => listed,
        };
        let selected = listed.map_err(|error| error.to_string()).and_then(|names| {
            let selection = whole_names(&self.link.selection.groups)?;
            Ok(names.into_iter().filter(|name| selection.is_match(name)).collect_by_insert())
        });
        match selected {
            Ok(names) => {
                for (name, described) in self.options_of(ConfigResourceType::Group, &names).await {
                    self.add_options(format!("group {name}"), &described);
                }
            }
            Err(error) => self.report.add(Subject::Options, "the groups", Verdict::Unchecked, error),
        }
    }

    fn add_options(&mut self, name: String, described: &(Described, Described)) {
        let source = Platform::of_cluster(&self.link.source_cluster_id);
        match described {
            (Ok(theirs), Ok(ours)) => self.report.add_differences(Subject::Options, name, &option_differences(source, theirs, ours)),
            (Err(error), _) => self.report.add(Subject::Options, name, Verdict::Unchecked, format!("in the source: {error}")),
            (_, Err(error)) => self.report.add(Subject::Options, name, Verdict::Unchecked, format!("here: {error}")),
        }
    }

    /// Every ACL of the source must be here, unless it is for other topics. An ACL that only this cluster has counts if it covers `topics`.
    pub(super) async fn acls(&mut self, topics: &BTreeSet<String>) {
        if !self.link.selection.acls {
            return;
        }
        let (theirs, ours) = match tokio::join!(all_acls(&self.source.admin), all_acls(&self.copy.admin)) {
            (Ok(None), _) => return,
            (Ok(Some(theirs)), Ok(ours)) => (theirs, ours.unwrap_or_default()),
            (Err(error), _) => return self.report.add(Subject::Acls, "the ACLs", Verdict::Unchecked, format!("in the source: {error}")),
            (_, Err(error)) => return self.report.add(Subject::Acls, "the ACLs", Verdict::Unchecked, format!("here: {error}")),
        };
        for acl in theirs.union(&ours) {
            let is_of_topic = acl.resource.kind == AclResourceType::Topic;
            let is_fence = self.link.may_have_fenced_source && *acl == fence(&acl.resource.name);
            let (verdict, detail) = match (theirs.contains(acl), ours.contains(acl)) {
                _ if is_of_topic && !covers(&acl.resource, topics) => continue,
                (true, true) => (Verdict::Equal, ""),
                (true, false) if !is_fence => (Verdict::Different, "only the source has it"),
                (false, true) if is_of_topic => (Verdict::Different, "only this cluster has it"),
                _ => continue,
            };
            let Acl { principal, host, permission, operation, resource: AclResource { kind, name, pattern, .. }, .. } = acl;
            let name = format!("{permission:?} {operation:?} to {principal} from {host} on {kind:?} {name} ({pattern:?})");
            self.report.add(Subject::Acls, name, verdict, detail);
        }
    }

    pub(super) async fn quotas(&mut self) {
        if !self.link.selection.quotas {
            return;
        }
        let (theirs, ours) = match tokio::try_join!(all_quotas(&self.source.admin), all_quotas(&self.copy.admin)) {
            Ok(both) => both,
            Err(error) => return self.report.add(Subject::Quotas, "the quotas", Verdict::Unchecked, error),
        };
        for (entity, quotas) in theirs {
            let differing = quotas.iter().filter_map(|(key, wanted)| match ours.get(&entity).and_then(|own| own.get(key)) {
                Some(own) if own.to_bits() == wanted.to_bits() => None,
                Some(own) => Some(format!("{key} is {wanted} in the source and {own} here")),
                None => Some(format!("{key} is {wanted} in the source, and is not set here")),
            });
            let parts = entity.iter().map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or("<default>")));
            self.report.add_differences(Subject::Quotas, Vec::from_iter(parts).join(", "), &Vec::from_iter(differing));
        }
    }
}

/// One result for each of `resources`, in that order.
async fn describe(admin: &Admin, resources: &[ConfigResource]) -> Vec<Described> {
    let mut all = Vec::new();
    for chunk in resources.chunks(RESOURCES_PER_REQUEST) {
        let mut described = admin.describe_configs(chunk).await;
        all.extend(chunk.iter().map(|resource| match described.as_mut().map(|described| described.remove(resource)) {
            Ok(Some(entries)) => entries.map_err(|error| error.to_string()),
            Ok(None) => Err("the response lacks it".to_owned()),
            Err(error) => Err(error.to_string()),
        }));
    }
    all
}

fn option_differences(source: Platform, theirs: &[ConfigEntry], ours: &[ConfigEntry]) -> Vec<String> {
    let starts_with = |entry: &ConfigEntry, starts: &[&str]| starts.iter().any(|start| entry.name.starts_with(start));
    let is_set = |entry: &ConfigEntry| [ConfigSource::Topic, ConfigSource::Group].contains(&entry.source);
    let counts = |entry: &&ConfigEntry| is_set(entry) || starts_with(entry, &DATA_OPTIONS);
    let mut wanted: BTreeMap<&str, &str> = theirs
        .iter()
        .filter(counts)
        .filter_map(|it| Some((&*it.name, Copier::Verify.value(source, &it.name, it.value.as_deref()?)?)))
        .collect_by_insert();
    if let Some(difference) = wanted.remove(TIMESTAMP_DIFFERENCE) {
        for name in TIMESTAMP_LIMITS {
            if wanted.get(name).is_none_or(|limit| limit.parse() == Ok(i64::MAX)) {
                wanted.insert(name, difference);
            }
        }
    }
    let difference = |(name, wanted): (&str, &str)| match ours.iter().find(|entry| entry.name == name).and_then(|it| it.value.as_deref()) {
        Some(own) if is_same_value(own, wanted) => None,
        Some(own) => Some(format!("{name} is {wanted} in the source and {own} here")),
        None => Some(format!("{name} is {wanted} in the source, and is not set here")),
    };
    wanted.into_iter().filter_map(difference).collect()
}

/// Brokers write numbers and lists in different ways.
fn is_same_value(left: &str, right: &str) -> bool {
    let elements = |text: &str| BTreeSet::by_insert(text.split(',').map(|element| element.trim().to_lowercase()));
    let is_fraction = left.contains('.') || right.contains('.');
    let number = |text: &str| text.trim().parse::<f64>().ok().map(f64::to_bits);
    elements(left) == elements(right) || (is_fraction && number(left).is_some() && number(left) == number(right))
}

/// `None` if the cluster has no authorizer.
async fn all_acls(admin: &Admin) -> milena_client::Result<Option<BTreeSet<Acl>>> {
    match admin.describe_acls(&AclFilter::any()).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        acls => Ok(Some(acls?.into_iter().collect_by_insert())),
    }
}

/// The ACL that `promote --fence-source` adds for a topic.
pub fn fence(topic: &str) -> Acl {
    Acl::deny("User:*", AclOperation::Write, AclResource::literal(AclResourceType::Topic, topic))
}

/// Whether a topic resource includes one of `topics`.
pub fn covers(resource: &AclResource, topics: &BTreeSet<String>) -> bool {
    match resource.pattern {
        AclPatternType::Prefixed => topics.range(resource.name.clone()..).next().is_some_and(|topic| topic.starts_with(&resource.name)),
        _ => resource.name == "*" || topics.contains(&resource.name),
    }
}

async fn all_quotas(admin: &Admin) -> milena_client::Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>> {
    let mut quotas = BTreeMap::new();
    for kinds in [&["user"][..], &["client-id"], &["user", "client-id"], &["ip"]] {
        let filter: Vec<_> = kinds.iter().map(|kind| ((*kind).to_owned(), QuotaMatch::Any)).collect();
        match admin.describe_client_quotas(&filter).await {
            // Kafka 2.6 and 2.7 have no quotas by address.
            Err(error) if kinds == ["ip"] && error.code() == Some(ErrorCode::UnsupportedVersion) => {}
            described => quotas.extend(described?),
        }
    }
    Ok(quotas)
}
