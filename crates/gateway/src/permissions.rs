//! What a caller may do from its own address. The brokers see only the service's address, so the service asks one of them, on the
//! caller's connection. It therefore needs no permission to read ACLs.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};

use milena_admin::access::{self, ResourceKind, TOPICS_PER_REQUEST};
use milena_admin::extension::Error;
use milena_client::admin::{AclOperation, Admin};
use milena_support::lock;

const MAX_CACHED: usize = 10_000;
/// How soon a service notices that the brokers have been upgraded.
const FALLBACK_LIFETIME: Duration = Duration::from_secs(30);

/// The permissions of one login, which clients at several addresses may share. It lasts as long as that login's session.
pub struct Permissions {
    admin: Admin,
    fallback: Arc<Fallback>,
    operations: Mutex<HashMap<(ResourceKind, IpAddr, String), Vec<AclOperation>>>,
}

/// Kafka decides only for the address of the connection, which is the service's. All logins of a service share this knowledge.
pub struct Fallback {
    /// When a broker last turned out to be one of those, for each kind of resource.
    since: Mutex<HashMap<ResourceKind, Instant>>,
    report: fn(),
    reported: Once,
}

impl Fallback {
    /// `report` logs that the callers' addresses are ignored. It is called once at most.
    pub fn new(report: fn()) -> Arc<Self> {
        Arc::new(Self { since: Mutex::default(), report, reported: Once::new() })
    }
}

impl Permissions {
    /// `admin` has logged in as the caller.
    pub fn new(admin: Admin, fallback: Arc<Fallback>) -> Self {
        Self { admin, fallback, operations: Mutex::default() }
    }

    /// Those of `names` on which the caller has `operation` and Describe from `address`.
    pub async fn granted(
        &self,
        address: IpAddr,
        (kind, operation): (ResourceKind, AclOperation),
        names: BTreeSet<String>,
    ) -> Result<HashSet<String>, Error> {
        let suffices = |operations: &[AclOperation]| operations.contains(&operation) && operations.contains(&AclOperation::Describe);
        let mut granted = HashSet::new();
        let mut unknown = Vec::new();
        for name in names {
            let key = (kind, address, name);
            match lock(&self.operations).get(&key) {
                Some(operations) => granted.extend(suffices(operations).then_some(key.2)),
                None => unknown.push(key.2),
            }
        }
        for names in unknown.chunks(TOPICS_PER_REQUEST) {
            let found = self.ask(address, kind, names).await?;
            granted.extend(found.iter().filter(|(_, operations)| suffices(operations)).map(|(name, _)| name.clone()));
            let mut cached = lock(&self.operations);
            if cached.len() < MAX_CACHED {
                cached.extend(found.into_iter().map(|(name, operations)| ((kind, address, name), operations)));
            }
        }
        Ok(granted)
    }

    async fn ask(&self, address: IpAddr, kind: ResourceKind, names: &[String]) -> Result<Vec<(String, Vec<AclOperation>)>, Error> {
        let since = lock(&self.fallback.since).get(&kind).copied();
        if since.is_none_or(|since| since.elapsed() >= FALLBACK_LIFETIME) {
            match access::operations_from(&self.admin, address, kind, names).await {
                Ok(Some(operations)) => {
                    lock(&self.fallback.since).remove(&kind);
                    return Ok(names.iter().cloned().zip(operations).collect());
                }
                Err(error) if since.is_none() => return Err(error),
                // Kafka forwards the request to its controller, without which it can still serve the request below.
                Ok(None) | Err(_) => drop(lock(&self.fallback.since).insert(kind, Instant::now())),
            }
            self.fallback.reported.call_once(self.fallback.report);
        }
        match kind {
            ResourceKind::Topic => Ok(self.admin.topic_operations(names).await?.into_iter().collect()),
            // The brokers check each use of a group themselves.
            ResourceKind::Group => Ok(names.iter().map(|name| (name.clone(), vec![AclOperation::Read, AclOperation::Describe])).collect()),
        }
    }
}
