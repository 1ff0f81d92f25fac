//! Checks the files of every secured listener on a timer, and warns before a certificate or revocation list expires.
//!
//! Nodes keep their connections to each other, so without the timer a listener would not see the steps of a CA change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_reports::health::RefusedReload;
use milena_security::tls::{Expiry, Store};
use milena_support::{CollectByInsert, Limiter};

use super::{CHECK_INTERVAL, PROVIDER_RETRY_INTERVAL, Security, load, lock};

/// After a failed reload. Each attempt decrypts the stores and may call an identity provider.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const WARNING_INTERVAL_SECONDS: u64 = 86_400;

impl Security {
    /// Runs until it is dropped. It returns at once if every listener is PLAINTEXT.
    pub async fn watch(self) {
        tokio::join!(self.watch_files(), self.fetch_missing_keys());
    }

    /// Returns if no listener has an identity provider. A provider can withdraw all its keys at any time.
    async fn fetch_missing_keys(&self) {
        while self.listeners().any(|(_, loaded)| loaded.validator().is_some()) {
            for (listener, loaded) in self.listeners() {
                let Some(validator) = loaded.validator().cloned() else { continue };
                let Some(error) = validator.missing_keys() else { continue };
                tracing::warn!(listener, %error, "waiting_for_identity_provider");
                let os = self.0.os.clone();
                let refresh = move || validator.refresh(os.clock.now().0, &|path| load::read(&os, path));
                // The validator keeps the error.
                let _ = self.0.key_set_worker.run(refresh).await;
            }
            self.0.os.clock.sleep(PROVIDER_RETRY_INTERVAL).await;
        }
    }

    /// The listeners that lack their identity provider's keys, each with the last error.
    pub fn missing_key_sets(&self) -> BTreeMap<String, String> {
        self.listeners().filter_map(|(name, loaded)| Some((name.to_owned(), loaded.validator()?.missing_keys()?))).collect_by_insert()
    }

    async fn watch_files(&self) {
        let warnings = Limiter::<WARNING_INTERVAL_SECONDS>::default();
        while !self.0.listeners.is_empty() {
            let mut pause = CHECK_INTERVAL;
            for listener in self.0.listeners.values() {
                let (shared, checked) = (Arc::clone(&self.0), Arc::clone(listener));
                let reload = move || {
                    // Read when the job runs, so that it cannot undo a change of options that was applied while it waited.
                    let levels = lock(&shared.levels).clone();
                    checked.reload(&shared.os, &levels);
                };
                if self.0.worker.run(reload).await.is_err() || lock(&listener.failure).is_some() {
                    pause = RETRY_INTERVAL;
                }
            }
            let now = self.0.os.clock.now().0 / 1000;
            for (listener, Expiry { store, name, at, warn_at, .. }) in self.expiries() {
                // The expiry itself is a new subject, so it is reported at once.
                let subject = (&listener, store.name(), at, now >= at);
                if now >= warn_at && warnings.admit_at(Duration::from_secs(now.unsigned_abs()), subject).is_some() {
                    tracing::warn!(%listener, store = store.name(), %name, seconds_left = at - now, "listener_store_expiring");
                }
            }
            self.0.os.clock.sleep(pause).await;
        }
    }

    /// The listeners whose last reload failed.
    pub fn refused_reloads(&self) -> Vec<RefusedReload> {
        let mut refused = Vec::new();
        for (name, listener) in &self.0.listeners {
            let Some(failure) = lock(&listener.failure).clone() else { continue };
            let mut reload = RefusedReload::default();
            reload.listener.clone_from(name);
            reload.reason = failure.error.to_string();
            reload.prevents_rejoining = failure.prevents_rejoining;
            refused.push(reload);
        }
        refused
    }

    /// What expires first in each store of each listener, with the listener's name.
    pub fn expiries(&self) -> Vec<(String, Expiry)> {
        let mut all: Vec<(String, Expiry)> = Vec::new();
        for (name, loaded) in self.listeners() {
            let inbound = loaded.tls.iter().flat_map(|tls| tls.expiries());
            let outbound = loaded.client.iter().filter_map(|client| client.tls.as_ref()).flat_map(|tls| tls.expiries());
            for entry in inbound.chain(outbound).map(|expiry| (name.to_owned(), expiry.clone())) {
                if !all.contains(&entry) {
                    all.push(entry);
                }
            }
        }
        all
    }

    /// The seconds until each listener's certificate or one of its chain expires, negative if one has expired.
    pub fn certificate_lifetimes(&self) -> BTreeMap<String, i64> {
        let now = self.0.os.clock.now().0 / 1000;
        let chains = self.expiries().into_iter().filter(|(_, expiry)| expiry.store == Store::Key);
        chains.map(|(listener, expiry)| (listener, expiry.at.saturating_sub(now))).collect_by_insert()
    }

    /// The seconds until the first revocation list of each listener expires, for those that are due for renewal.
    pub fn due_revocation_lists(&self) -> BTreeMap<String, i64> {
        let now = self.0.os.clock.now().0 / 1000;
        let due = self.expiries().into_iter().filter(|(_, expiry)| expiry.store == Store::RevocationLists && now >= expiry.warn_at);
        due.map(|(listener, expiry)| (listener, expiry.at.saturating_sub(now))).collect_by_insert()
    }
}
