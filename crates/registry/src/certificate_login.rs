//! Logins with a client certificate. The registry cannot connect to the cluster as such a user, so it reads the ACLs and applies them.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use milena_client::ErrorCode;
use milena_client::admin::{Acl, AclFilter, AclOperation, AclResource, AclResourceType, Admin};
use milena_config::acl::decision::Requester;
use milena_config::acl::is_subnet;
use milena_gateway::Certificate;
use milena_http::server::PeerCertificate;
use tokio::sync::Mutex;

use crate::failure::{Code, Result};

/// A changed ACL takes effect after at most this time.
const ACL_LIFETIME: Duration = Duration::from_secs(5);
/// Requests that have waited for a failed attempt to read the ACLs share its failure.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

/// `None` if the cluster has no authorizer.
type TopicAcls = Option<Arc<Rules>>;

struct Rules {
    /// The ACLs on topics.
    acls: Vec<Acl>,
}

pub(crate) struct CertificateLogins {
    listener: Certificate,
    /// With the registry's own identity.
    admin: Admin,
    super_users: Vec<String>,
    /// With the time at which it expires.
    cached: Mutex<Option<(Result<TopicAcls>, Instant)>>,
}

/// What one user may do.
pub(crate) struct Grants {
    pub(crate) user: String,
    principal: String,
    /// `None` if everything is allowed.
    acls: TopicAcls,
}

impl CertificateLogins {
    pub(crate) fn new(listener: Certificate, admin: Admin, super_users: Vec<String>) -> Self {
        Self { listener, admin, super_users, cached: Mutex::default() }
    }

    pub(crate) async fn authenticate(&self, certificate: Option<&PeerCertificate>) -> Result<Grants> {
        let certificate = certificate.ok_or_else(|| Code::Unauthenticated.because("Present a client certificate"))?;
        let user = self.listener.user_of(&certificate.0).map_err(|error| {
            tracing::info!(%error, "registry_login_failed");
            Code::Unauthenticated.because(error)
        })?;
        let principal = format!("User:{user}");
        let acls = if self.super_users.contains(&principal) { None } else { self.topic_acls().await? };
        Ok(Grants { user, principal, acls })
    }

    async fn topic_acls(&self) -> Result<TopicAcls> {
        let mut cached = self.cached.lock().await;
        if let Some((acls, _)) = cached.as_ref().filter(|(_, expiry)| Instant::now() < *expiry) {
            return acls.clone();
        }
        let acls = match self.read_rules().await {
            Ok(rules) => Ok(Some(Arc::new(rules))),
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(None),
            Err(error) => Err(Code::Store.because(format_args!("The registry cannot read the cluster's ACLs: {error}"))),
        };
        let lifetime = if acls.is_ok() { ACL_LIFETIME } else { FAILURE_LIFETIME };
        *cached = Some((acls.clone(), Instant::now() + lifetime));
        acls
    }

    /// The feature level is read last, because it is written with the first subnet that is enforced.
    async fn read_rules(&self) -> milena_client::Result<Rules> {
        let mut acls = self.admin.describe_acls(&AclFilter::any()).await?;
        acls.retain(|acl| acl.resource.kind == AclResourceType::Topic);
        if acls.iter().any(|acl| is_subnet(&acl.host)) && !milena_admin::access::enforces_subnets(&self.admin).await? {
            // Kafka before 4.4 ignores them.
            acls.retain(|acl| !is_subnet(&acl.host));
        }
        Ok(Rules { acls })
    }
}

impl Grants {
    /// As for a password, every operation also needs Describe. `allow.everyone.if.no.acl.found` does not apply.
    pub(crate) fn allows(&self, address: IpAddr, operation: AclOperation, topic: &str) -> bool {
        let Some(rules) = &self.acls else { return true };
        let requester = Requester { principal: &self.principal, groups: &[], address, allows_without_acl: false };
        let topic = AclResource::literal(AclResourceType::Topic, topic);
        [AclOperation::Describe, operation].into_iter().all(|it| milena_admin::access::allows(&rules.acls, &requester, it, &topic))
    }
}
