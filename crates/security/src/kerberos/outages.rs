//! Remembers for which hosts the KDC could not be reached, so that their retries leave the thread to logins that have their tickets.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use milena_support::lock;

use super::KerberosError;

/// The pause as a multiple of the failed attempt's duration. A KDC that refuses connections is thus tried again soon.
const PAUSE_FACTOR: u32 = 4;
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(120);

/// By host: the end of its pause, and the error that caused it.
#[derive(Debug, Default)]
pub(super) struct Outages(Mutex<BTreeMap<String, (Instant, KerberosError)>>);

impl Outages {
    /// Repeats the last error for `host` during its pause.
    pub(super) fn check(&self, host: &str, now: Instant) -> Result<(), KerberosError> {
        let hosts = lock(&self.0);
        hosts.get(host).filter(|(until, _)| now < *until).map_or(Ok(()), |(_, error)| Err(error.clone()))
    }

    /// Starts a pause if `error` is an outage.
    pub(super) fn record(&self, host: &str, began: Instant, now: Instant, error: &KerberosError) {
        if error.is_transient() {
            let mut hosts = lock(&self.0);
            hosts.retain(|_, (until, _)| now < *until);
            hosts.insert(host.to_owned(), (now + ((now - began) * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE), error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_pauses_only_its_host_in_proportion_to_its_cost() {
        let (outages, began) = (Outages::default(), Instant::now());
        let at = |seconds| began + Duration::from_secs(seconds);
        let outage = KerberosError { reason: "no KDC".to_owned(), is_transient: true };
        outages.record("slow", began, at(10), &outage);
        outages.record("quick", at(10), at(10), &outage);
        outages.record("unknown", began, at(10), &KerberosError::new("no such principal"));
        let paused = |seconds| ["slow", "quick", "unknown"].map(|host| outages.check(host, at(seconds)).is_err());
        assert_eq!([10, 49, 50].map(paused), [[true, true, false], [true, false, false], [false; 3]]);
    }
}
