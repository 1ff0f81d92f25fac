//! This node's TLS and SASL configuration, for the connections that it accepts and for those that it opens.
//!
//! A listener's configuration is rebuilt when its dynamic options or one of its files have changed. A timer and new connections
//! trigger the check. Open connections keep the configuration that they started with.
//!
//! Invariants
//! - A1: startup fails if a listener's options cannot be honoured. A failed reload keeps the previous configuration.
//! - A2: after startup, files and identity providers are read only on worker threads. Key set refreshes and token requests each have
//!   their own, so that a stalled provider does not delay reloads on the `security` thread.
//!
//! Reading order: this file, `load`, `watch`, `dialer`, `pending`.

mod dialer;
mod load;
pub mod metrics;
mod pending;
mod placeholders;
mod stored;
#[cfg(test)]
mod tests;
pub mod watch;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use milena_config::broker::DELEGATION_TOKEN_SECRET_KEY;
use milena_config::topic_config::Overrides;
use milena_config::{BrokerConfig, Levels};
use milena_engine::metadata::ConfigResource;
use milena_engine::types::BrokerId;
use milena_os::Os;
use milena_os::thread::Worker;
use milena_security::delegation::TokenKey;
use milena_security::oauth::Validator;
use milena_security::sasl::Mechanism;
use milena_security::sasl::scram::{Hash, Keys};
use milena_security::{ConfigError, Secret};
use milena_support::lock;

pub use self::dialer::Dialer;
pub use self::load::{Loaded, ServerMechanism, Verifier};
use self::load::{Use, uses};
pub(crate) use self::metrics::MetricsGuard;
pub use self::pending::{LoginProgress, PendingLogins};
pub use self::stored::check_stored;
use super::image::Published;
use super::interval::Interval;

/// How often the timer, and new connections, make a listener compare its files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a connection waits for that check before it uses the previous configuration.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
const PROVIDER_RETRY_INTERVAL: Duration = Duration::from_secs(2);
const WORKER_DEPTH: usize = 16;
/// Above what the live tokens can need, so only expired ones make the cache start over.
const MAX_CACHED_TOKEN_KEYS: usize = 50_000;

/// A listener whose security options cannot be honoured.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    #[error("listener {listener}: {source}")]
    Listener { listener: String, source: ConfigError },
    #[error(transparent)]
    Tokens(ConfigError),
    #[error("the security thread: {0}")]
    Thread(String),
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Security(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    os: Os,
    /// The listeners that are not PLAINTEXT.
    listeners: BTreeMap<String, Arc<Listener>>,
    inter_broker: Option<Arc<Listener>>,
    controller: Option<Arc<Listener>>,
    token_key: Option<TokenKey>,
    token_keys: Mutex<BTreeMap<(String, &'static str), Keys>>,
    levels: Mutex<Levels>,
    worker: Worker,
    key_set_worker: Worker,
    token_worker: Worker,
    refreshes: Mutex<Vec<Weak<Refresh>>>,
}

/// A key set refresh that is queued or running.
#[derive(Debug)]
struct Refresh(Arc<Validator>);

#[derive(Debug)]
struct Listener {
    usage: Use,
    loaded: ArcSwap<Loaded>,
    checks: Interval,
    logins: PendingLogins,
    /// Limits the log of failed outbound logins.
    refusals: Interval,
    /// Why the last reload failed, for the health report and so that it is logged once.
    failure: Mutex<Option<FailedReload>>,
}

#[derive(Debug, Clone)]
struct FailedReload {
    error: ConfigError,
    prevents_rejoining: bool,
}

impl Security {
    /// As [`Security::load`], but starts without the keys of an identity provider that is down. A node that needs the provider to join its
    /// cluster waits for it instead.
    pub async fn load_at_startup(os: &Os, config: &BrokerConfig) -> Result<Self, SecurityError> {
        let levels = Levels::of_file(Arc::clone(&config.settings));
        let needs_provider = uses(config).iter().any(|usage| usage.needs_provider(&levels));
        loop {
            match Self::load_listeners(os, config, !needs_provider).await {
                Err(SecurityError::Listener { listener, source }) if source.is_transient() => {
                    tracing::warn!(listener, error = %source, "waiting_for_identity_provider");
                    os.clock.sleep(PROVIDER_RETRY_INTERVAL).await;
                }
                loaded => return loaded,
            }
        }
    }

    /// Reads key stores and JAAS files and fetches key sets. A node with only PLAINTEXT listeners does no I/O and starts no thread.
    pub async fn load(os: &Os, config: &BrokerConfig) -> Result<Self, SecurityError> {
        Self::load_listeners(os, config, false).await
    }

    async fn load_listeners(os: &Os, config: &BrokerConfig, starts_without_keys: bool) -> Result<Self, SecurityError> {
        let (uses, levels) = (uses(config), Levels::of_file(Arc::clone(&config.settings)));
        metrics::check_protocol(config, &levels)?;
        let thread = |error: &dyn ToString| SecurityError::Thread(error.to_string());
        let start =
            |name, is_needed| if is_needed { os.worker(name, WORKER_DEPTH).map_err(|error| thread(&error)) } else { Ok(Worker::Inline) };
        let (worker, has_sasl) = (start("security", !uses.is_empty())?, uses.iter().any(|usage| usage.protocol.has_sasl()));
        let (key_set_worker, token_worker) = (start("oauth-keys", has_sasl)?, start("oauth-tokens", has_sasl)?);
        let mut listeners = BTreeMap::new();
        for mut usage in uses {
            usage.starts_without_keys = starts_without_keys;
            let (os, levels, listener) = (os.clone(), levels.clone(), usage.name.clone());
            let (loaded, usage) =
                worker.run(move || (Loaded::load(&os, &usage, &levels, None), usage)).await.map_err(|lost| thread(&lost))?;
            let loaded = ArcSwap::from_pointee(loaded.map_err(|source| SecurityError::Listener { listener: listener.clone(), source })?);
            let (checks, refusals, failure) = Default::default();
            let logins = PendingLogins::default();
            listeners.insert(listener, Arc::new(Listener { usage, loaded, checks, logins, refusals, failure }));
        }
        let secret = config.settings.optional(DELEGATION_TOKEN_SECRET_KEY).map(|secret| secret.reveal().trim().to_owned());
        let name = DELEGATION_TOKEN_SECRET_KEY.row.name;
        load::refuse_placeholders(name, secret.as_deref().unwrap_or_default()).map_err(SecurityError::Tokens)?;
        Ok(Self(Arc::new(Shared {
            os: os.clone(),
            inter_broker: listeners.get(&config.inter_broker_listener).cloned(),
            controller: config.controller_protocol().and_then(|(name, _)| listeners.get(&name).cloned()),
            listeners,
            token_key: secret.filter(|secret| !secret.is_empty()).map(|secret| TokenKey::new(&secret)),
            token_keys: Mutex::default(),
            levels: Mutex::new(levels),
            worker,
            key_set_worker,
            token_worker,
            refreshes: Mutex::default(),
        })))
    }

    /// Opens connections to the inter-broker listeners of other nodes.
    pub fn to_brokers(&self) -> Dialer {
        Dialer::new(self.clone(), self.0.inter_broker.clone())
    }

    /// Opens connections to controller listeners.
    pub fn to_controllers(&self) -> Dialer {
        Dialer::new(self.clone(), self.0.controller.clone())
    }

    pub fn is_secured(&self, listener: &str) -> bool {
        self.0.listeners.contains_key(listener)
    }

    /// The configuration for a new connection of `listener`; `None` for PLAINTEXT.
    pub async fn of_listener(&self, listener: &str) -> Option<Arc<Loaded>> {
        Some(self.current(self.0.listeners.get(listener)?).await)
    }

    /// Every secured listener's configuration as last loaded.
    pub fn listeners(&self) -> impl Iterator<Item = (&str, Arc<Loaded>)> {
        self.0.listeners.iter().map(|(name, listener)| (name.as_str(), listener.loaded.load_full()))
    }

    /// The listeners on which nodes with this node's stores would refuse each other.
    pub fn peer_refusals(&self) -> Vec<SecurityError> {
        let refusal = |(name, loaded): (&str, Arc<Loaded>)| {
            Some(SecurityError::Listener { listener: name.to_owned(), source: loaded.peer_refusal()? })
        };
        self.listeners().filter_map(refusal).collect()
    }

    /// Whether a listener reads the groups of its OAuth clients.
    pub fn has_groups(&self) -> bool {
        self.listeners().any(|(_, loaded)| loaded.validator().is_some_and(|validator| validator.has_groups()))
    }

    /// The SCRAM users as which this node logs in to other nodes.
    pub fn scram_users(&self) -> Vec<String> {
        let user = |(_, loaded): (&str, Arc<Loaded>)| Some(loaded.client.as_ref().ok()?.sasl.as_ref()?.scram_user()?.to_owned());
        self.listeners().filter_map(user).collect()
    }

    /// `None` for PLAINTEXT.
    pub fn pending_logins(&self, listener: &str) -> Option<&PendingLogins> {
        Some(&self.0.listeners.get(listener)?.logins)
    }

    /// `None` if delegation tokens are disabled.
    pub fn token_key(&self) -> Option<&TokenKey> {
        self.0.token_key.as_ref()
    }

    /// The SCRAM keys of a live token. They are cached, because anyone who knows its id can make the node need them.
    pub fn token_keys(&self, id: &str, hash: Hash, derive: impl FnOnce() -> Keys) -> Keys {
        let key = (id.to_owned(), Mechanism::Scram(hash).name());
        if let Some(keys) = lock(&self.0.token_keys).get(&key) {
            return keys.clone();
        }
        let (keys, mut cache) = (derive(), lock(&self.0.token_keys));
        if cache.len() >= MAX_CACHED_TOKEN_KEYS {
            cache.clear();
        }
        cache.insert(key, keys.clone());
        keys
    }

    /// Applies the dynamic options that the metadata holds. Startup calls it before clients can connect, so that none is admitted by
    /// rules that those options replace.
    pub async fn apply_dynamic_options(&self) -> Result<(), SecurityError> {
        for (name, listener) in &self.0.listeners {
            let (os, levels, listener) = (self.0.os.clone(), lock(&self.0.levels).clone(), Arc::clone(listener));
            let apply = move || match listener.loaded.load_full().is_current(&os, &listener.usage.name, &levels) {
                true => Ok(()),
                false => Loaded::load(&os, &listener.usage, &levels, None).map(|new| listener.loaded.store(Arc::new(new))),
            };
            let applied = self.0.worker.run(apply).await.map_err(|lost| SecurityError::Thread(lost.to_string()))?;
            applied.map_err(|source| SecurityError::Listener { listener: name.clone(), source })?;
        }
        Ok(())
    }

    /// Follows the dynamic options of `node`. A change applies from the next connection.
    pub fn follow(&self, node: BrokerId, published: &Published) {
        let (shared, resource) = (Arc::clone(&self.0), ConfigResource::broker(node));
        published.subscribe(Box::new(move |image, delta| {
            if delta.configs.contains(&resource) {
                lock(&shared.levels).broker = image.configs(&resource).cloned().unwrap_or_default();
                shared.listeners.values().for_each(|listener| listener.checks.reset());
            }
        }));
    }

    /// Checks that the listeners would load with `options` as this node's dynamic options. It also makes the next connection look for
    /// changed files, because setting a store's location to its old value is Kafka's way to reload it.
    pub async fn check_dynamic_options(&self, options: Overrides) -> Result<(), SecurityError> {
        let levels = Levels { broker: Arc::new(options), ..lock(&self.0.levels).clone() };
        for (name, listener) in &self.0.listeners {
            listener.checks.reset();
            let (os, levels, listener) = (self.0.os.clone(), levels.clone(), Arc::clone(listener));
            let old = listener.loaded.load_full();
            let check = move || Loaded::load(&os, &listener.usage, &levels, Some(&old))?.check_interoperates(&old);
            let checked = self.0.worker.run(check).await.map_err(|lost| SecurityError::Thread(lost.to_string()))?;
            checked.map_err(|source| SecurityError::Listener { listener: name.clone(), source })?;
        }
        Ok(())
    }

    /// Fetches the key set of `validator` again if it is old or lacks the key of `token`.
    pub async fn refresh_keys(&self, validator: &Arc<Validator>, token: &Secret) {
        if let Some(claim) = self.claim_refresh(validator, token) {
            let os = self.0.os.clone();
            let refresh = move || {
                if let Err(error) = claim.0.refresh(os.clock.now().0, &|path| load::read(&os, path)) {
                    tracing::warn!(%error, "key_set_refresh_failed");
                }
            };
            self.run_briefly(&self.0.key_set_worker, refresh, 3 * CHECK_TIMEOUT).await;
        }
    }

    /// No other refresh of `validator` can be claimed until the result is dropped.
    fn claim_refresh(&self, validator: &Arc<Validator>, token: &Secret) -> Option<Arc<Refresh>> {
        if !validator.claim_refresh(self.0.os.clock.now().0, token) {
            return None;
        }
        let mut refreshes = lock(&self.0.refreshes);
        refreshes.retain(|refresh| refresh.strong_count() > 0);
        let is_in_flight = refreshes.iter().filter_map(Weak::upgrade).any(|other| Arc::ptr_eq(&other.0, validator));
        (!is_in_flight).then(|| Arc::new(Refresh(Arc::clone(validator)))).inspect(|claim| refreshes.push(Arc::downgrade(claim)))
    }

    async fn current(&self, listener: &Arc<Listener>) -> Arc<Loaded> {
        if listener.checks.claim(self.0.os.clock.monotonic(), CHECK_INTERVAL) {
            let (os, levels, listener) = (self.0.os.clone(), lock(&self.0.levels).clone(), Arc::clone(listener));
            self.run_briefly(&self.0.worker, move || listener.reload(&os, &levels), CHECK_TIMEOUT).await;
        }
        listener.loaded.load_full()
    }

    /// Waits for `job` for at most `limit`, after which it continues in the background.
    async fn run_briefly(&self, worker: &Worker, job: impl FnOnce() + Send + 'static, limit: Duration) {
        self.0.os.clock.timeout(limit, worker.run(job)).await;
    }
}

impl Listener {
    fn reload(&self, os: &Os, levels: &Levels) {
        let (old, listener) = (self.loaded.load_full(), &self.usage.name);
        let failure = match old.is_current(os, listener, levels) {
            true => None,
            false => match Loaded::load(os, &self.usage, levels, Some(&old)) {
                Ok(new) => {
                    // Refusing would keep a retired CA trusted for ever if this node missed a step of a CA change.
                    if let Err(error) = new.check_interoperates(&old) {
                        tracing::warn!(%listener, %error, "listener_trust_changed_abruptly");
                    }
                    self.loaded.store(Arc::new(new));
                    tracing::info!(%listener, "listener_security_reloaded");
                    None
                }
                Err(error) => Some(FailedReload { error, prevents_rejoining: !old.survives_restart(os, &self.usage, levels) }),
            },
        };
        let previous = std::mem::replace(&mut *lock(&self.failure), failure.clone()).map(|failure| failure.error);
        if let Some(error) = failure.map(|failure| failure.error).filter(|error| previous.as_ref() != Some(error)) {
            tracing::warn!(%listener, %error, "listener_security_reload_failed");
        }
    }
}
