//! Finds the permissions that the way back lacks in the source, before it changes anything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use milena_admin::link::LinkStatus;
use milena_admin::link::verify::{covers, fence};
use milena_client::ErrorCode;
use milena_client::admin::AclOperation::{self, All, Alter, Create, Read, Write};
use milena_client::admin::{Acl, AclFilter, AclPermissionType, AclResourceType, Admin};
use milena_support::{ByInsert, CollectByInsert};
use regex::Regex;

use super::groups::Group;
use super::scope::{Scope, Side};
use super::tail::Tail;
use crate::arguments::join;
use crate::commands::link::reverse::remove_fences;
use crate::connect::Settings;
use crate::failure::{Result, rejected};

/// How long the source's brokers may take to apply the removal of a fence.
const ACL_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Permissions {
    pub(super) missing: Vec<String>,
    pub(super) unchecked: BTreeSet<String>,
    fences: Vec<Acl>,
    /// The fenced topics that get records.
    fenced_targets: Vec<String>,
}

/// What the way back will do.
pub(super) struct Intent<'a> {
    pub(super) ended: &'a LinkStatus,
    pub(super) scope: &'a Scope,
    pub(super) tails: &'a [Tail],
    pub(super) groups: &'a [&'a Group],
}

impl Permissions {
    pub(super) async fn check(intent: &Intent<'_>, source: &Side, settings: &Settings) -> Result<Self> {
        let mut found = Self::default();
        let acls = match source.admin.describe_acls(&AclFilter::any()).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => return Ok(found),
            acls => acls.unwrap_or_default(),
        };
        let on_cluster = source.admin.cluster_operations().await;
        if intent.ended.may_have_fenced_source {
            found.fences = intent.scope.topics.iter().map(|topic| fence(topic)).filter(|fence| acls.contains(fence)).collect();
            found.require(Alter, "the cluster", on_cluster.as_deref());
        }
        let needs = needs(intent, source).await?;
        let on_topics = source.admin.topic_operations(&Vec::from_iter(needs.keys().cloned())).await;
        let principal = principal(settings).filter(|principal| acls.iter().any(|acl| acl.principal == *principal));
        for (topic, operations) in &needs {
            let allowed = on_topics.as_ref().map(|all| all.get(topic).map_or(&[][..], Vec::as_slice));
            for &operation in operations {
                let is_fenced = operation == Write && found.fences.contains(&fence(topic));
                if is_fenced && allowed.is_ok_and(|allowed| !allowed.contains(&Write)) {
                    found.require_behind_fence(topic, principal.as_deref(), &acls);
                } else if !(operation == Create && on_cluster.as_ref().is_ok_and(|allowed| allowed.contains(&Create))) {
                    found.require(operation, &format!("topic {topic}"), allowed);
                }
            }
        }
        for group in intent.groups {
            let allowed = source.admin.group_operations(&group.listed.id).await;
            found.require(Read, &format!("group {:?}", group.listed.id), allowed.as_deref());
        }
        Ok(found)
    }

    fn require(&mut self, operation: AclOperation, resource: &str, allowed: std::result::Result<&[AclOperation], &milena_client::Error>) {
        match allowed {
            Ok(allowed) if allowed.contains(&operation) => {}
            Ok(_) => self.missing.push(format!("{operation:?} on {resource}")),
            Err(error) => drop(self.unchecked.insert(format!("the source does not report some permissions: {error}"))),
        }
    }

    /// The fence denies Write to everyone, so only the other ACLs show whether the user will have it.
    fn require_behind_fence(&mut self, topic: &str, principal: Option<&str>, acls: &[Acl]) {
        self.fenced_targets.push(topic.to_owned());
        let only = BTreeSet::by_insert([topic.to_owned()]);
        let applies = |acl: &&Acl| acl.resource.kind == AclResourceType::Topic && covers(&acl.resource, &only) && **acl != fence(topic);
        let grants = |acl: &Acl| {
            let is_user = acl.principal == "User:*" || principal.is_none_or(|principal| acl.principal == principal);
            is_user && acl.permission == AclPermissionType::Allow && [Write, All].contains(&acl.operation)
        };
        if !acls.iter().filter(applies).any(grants) {
            self.missing.push(format!("Write on topic {topic}"));
        } else if principal.is_none() {
            self.unchecked.insert("the fence hides whether this user may write; --execute restores the fence if not".to_owned());
        }
    }

    /// Lifts the fences, and waits until the source allows the writes. If it does not, the fences are restored.
    pub(super) async fn lift_fences(&self, source: &Admin, ended: &LinkStatus) -> Result<()> {
        remove_fences(source, ended).await?;
        let (began, mut denied) = (Instant::now(), self.fenced_targets.clone());
        while !denied.is_empty() {
            if began.elapsed() > ACL_DELAY {
                source.try_create_acls(&self.fences).await?.all()?;
                return rejected(format!("the fence was restored, because this user lacks Write in the source on {}", join(denied, ", ")));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
            let allowed = source.topic_operations(&denied).await?;
            denied.retain(|topic| !allowed.get(topic).is_some_and(|allowed| allowed.contains(&Write)));
        }
        Ok(())
    }

    pub(super) fn has_fences(&self) -> bool {
        !self.fences.is_empty()
    }
}

async fn needs(intent: &Intent<'_>, source: &Side) -> Result<BTreeMap<String, BTreeSet<AclOperation>>> {
    let present = source.ends(&intent.scope.topics).await?;
    let topics: BTreeSet<&str> = present.keys().map(|partition| partition.topic()).collect_by_insert();
    let mut needs = BTreeMap::<String, BTreeSet<AclOperation>>::new();
    for tail in intent.tails {
        let operations = needs.entry(tail.partition.topic().to_owned()).or_default();
        let appends = !tail.unrecorded().own.is_empty();
        let reads = !tail.positions.is_empty() || !tail.unrecorded().theirs.is_empty() || (tail.is_compacted && !tail.is_settled());
        let adding = if topics.contains(tail.partition.topic()) { Alter } else { Create };
        operations.extend(appends.then_some(Write).into_iter().chain(reads.then_some(Read)));
        operations.extend((!present.contains_key(&tail.partition)).then_some(adding));
    }
    Ok(needs)
}

/// The principal of a login with a user name, by Kafka's default mapping.
fn principal(settings: &Settings) -> Option<String> {
    let in_jaas = || {
        let user = Regex::new(r#"username\s*=\s*["']?([^"'\s;]+)"#).expect("the pattern is valid");
        Some(user.captures(settings.get("sasl.jaas.config")?)?.get(1)?.as_str())
    };
    Some(format!("User:{}", settings.get("sasl.username").or_else(in_jaas)?))
}
