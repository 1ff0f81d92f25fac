//! Applies the ACLs for the caller's address. The brokers apply those for the proxy's address, so a request needs both.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use milena_client::admin::AclOperation;
use milena_gateway::{Permissions, ResourceKind};
use milena_support::{CollectByInsert, Limiter};

use crate::callers::Clients;
use crate::failure::{Code, Result};

/// Where a request comes from. Without logins, there is no user whose ACLs could apply.
#[derive(Clone)]
pub(crate) struct Access {
    pub(crate) address: IpAddr,
    pub(crate) permissions: Option<Arc<Permissions>>,
}

impl Access {
    /// Those of `names` on which the caller's address has `operation`.
    pub(crate) async fn granted(&self, need: (ResourceKind, AclOperation), names: BTreeSet<String>) -> Result<HashSet<String>> {
        let Some(permissions) = &self.permissions else { return Ok(names.into_iter().collect()) };
        Box::pin(permissions.granted(self.address, need, names)).await.map_err(|error| Code::Unavailable.because(error))
    }

    pub(crate) async fn require_topic(&self, clients: &Clients, operation: AclOperation, topic: &str) -> Result<()> {
        if self.granted((ResourceKind::Topic, operation), [topic.to_owned()].into_iter().collect_by_insert()).await?.contains(topic) {
            return Ok(());
        }
        // If the brokers refuse the user from the proxy's address too, they do so themselves, and record it in the audit log.
        let at_proxy = clients.admin.topic_operations(&[topic.to_owned()]).await?;
        let is_refused_anyway = at_proxy.values().all(|operations| !operations.contains(&operation));
        if is_refused_anyway { Ok(()) } else { self.refuse(clients, operation, "topic", topic) }
    }

    pub(crate) async fn require_group(&self, clients: &Clients, group: &str) -> Result<()> {
        let granted = self.granted((ResourceKind::Group, AclOperation::Read), [group.to_owned()].into_iter().collect_by_insert()).await?;
        if granted.contains(group) { Ok(()) } else { self.refuse(clients, AclOperation::Read, "group", group) }
    }

    /// For records that the brokers have already given to the proxy.
    pub(crate) async fn require_reading(&self, clients: &Clients, topics: BTreeSet<String>) -> Result<()> {
        let granted = self.granted((ResourceKind::Topic, AclOperation::Read), topics.clone()).await?;
        topics
            .iter()
            .find(|topic| !granted.contains(*topic))
            .map_or(Ok(()), |topic| self.refuse(clients, AclOperation::Read, "topic", topic))
    }

    fn refuse(&self, clients: &Clients, operation: AclOperation, kind: &str, name: &str) -> Result<()> {
        static LINES: LazyLock<Limiter<60, 20>> = LazyLock::new(Limiter::default);
        let (address, user) = (self.address, clients.identity.as_ref().map(|identity| identity.name()));
        if let Some(counts) = LINES.admit(()) {
            tracing::info!(?user, %address, ?operation, kind, ?name, suppressed = counts.suppressed, "http_proxy_access_denied");
        }
        Err(Code::Forbidden.because(format_args!("The ACLs do not allow {operation:?} on the {kind} {name} from the address {address}")))
    }
}
