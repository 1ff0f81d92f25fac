//! Logins with a password or a token. The registry asks a broker, on the user's own connection, what the user may do from the client's
//! address. The registry therefore needs no permission to read ACLs.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};

use milena_admin::access::{self, TOPICS_PER_REQUEST};
use milena_client::admin::{AclOperation, Admin};
use milena_gateway::Caller;

use crate::failure::{Code, Result};
use crate::lock;

const MAX_CACHED_TOPICS: usize = 10_000;
/// How soon the registry notices that the brokers have been upgraded.
const FALLBACK_LIFETIME: Duration = Duration::from_secs(30);

/// One user's credentials, which clients at several addresses may share.
pub(crate) struct ClusterLogin {
    pub(crate) user: String,
    admin: Admin,
    fallback: Arc<Fallback>,
    operations: Mutex<HashMap<(IpAddr, String), Vec<AclOperation>>>,
}

/// Kafka decides only for the address of the connection, which is the registry's.
pub(crate) struct Fallback {
    /// When a broker last turned out to be one of those. `None` after a broker has decided for an address.
    since: Mutex<Option<Instant>>,
    logged: Once,
}

impl Default for Fallback {
    fn default() -> Self {
        Self { since: Mutex::default(), logged: Once::new() }
    }
}

impl ClusterLogin {
    pub(crate) fn new(caller: Caller, fallback: Arc<Fallback>) -> Self {
        Self { user: caller.identity.name().to_owned(), admin: caller.admin, fallback, operations: Mutex::default() }
    }

    /// Those of `topics` on which the user has `operation` and Describe from `address`.
    pub(crate) async fn granted(&self, address: IpAddr, operation: AclOperation, topics: BTreeSet<String>) -> Result<HashSet<String>> {
        let suffices = |operations: &[AclOperation]| operations.contains(&operation) && operations.contains(&AclOperation::Describe);
        let mut granted = HashSet::new();
        let mut unknown = Vec::new();
        for topic in topics {
            let key = (address, topic);
            match lock(&self.operations).get(&key) {
                Some(operations) => granted.extend(suffices(operations).then_some(key.1)),
                None => unknown.push(key.1),
            }
        }
        for names in unknown.chunks(TOPICS_PER_REQUEST) {
            let found = self.ask(address, names).await?;
            granted.extend(found.iter().filter(|(_, operations)| suffices(operations)).map(|(topic, _)| topic.clone()));
            let mut cached = lock(&self.operations);
            if cached.len() < MAX_CACHED_TOPICS {
                cached.extend(found.into_iter().map(|(topic, operations)| ((address, topic), operations)));
            }
        }
        Ok(granted)
    }

    async fn ask(&self, address: IpAddr, topics: &[String]) -> Result<Vec<(String, Vec<AclOperation>)>> {
        let since = *lock(&self.fallback.since);
        if since.is_none_or(|since| since.elapsed() >= FALLBACK_LIFETIME) {
            match access::topic_operations(&self.admin, address, topics).await {
                Ok(Some(operations)) => {
                    *lock(&self.fallback.since) = None;
                    return Ok(topics.iter().cloned().zip(operations).collect());
                }
                Err(error) if since.is_none() => return Err(Code::Store.because(error)),
                // Kafka forwards the request to its controller, without which it can still serve the request below.
                Ok(None) | Err(_) => *lock(&self.fallback.since) = Some(Instant::now()),
            }
            self.fallback.logged.call_once(|| tracing::warn!("registry_client_address_ignored"));
        }
        Ok(self.admin.topic_operations(topics).await?.into_iter().collect())
    }
}
