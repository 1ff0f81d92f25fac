//! Looks up the host names of other nodes, and keeps the last addresses of each name.
//!
//! A lookup runs in a task of its own, so an answer that is too late for one request still serves the next. A name has at most one lookup
//! in flight, and a failed lookup keeps the previous addresses. `dial` opens connections with these addresses.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_os::Os;
use milena_support::Limiter;
use milena_support::lock;

use super::watch;

/// A lookup that takes this long is logged, and named in errors.
const SLOW_LOOKUP: Duration = Duration::from_millis(750);
/// Beyond this many names, those that are not in use are forgotten. The source of a cluster link can list any names.
const NAMES_MAX: usize = 4096;

/// The names that one node has looked up. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Resolver(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    os: Os,
    names: Mutex<BTreeMap<String, Arc<Name>>>,
    log: Limiter<60>,
}

pub(super) type Name = watch::Sender<Known>;

/// What is known about one name. The times are monotonic.
#[derive(Debug, Clone, Default)]
pub(super) struct Known {
    /// With port 0. The one that accepted the last connection comes first.
    pub(super) addresses: Vec<SocketAddr>,
    /// When the lookup in flight began.
    pub(super) began_at: Option<Duration>,
    /// When the last lookup ended.
    pub(super) ended_at: Duration,
    /// Why the last lookup failed.
    failure: Option<String>,
}

/// Marks the end of a lookup when it is dropped, so that a lookup whose runtime has ended does not block the next one.
struct Lookup {
    resolver: Resolver,
    host: String,
    name: Arc<Name>,
}

impl Resolver {
    pub fn new(os: Os) -> Self {
        Self(Arc::new(Shared { os, names: Mutex::default(), log: Limiter::default() }))
    }

    pub fn os(&self) -> &Os {
        &self.0.os
    }

    /// Starts a lookup if `host` is a name, so that its addresses are known before the first connection needs them.
    pub fn prefetch(&self, host: &str) {
        if is_name(host) {
            self.refresh(host);
        }
    }

    /// Waits for a lookup of `host`, however long that takes. Errors: the lookup has failed.
    pub async fn wait_for_lookup(&self, host: &str) -> io::Result<()> {
        if !is_name(host) {
            return Ok(());
        }
        let name = self.refresh(host);
        let _ = name.subscribe().wait_for(|known| known.began_at.is_none()).await;
        let failure = name.borrow().failure.clone();
        failure.map_or(Ok(()), |failure| Err(io::Error::other(format!("the DNS lookup of {host} has failed: {failure}"))))
    }

    /// Looks up `host` again, and returns why its last lookup has failed. After `patience`, that is the lookup before this one.
    pub(crate) async fn failure(&self, host: &str, patience: Duration) -> Option<String> {
        self.os().clock.timeout(patience, self.wait_for_lookup(host)).await;
        self.known(host)?.failure
    }

    /// Whether `host` is a name for which no lookup has returned an address yet.
    pub(crate) fn is_unresolved(&self, host: &str) -> bool {
        self.known(host).is_some_and(|known| known.addresses.is_empty())
    }

    /// The error for a connection to `host` that was not open after `timeout`. It names the addresses, and a slow or failed lookup.
    pub fn timed_out(&self, host: &str, timeout: Duration) -> io::Error {
        let mut message = format!("no response within {} ms", timeout.as_millis());
        if let Some(known) = self.known(host) {
            let addresses: Vec<String> = known.addresses.iter().map(|address| address.ip().to_string()).collect();
            message = known.explain(host, self.os().clock.monotonic(), &format!("{message} from {}", addresses.join(" or ")));
        }
        io::Error::new(io::ErrorKind::TimedOut, message)
    }

    /// Starts a lookup of `host`, unless one is in flight.
    pub(super) fn refresh(&self, host: &str) -> Arc<Name> {
        let name = {
            let mut names = lock(&self.0.names);
            if names.len() >= NAMES_MAX && !names.contains_key(host) {
                names.retain(|_, name| Arc::strong_count(name) > 1);
            }
            Arc::clone(names.entry(host.to_owned()).or_default())
        };
        let now = self.os().clock.monotonic();
        let begins = name.send_if_modified(|known| {
            let is_idle = known.began_at.is_none();
            known.began_at.get_or_insert(now);
            is_idle
        });
        if begins {
            tokio::spawn(Lookup { resolver: self.clone(), host: host.to_owned(), name: Arc::clone(&name) }.run());
        }
        name
    }

    fn known(&self, host: &str) -> Option<Known> {
        let name = Arc::clone(lock(&self.0.names).get(host)?);
        Some(name.borrow().clone())
    }
}

/// Whether `host` needs a lookup.
pub fn is_name(host: &str) -> bool {
    host.parse::<IpAddr>().is_err()
}

impl Known {
    /// Adds a slow or failed lookup to `failure`, which describes the attempts at the addresses. Without addresses, only the lookup matters.
    pub(super) fn explain(&self, host: &str, now: Duration, failure: &str) -> String {
        let waited = self.began_at.map(|began_at| now.saturating_sub(began_at));
        let slow = |waited: Duration| format!("the DNS lookup of {host} has not finished after {} ms", waited.as_millis());
        let problem = match (waited, &self.failure) {
            (Some(waited), _) if waited >= SLOW_LOOKUP => slow(waited),
            (_, Some(error)) => format!("the DNS lookup of {host} has failed: {error}"),
            (waited, None) if self.addresses.is_empty() => slow(waited.unwrap_or_default()),
            (_, None) => return failure.to_owned(),
        };
        if self.addresses.is_empty() { problem } else { format!("{failure}; the address may be outdated, because {problem}") }
    }

    pub(super) fn prefer(&mut self, address: SocketAddr) {
        self.addresses.sort_by_key(|other| *other != address);
    }
}

impl Lookup {
    async fn run(self) {
        let Shared { os, log, .. } = &*self.resolver.0;
        let host = self.host.as_str();
        let mut lookup = pin!(os.net.resolve(host, 0));
        let mut found = os.clock.timeout(SLOW_LOOKUP, &mut lookup).await;
        if found.is_none() {
            if log.admit_at(os.clock.monotonic(), "slow").is_some() {
                tracing::warn!(host, "name_lookup_slow");
            }
            found = Some(lookup.await);
        }
        let found = found.expect("the lookup has ended");
        let found = found.and_then(|found| if found.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(found) });
        // The name of a node that restarts is often absent for a moment, so this is no warning.
        if let Err(error) = &found
            && log.admit_at(os.clock.monotonic(), ("failed", host)).is_some()
        {
            tracing::info!(host, %error, "name_lookup_failed");
        }
        self.name.send_if_modified(|known| {
            known.failure = found.as_ref().err().map(ToString::to_string);
            if let Ok(addresses) = found {
                let previous = std::mem::replace(&mut known.addresses, addresses);
                previous.first().inspect(|preferred| known.prefer(**preferred));
            }
            false
        });
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        let now = self.resolver.os().clock.monotonic();
        self.name.send_if_modified(|known| {
            known.began_at = None;
            known.ended_at = now;
            true
        });
    }
}
