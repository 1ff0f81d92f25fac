//! Permissions: what a user may do with the topic that a subject belongs to.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use milena_client::admin::AclOperation;
use milena_gateway::{Permissions, ResourceKind};
use milena_support::CollectByInsert;

use crate::certificate_login::Grants;
use crate::failure::{Code, Failure, Result};
use crate::subject;

const MAX_TOPIC_BYTES: usize = 249;
/// The cluster reports no reasons. But if it allows a topic with this suffix and not the topic itself, a wildcard or a prefix allows
/// both, so an ACL denies the topic.
const PROBE_SUFFIX: &str = "0milena0";

/// The user of one request.
pub(crate) struct Session {
    pub(crate) user: String,
    /// The client's address, which decides about the ACLs that name a host.
    address: IpAddr,
    authority: Authority,
    registry_topic: Arc<str>,
}

/// A login with a password or a token.
pub(crate) struct ClusterLogin {
    pub(crate) user: String,
    pub(crate) permissions: Permissions,
}

/// What decides a user's permissions.
pub(crate) enum Authority {
    /// The cluster, on the user's own connection.
    Cluster(Arc<ClusterLogin>),
    Acls(Grants),
}

/// The topics whose ACLs apply to a subject or a context. They need not exist.
#[derive(Debug, PartialEq)]
struct Topics {
    own: String,
    /// `TOPIC` for the subject `TOPIC-RECORD` of `TopicRecordNameStrategy`.
    of_records: Option<String>,
}

impl Session {
    pub(crate) fn new(authority: Authority, address: IpAddr, registry_topic: Arc<str>) -> Self {
        let user = match &authority {
            Authority::Cluster(login) => login.user.clone(),
            Authority::Acls(grants) => grants.user.clone(),
        };
        Self { user, address: address.to_canonical(), authority, registry_topic }
    }

    /// Whether the user has `operation` on the topic of `scope`, which is a subject or a context.
    pub(crate) async fn may(&self, operation: AclOperation, scope: &str) -> Result<bool> {
        Ok(!self.allowed(operation, &[scope.to_owned()]).await?.is_empty())
    }

    /// Logs that the user lacks `operation` on the topic of `scope`.
    pub(crate) fn deny(&self, operation: AclOperation, scope: &str) -> Failure {
        let (user, topics) = (&self.user, Topics::of(scope, &self.registry_topic));
        let topic = topics.of_records.unwrap_or(topics.own);
        tracing::info!(?user, ?operation, topic, address = %self.address, "registry_access_denied");
        Code::Forbidden.because(format_args!("User {user} is denied: this request needs {operation:?} on the topic {topic}"))
    }

    /// Those of `scopes` on whose topic the user has `operation`.
    pub(crate) async fn allowed(&self, operation: AclOperation, scopes: &[String]) -> Result<HashSet<String>> {
        let topics: Vec<Topics> = scopes.iter().map(|scope| Topics::of(scope, &self.registry_topic)).collect();
        let granted = self.granted(operation, topics.iter().flat_map(Topics::to_ask).collect_by_insert()).await?;
        Ok(scopes.iter().zip(topics).filter(|(_, topics)| topics.are_allowed(&granted)).map(|(scope, _)| scope.clone()).collect())
    }

    async fn granted(&self, operation: AclOperation, topics: BTreeSet<String>) -> Result<HashSet<String>> {
        match &self.authority {
            Authority::Cluster(login) => {
                let granted = login.permissions.granted(self.address, (ResourceKind::Topic, operation), topics).await;
                granted.map_err(|error| Code::Store.because(error))
            }
            Authority::Acls(grants) => Ok(topics.into_iter().filter(|topic| grants.allows(self.address, operation, topic)).collect()),
        }
    }
}

impl Topics {
    fn of(scope: &str, registry_topic: &str) -> Self {
        let (context, name) = subject::split(scope);
        // The capital letter tells a record's name from the end of a subject such as `orders-eu`.
        let is_record = |name: &str| {
            name.rsplit('.').next().is_some_and(|last| last.starts_with(char::is_uppercase))
                && name.chars().all(|it| it.is_alphanumeric() || "._ ".contains(it))
        };
        let topic = name.rsplit_once('-').filter(|(topic, record)| !topic.is_empty() && is_record(record));
        Self { own: topic_of(scope, registry_topic), of_records: topic.map(|(topic, _)| topic_of(&format!("{context}{topic}-value"), "")) }
    }

    fn to_ask(&self) -> Vec<String> {
        match &self.of_records {
            None => vec![self.own.clone()],
            Some(topic) => vec![self.own.clone(), probe(&self.own), topic.clone(), probe(topic)],
        }
    }

    /// One of the topics must be allowed, and none denied.
    fn are_allowed(&self, granted: &HashSet<String>) -> bool {
        let Some(topic) = &self.of_records else { return granted.contains(&self.own) };
        let is_denied = |topic: &&String| !granted.contains(*topic) && granted.contains(&probe(topic));
        [&self.own, topic].iter().any(|topic| granted.contains(*topic)) && ![&self.own, topic].iter().any(is_denied)
    }
}

fn probe(topic: &str) -> String {
    format!("{}{PROBE_SUFFIX}", &topic[..topic.len().min(MAX_TOPIC_BYTES - PROBE_SUFFIX.len())])
}

fn topic_of(scope: &str, registry_topic: &str) -> String {
    let (context, name) = subject::split(scope);
    if name.is_empty() {
        return registry_topic.to_owned();
    }
    let stem =
        name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).filter(|stem| !["", ".", ".."].contains(stem)).unwrap_or(name);
    let qualified = if context.is_empty() { stem.to_owned() } else { format!("{}.{stem}", subject::name_of(context)) };
    qualified.chars().map(|it| if it.is_ascii_alphanumeric() || ".-".contains(it) { it } else { '_' }).take(MAX_TOPIC_BYTES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_belongs_to_a_topic() {
        let topics =
            ["orders-value", "orders-key", "m/money.proto", ":.eu:orders-value", ":.eu:", ""].map(|scope| topic_of(scope, "_schemas"));
        assert_eq!(topics, ["orders", "orders", "m_money.proto", ".eu.orders", "_schemas", "_schemas"]);
        let subjects = ["a-b-com.acme.Paid", ":.eu:a-Paid", "a-value", "a-eu", "a-money.proto", "com.acme.Paid"];
        let topics = subjects.map(|subject| Topics::of(subject, "_schemas").of_records.unwrap_or_default());
        assert_eq!(topics, ["a-b", ".eu.a", "", "", "", ""]);
    }
}
