//! Reads the source's topics, options, ACLs, quotas and users, and hands them to the controller.

use std::collections::{BTreeMap, BTreeSet};

use milena_config::acl::NoEffect;
use milena_config::transfer::{Copier, Platform};
use milena_coordinator::TRANSACTIONS_TOPIC;
use milena_engine::metadata::Acl;
use milena_engine::metadata::links::{
    Link, LinkNotice, LinkNoticeKind, LinkSpec, LinkState, LinkStep, LinkedTopic, SourceAccess, SourceAcl, SourceOption, SourceQuota,
    SourceTopic,
};
use milena_engine::metadata::{ConfigKind, is_internal};
use milena_protocol::ErrorCode;
use milena_protocol::messages::describe_acls_request::DescribeAclsRequest;
use milena_protocol::messages::describe_client_quotas_request::DescribeClientQuotasRequest;
use milena_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use milena_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use milena_protocol::messages::metadata_response::MetadataResponseTopic;
use milena_reports::link::{Finding, FindingKind, TopicFilter, whole_names};
use milena_support::CollectByInsert;
use regex::Regex;

use super::driver::{Depth, Driver};
use super::losses::Check;
use super::observations::Problem;
use super::source::{Source, SourceError, View, check, platform_of};
use super::survey::Survey;

const RESOURCES_PER_REQUEST: usize = 500;
/// The sources of an option that is set on a topic or on a group.
const OVERRIDES: [i8; 2] = [1, 8];
const ANY: i8 = 1;
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// A regular expression that must match a whole name.
pub(crate) fn pattern(text: &str) -> Result<Regex, Problem> {
    whole_names(text).map_err(Problem::lasting)
}

pub(crate) fn filter_of(spec: &LinkSpec) -> Result<TopicFilter, Problem> {
    TopicFilter::new(&spec.topics, &spec.exclude).map_err(Problem::lasting)
}

/// The source's topics that `is_wanted` accepts, without the internal ones.
pub(crate) fn topics_of(view: &View, is_wanted: impl Fn(&str) -> bool) -> Vec<(&String, &MetadataResponseTopic)> {
    view.topics.iter().filter(|(name, topic)| !topic.is_internal && !is_internal(name) && is_wanted(name)).collect()
}

impl Driver {
    /// The source's topics that the link selects, or has a copy of.
    fn selected<'a>(&self, link: &Link, view: &'a View) -> Result<Vec<(&'a String, &'a MetadataResponseTopic)>, Problem> {
        let (filter, image) = (filter_of(&link.spec)?, self.node.image());
        Ok(topics_of(view, |name| filter.selects(name) || image.link_of_topic(name) == Some(&link.name)))
    }

    /// The source's topics that will not be writable here once `link` has ended, without those of a provider's own services.
    pub(crate) fn topics_left<'a>(&self, link: &Link, view: &'a View) -> Vec<&'a str> {
        let (image, all) = (self.node.image(), TopicFilter::new(".*", "").expect("both expressions are valid"));
        let is_left = |name: &str| image.topic(name).is_none() || image.unfinished_link_of(name).is_some_and(|other| other != link.name);
        topics_of(view, |name| all.selects(name) && is_left(name)).into_iter().map(|(name, _)| name.as_str()).collect()
    }

    /// The copies that an update of the link has left out.
    pub(crate) fn unselected_copies(&self, link: &Link) -> Vec<Finding> {
        let Ok(filter) = filter_of(&link.spec) else { return Vec::new() };
        let topics = self.node.image().linked_topics(&link.name);
        let names = topics.iter().map(|linked| &linked.topic.name).filter(|name| !filter.admits(name));
        let finding = |name| format!("topic {name} is no longer selected, but it is copied until you delete it here");
        names.map(|name| Finding::new(FindingKind::Topics, finding(name))).collect()
    }

    /// A usual round copies only the topics that are new, have grown or need a higher leader epoch.
    pub(crate) async fn copy_topics(&mut self, link: &Link, view: &View, depth: Depth) -> Vec<Finding> {
        let copied = async {
            let (selected, linked) = (self.selected(link, view)?, self.node.image().linked_topics(&link.name));
            let linked: BTreeMap<&str, &LinkedTopic> = linked.iter().map(|linked| (&*linked.topic.name, linked)).collect_by_insert();
            let is_due = |name: &str, source: &MetadataResponseTopic| match linked.get(name) {
                Some(linked) => view.original(linked).is_ok() && (depth == Depth::Full || is_outdated(linked, source)),
                // A topic that cannot be linked is tried again in full rounds, or when its name is free.
                None => depth == Depth::Full || !self.topic_findings.contains_key(name) || self.node.image().topic(name).is_none(),
            };
            let mut due: Vec<_> = selected.iter().copied().filter(|(name, topic)| topic.error_code == 0 && is_due(name, topic)).collect();
            let is_selected = |name: &String| selected.binary_search_by(|(selected, _)| (*selected).cmp(name)).is_ok();
            self.topic_findings.retain(|name, _| is_selected(name));
            self.min_insync_replicas.retain(|name, _| is_selected(name));
            let new: Vec<String> =
                due.iter().map(|(name, _)| (*name).clone()).filter(|name| self.node.image().topic(name).is_none()).collect();
            if link.spec.copies_acls && !new.is_empty() {
                for held in self.copy_acls_ahead(link, new).await?.into_iter().filter(|notice| notice.kind == LinkNoticeKind::Topic) {
                    due.retain(|(name, _)| **name != held.subject);
                    self.topic_findings.insert(held.subject.clone(), vec![finding_of(held)]);
                }
            }
            self.send_topics(link, due).await
        };
        copied.await.err().map(|problem: Problem| problem.finding(FindingKind::Stopped, "topics")).into_iter().collect()
    }

    /// A new copy must not be readable under a broader ACL before its own DENY has arrived. Full rounds report what is left out.
    async fn copy_acls_ahead(&mut self, link: &Link, new_topics: Vec<String>) -> Result<Vec<LinkNotice>, Problem> {
        match read_acls(self.source()).await {
            Ok(acls @ Some(_)) => self.step(link, LinkStep::CopyAccess(SourceAccess { acls, new_topics, ..SourceAccess::default() })).await,
            Err(error) if error.is_temporary() => Err(error.into()),
            Ok(None) | Err(_) => Ok(Vec::new()),
        }
    }

    /// Whether the source closes such a topic is unknown, because brokers do not reveal their authorizer's options.
    fn open_copy(&self, link: &Link, acls: &[SourceAcl]) -> Option<Finding> {
        let image = self.node.image();
        let acls: Vec<&SourceAcl> = acls.iter().filter(|acl| !image.is_link_fence(acl)).collect();
        let topics = image.linked_topics(&link.name);
        let open = &topics.iter().find(|linked| !acls.iter().any(|acl| acl.covers(&linked.topic.name)))?.topic.name;
        let message = format!(
            "topic {open} has no ACL, so allow.everyone.if.no.acl.found opens it to everyone here; check that the source has that option too"
        );
        Some(Finding::new(FindingKind::Acls, message))
    }

    /// Selected topics and partitions that have no copy, and no finding that says why.
    pub(crate) fn missing_copies(&self, link: &Link, view: &View) -> Result<Vec<Finding>, Problem> {
        let (selected, image) = (self.selected(link, view)?, self.node.image());
        let is_told = |name: &str| self.topic_findings.get(name).into_iter().flatten().any(|finding| finding.kind == FindingKind::Topics);
        let is_copied = |name: &str, source: &MetadataResponseTopic| {
            let count = image.topic(name).map_or(0, |own| own.partitions.size());
            image.unfinished_link_of(name) == Some(&link.name) && count >= source.partitions.len()
        };
        let missing = selected.into_iter().filter(|(name, source)| !is_copied(name, source) && !is_told(name));
        Ok(missing.map(|(name, _)| Finding::new(FindingKind::Pending, format!("topic {name}: it has partitions without a copy"))).collect())
    }

    /// What the source has gained, or created again, since a link that is paused or has ended stopped copying.
    pub(crate) fn uncopied(&self, link: &Link, view: &View) -> Vec<Finding> {
        let (Ok(selected), linked) = (self.selected(link, view), self.node.image().linked_topics(&link.name)) else { return Vec::new() };
        let linked: BTreeMap<&str, &LinkedTopic> = linked.iter().map(|linked| (&*linked.topic.name, linked)).collect_by_insert();
        let kind = match link.state {
            LinkState::Promoted => FindingKind::Writes,
            LinkState::FailedOver => FindingKind::Note,
            LinkState::Active | LinkState::Paused | LinkState::Frozen | LinkState::FailingOver => FindingKind::Topics,
        };
        let finding = |(name, source): (&String, &MetadataResponseTopic)| {
            let Some(linked) = linked.get(name.as_str()) else {
                // A name that is taken here was an obstacle before, which the operator has accepted.
                let kind = if self.node.image().topic(name).is_some() && link.state.is_finished() { FindingKind::Note } else { kind };
                return Some(Finding::new(kind, format!("topic {name} of the source has no copy")));
            };
            let copied =
                linked.topic.partitions.keys().filter(|index| !link.state.is_finished() || linked.copied_end(**index).is_some()).count();
            if link.state.is_finished() && source.error_code == 0 && view.original(linked).is_err() {
                return Some(Finding::new(
                    kind,
                    format!("topic {name} was created again in the source, and none of its new records were copied"),
                ));
            }
            let last = source.partitions.len().checked_sub(1).filter(|last| *last >= copied)?;
            Some(Finding::new(kind, format!("topic {name}: partitions {copied} to {last} of the source have no copy")))
        };
        selected.into_iter().filter_map(finding).collect()
    }

    /// Whether the last round could read the options of every copy.
    pub(crate) fn has_all_options(&self, link: &Link) -> bool {
        let image = self.node.image();
        let mut of_copies = self.topic_findings.iter().filter(|(name, _)| image.unfinished_link_of(name) == Some(&link.name));
        of_copies.all(|(_, findings)| findings.iter().all(|finding| finding.kind == FindingKind::Options))
    }

    async fn send_topics(&mut self, link: &Link, due: Vec<(&String, &MetadataResponseTopic)>) -> Result<(), Problem> {
        for chunk in due.chunks(RESOURCES_PER_REQUEST) {
            let mut options =
                self.read_options(platform_of(link), ConfigKind::Topic, chunk.iter().map(|(name, _)| (*name).clone()).collect()).await?;
            let (mut topics, mut findings) = (Vec::new(), BTreeMap::<String, Vec<Finding>>::new());
            for &(name, source) in chunk {
                let options = options.remove(name).unwrap_or(Err(SourceError::Deleted));
                let unread =
                    |error: &SourceError| Problem::from(error.clone()).finding(FindingKind::Topics, format_args!("the options of {name}"));
                findings.insert(name.clone(), options.as_ref().err().map(unread).into_iter().collect());
                let minimum = options.iter().flatten().find(|option| option.name == MIN_INSYNC_REPLICAS);
                self.min_insync_replicas.extend(minimum.and_then(|option| Some((name.clone(), option.value.parse().ok()?))));
                topics.push(SourceTopic {
                    name: name.clone(),
                    id: source.topic_id.0,
                    // A reassignment lists old and new replicas.
                    replication_factor: source.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(1),
                    leader_epochs: source.partitions.iter().map(|partition| partition.leader_epoch).collect(),
                    options: options.ok(),
                });
            }
            for notice in self.step(link, LinkStep::CopyTopics(topics)).await? {
                findings.entry(notice.subject.clone()).or_default().push(finding_of(notice));
            }
            self.topic_findings.extend(findings);
        }
        self.topic_findings.retain(|_, findings| !findings.is_empty());
        Ok(())
    }

    async fn read_options(
        &mut self,
        platform: Platform,
        kind: ConfigKind,
        names: Vec<String>,
    ) -> Result<BTreeMap<String, Result<Vec<SourceOption>, SourceError>>, SourceError> {
        let resource = |resource_name| DescribeConfigsResource {
            resource_type: kind as i8,
            resource_name,
            configuration_keys: None,
            ..Default::default()
        };
        let request = DescribeConfigsRequest { resources: names.into_iter().map(resource).collect(), ..Default::default() };
        let results = self.source().any().await?.call(&request, 1..=4).await?.results.into_iter().map(|result| {
            let options = result.configs.into_iter().filter_map(|option| {
                let mut value = option.value?;
                // The controller does not know the source's platform, and this driver needs the minimum ISR itself.
                if kind == ConfigKind::Topic && option.name != MIN_INSYNC_REPLICAS {
                    value = Copier::Link.value(platform, &option.name, &value)?.to_owned();
                }
                Some(SourceOption { name: option.name, value, is_override: OVERRIDES.contains(&option.config_source) })
            });
            let needed = options.filter(|option| option.is_relevant() || option.name == MIN_INSYNC_REPLICAS);
            (result.resource_name, check(result.error_code).map(|()| needed.collect()))
        });
        Ok(results.collect_by_insert())
    }

    /// Copies ACLs, quotas and group options, and returns what is left out.
    pub(crate) async fn copy_access(&mut self, link: &Link, survey: &Survey) -> Vec<Finding> {
        let began_at = self.node.monotonic();
        let mut access = SourceAccess::default();
        let mut findings = Vec::new();
        let mut note = |kind, subject: &str, error: SourceError| findings.push(Problem::from(error).finding(kind, subject));
        if link.spec.copies_acls {
            access.acls =
                super::settings::read_acls(self.source()).await.map_err(|error| note(FindingKind::Acls, "the ACLs", error)).ok().flatten();
        }
        if link.spec.copies_quotas {
            access.quotas = self.read_quotas().await.map_err(|error| note(FindingKind::Quotas, "the quotas", error)).ok();
        }
        let options = self.read_group_options(link).await;
        access.group_options = options.map_err(|error| note(FindingKind::Options, "the options of groups", error)).unwrap_or_default();
        let users = self.compare_users().await;
        let users = users.map_err(|error| note(FindingKind::Users, "the SCRAM users", error)).unwrap_or_default();
        findings.extend(users);
        if !self.has_authorizer && access.acls.iter().flatten().any(|acl| !self.node.image().is_link_fence(acl)) {
            let message = "the source has ACLs, but this cluster enforces none; set authorizer.class.name";
            findings.push(Finding::new(FindingKind::Acls, message));
        }
        findings.extend(access.acls.as_ref().filter(|_| self.allows_without_acl).and_then(|acls| self.open_copy(link, acls)));
        let source_acls = access.acls.clone().unwrap_or_default();
        match self.step(link, LinkStep::CopyAccess(access)).await {
            Ok(notices) => findings.extend(notices.into_iter().map(finding_of)),
            Err(problem) => findings.push(problem.finding(FindingKind::Acls, "the ACLs and quotas")),
        }
        if findings.iter().all(|finding| !finding.kind.is_temporary()) {
            self.memory.acls = Some(Check::of(began_at, &findings, FindingKind::Acls));
            self.memory.users = Some(Check::of(began_at, &findings, FindingKind::Users));
        }
        findings.extend(self.acls_without_effect(&source_acls));
        // Now, because a failover may find too few brokers for it.
        if survey.max_coordinator_epoch() >= 0 {
            findings.extend(
                self.nodes.ensure_topic(link, TRANSACTIONS_TOPIC).await.err().map(|error| Finding::new(FindingKind::Pending, error)),
            );
        }
        findings
    }

    /// The copies that this cluster ignores and the source may enforce. `cluster status` warns of those that work in neither.
    fn acls_without_effect(&self, source: &[SourceAcl]) -> Vec<Finding> {
        let image = self.node.image();
        let theirs: BTreeSet<(&str, &str, &str)> =
            source.iter().map(|acl| (&*acl.principal, &*acl.host, &*acl.resource_name)).collect_by_insert();
        let stored = image.acls().without_effect(self.node.cluster.security.has_groups());
        let finding = |(acl, reason): (&Acl, NoEffect)| {
            let remedy = match reason {
                NoEffect::GroupsOff => "set that option here",
                NoEffect::PrincipalType if acl.principal.starts_with("RedpandaRole:") => "replace it with one for each member of the role",
                NoEffect::PrincipalType | NoEffect::MappedSubnet => "correct it in the source",
                NoEffect::PrincipalStar if !acl.principal.starts_with("User:") => "correct it in the source",
                _ => return None,
            };
            let message = format!("{acl} has no effect here, because {reason}; {remedy}, or promote with --accept acls");
            Some(Finding::new(FindingKind::Acls, message))
        };
        stored.filter(|(acl, _)| theirs.contains(&(&*acl.principal, &*acl.host, &*acl.resource_name))).filter_map(finding).collect()
    }

    async fn read_quotas(&mut self) -> Result<Vec<SourceQuota>, SourceError> {
        let response = self.source().any().await?.call(&DescribeClientQuotasRequest::default(), 0..=1).await?;
        check(response.error_code)?;
        let quotas = response.entries.into_iter().flatten().flat_map(|entry| {
            let entity: BTreeMap<_, _> = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name)).collect_by_insert();
            entry.values.into_iter().map(move |quota| SourceQuota { entity: entity.clone(), key: quota.key, value: quota.value.to_bits() })
        });
        Ok(quotas.collect())
    }

    /// The selected groups that may have options. From Kafka 4.1, that includes those that have not run yet.
    async fn configurable_groups(&mut self, link: &Link) -> Result<Vec<String>, SourceError> {
        let mut groups: BTreeSet<String> = self.groups.configurable.iter().cloned().collect_by_insert();
        let request = ListConfigResourcesRequest { resource_types: vec![ConfigKind::Group as i8], ..Default::default() };
        match self.source().any().await?.call(&request, 1..=1).await {
            Err(SourceError::Unsupported(_)) => {}
            response => {
                let response = response?;
                check(response.error_code)?;
                let selection = pattern(&link.spec.groups).map_err(|problem| SourceError::Settings(problem.message))?;
                groups.extend(response.config_resources.into_iter().map(|it| it.resource_name).filter(|name| selection.is_match(name)));
            }
        }
        Ok(groups.into_iter().collect())
    }

    async fn read_group_options(&mut self, link: &Link) -> Result<BTreeMap<String, BTreeMap<String, String>>, SourceError> {
        let mut all = BTreeMap::new();
        for chunk in self.configurable_groups(link).await?.chunks(RESOURCES_PER_REQUEST) {
            for (group, options) in self.read_options(Platform::Kafka, ConfigKind::Group, chunk.to_vec()).await? {
                let set: BTreeMap<_, _> =
                    options?.into_iter().filter(|it| it.is_override).map(|it| (it.name, it.value)).collect_by_insert();
                all.extend((!set.is_empty()).then_some((group, set)));
            }
        }
        Ok(all)
    }
}

fn is_outdated(linked: &LinkedTopic, source: &MetadataResponseTopic) -> bool {
    let own = &linked.topic.partitions;
    own.size() < source.partitions.len()
        || own.values().zip(&source.partitions).any(|(own, theirs)| own.leader_epoch.get() <= theirs.leader_epoch)
}

fn finding_of(notice: LinkNotice) -> Finding {
    let kind = match notice.kind {
        LinkNoticeKind::Topic => FindingKind::Topics,
        LinkNoticeKind::Option => FindingKind::Options,
        LinkNoticeKind::Acl => FindingKind::Acls,
        LinkNoticeKind::Quota => FindingKind::Quotas,
    };
    Finding::new(kind, notice.message)
}

/// `None` if the source has no authorizer.
pub(crate) async fn read_acls(source: &mut Source) -> Result<Option<Vec<SourceAcl>>, SourceError> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let response = source.any().await?.call(&request, 1..=3).await?;
    if response.error_code == ErrorCode::SecurityDisabled.code() {
        return Ok(None);
    }
    check(response.error_code)?;
    let acls = response.resources.into_iter().flat_map(|resource| {
        resource.acls.into_iter().map(move |acl| SourceAcl {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            pattern_type: resource.pattern_type,
            principal: acl.principal,
            host: acl.host,
            operation: acl.operation,
            permission_type: acl.permission_type,
        })
    });
    Ok(Some(acls.collect()))
}
