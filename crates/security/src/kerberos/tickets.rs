//! Keeps a client's ticket-granting ticket (TGT) current.
//!
//! A keytab yields a new TGT at any time, so the login that finds the old one due replaces it. A TGT in a cache can be renewed only while
//! it is valid, so a thread does that on schedule. Times are from the wall clock, by which tickets expire.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, SystemTime};

use super::KerberosError;
use super::library::{Credential, Library, MemoryCache, NameKind, Status, Usage};
use super::settings::{Location, Settings};
use crate::{ConfigError, Options};

/// The least time between two requests for a TGT, whatever the options say.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// How often the renewal thread looks at a cache that has no valid ticket.
const EMPTY_CACHE_PAUSE: Duration = Duration::from_secs(60);

/// The renewal options.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Schedule {
    factor: f64,
    jitter: f64,
    min_interval: Duration,
}

impl Schedule {
    pub(super) fn load(options: &Options) -> Result<Self, ConfigError> {
        let share = |name: &str, default: f64| match options.get(name) {
            Some(text) => (text.parse().ok().filter(|share| (0.0..=1.0).contains(share)))
                .ok_or_else(|| ConfigError::new(name, format_args!("`{text}` is not a number from 0 to 1"))),
            None => Ok(default),
        };
        Ok(Self {
            factor: share("sasl.kerberos.ticket.renew.window.factor", 0.8)?,
            jitter: share("sasl.kerberos.ticket.renew.jitter", 0.05)?,
            min_interval: options.millis("sasl.kerberos.min.time.before.relogin", 60_000)?,
        })
    }

    /// How long to use a ticket with `lifetime` left. `chance` is from 0 to 1. No option can delay renewal beyond nine tenths of that.
    fn delay(self, lifetime: Duration, chance: f64) -> Duration {
        lifetime.mul_f64(self.factor + self.jitter * chance).max(self.min_interval).min(lifetime.mul_f64(0.9))
    }
}

#[derive(Debug)]
pub(super) struct Tickets {
    library: &'static Library,
    settings: Settings,
    schedule: Schedule,
    from_cache: Option<Credential>,
    /// Dropping it ends the renewal thread.
    renewer: Option<mpsc::Sender<()>>,
    from_keytab: Option<Ticket>,
    /// The last request for a TGT, if it failed.
    failure: Option<(SystemTime, KerberosError)>,
}

#[derive(Debug)]
struct Ticket {
    credential: Credential,
    /// Holds the TGT and the service tickets obtained with it.
    _cache: MemoryCache,
    obtained: SystemTime,
    renew_after: Duration,
    lifetime: Duration,
}

impl Tickets {
    pub(super) fn new(library: &'static Library, settings: Settings, schedule: Schedule) -> Self {
        Self { library, settings, schedule, from_cache: None, renewer: None, from_keytab: None, failure: None }
    }

    /// A valid TGT: the cache's, else the keytab's. Blocks.
    pub(super) fn current(&mut self, chance: f64) -> Result<&Credential, KerberosError> {
        if let Some(cache) = &self.settings.ticket_cache {
            match read_cache(self.library, self.settings.principal.as_deref(), cache) {
                Ok((credential, _)) => {
                    if self.renewer.is_none() {
                        self.renewer = Some(self.start_renewer(cache.clone(), chance)?);
                    }
                    return Ok(self.from_cache.insert(credential));
                }
                Err(status) if self.settings.keytab.is_none() => {
                    return Err(KerberosError::of("the Kerberos ticket cache has no valid ticket; run kinit", &status));
                }
                Err(_) => {}
            }
        }
        let is_usable = |ticket: &Ticket| age(ticket.obtained) + MIN_PAUSE < ticket.lifetime;
        let is_due = self.from_keytab.as_ref().is_none_or(|ticket| age(ticket.obtained) >= ticket.renew_after || !is_usable(ticket));
        let pause = if self.from_keytab.as_ref().is_some_and(is_usable) { self.schedule.min_interval.max(MIN_PAUSE) } else { MIN_PAUSE };
        if is_due && self.failure.as_ref().is_none_or(|(at, _)| age(*at) >= pause) {
            match self.log_in(chance) {
                Ok(ticket) => (self.from_keytab, self.failure) = (Some(ticket), None),
                Err(error) => {
                    if self.from_keytab.as_ref().is_some_and(is_usable) {
                        tracing::warn!(%error, "kerberos_renewal_failed");
                    }
                    self.failure = Some((SystemTime::now(), error));
                }
            }
        }
        match (&self.from_keytab, &self.failure) {
            (Some(ticket), failure) if failure.is_none() || is_usable(ticket) => Ok(&ticket.credential),
            (_, failure) => Err(failure.clone().map_or_else(|| KerberosError::new("no Kerberos ticket"), |(_, error)| error)),
        }
    }

    /// Replaces the keytab's tickets as soon as `sasl.kerberos.min.time.before.relogin` allows.
    pub(super) fn renew_early(&mut self) {
        if let Some(ticket) = &mut self.from_keytab {
            ticket.renew_after = ticket.renew_after.min(self.schedule.min_interval.max(MIN_PAUSE));
        }
    }

    /// Each TGT gets a new cache, so that a failure leaves the old tickets usable.
    fn log_in(&self, chance: f64) -> Result<Ticket, KerberosError> {
        let (principal, cache) = (self.settings.principal.as_deref().unwrap_or_default(), self.library.memory_cache());
        // The library has another default for client keytabs than Java, which uses the host's keytab.
        let default = || std::env::var("KRB5_KTNAME").unwrap_or_else(|_| "FILE:/etc/krb5.keytab".to_owned());
        let (keytab, obtained) = (self.settings.keytab.clone().flatten().unwrap_or_else(default), SystemTime::now());
        let store = [(c"client_keytab", keytab.as_str()), (c"ccache", cache.name())];
        let name = self.library.name(principal, NameKind::Principal);
        let acquired = name.and_then(|name| self.library.acquire(Some(&name), Usage::Initiate, &store));
        let (credential, lifetime) =
            acquired.map_err(|status| KerberosError::of(format_args!("cannot log in to the Kerberos KDC as {principal}"), &status))?;
        tracing::debug!(principal, lifetime_seconds = lifetime.as_secs(), "kerberos_ticket_obtained");
        Ok(Ticket { credential, _cache: cache, obtained, renew_after: self.schedule.delay(lifetime, chance), lifetime })
    }

    fn start_renewer(&self, cache: Location, chance: f64) -> Result<mpsc::Sender<()>, KerberosError> {
        let (library, schedule, (sender, stop)) = (self.library, self.schedule, mpsc::channel());
        let renew = move || loop {
            let remaining = || read_cache(library, None, &cache).ok().map(|(_, lifetime)| lifetime);
            let before = remaining();
            let delay = before.map_or(EMPTY_CACHE_PAUSE, |lifetime| schedule.delay(lifetime, chance).max(MIN_PAUSE));
            if stop.recv_timeout(delay) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            // Another client or `kinit` may have renewed it meanwhile.
            let is_same = before.zip(remaining()).is_some_and(|(before, now)| now + delay <= before + MIN_PAUSE);
            if is_same && let Err(error) = library.profile().and_then(|profile| profile.renew(cache.as_deref())) {
                tracing::warn!(%error, "kerberos_renewal_failed");
            }
        };
        let thread = std::thread::Builder::new().name("kerberos-renew".to_owned()).spawn(renew);
        thread.map(|_| sender).map_err(|error| KerberosError::new(format_args!("cannot start the Kerberos renewal thread: {error}")))
    }
}

fn read_cache(library: &'static Library, principal: Option<&str>, cache: &Location) -> Result<(Credential, Duration), Status> {
    let name = principal.map(|principal| library.name(principal, NameKind::Principal)).transpose()?;
    let store: Vec<_> = cache.iter().map(|cache| (c"ccache", cache.as_str())).collect();
    match library.acquire(name.as_ref(), Usage::Initiate, &store)? {
        // The library reports the lifetime of an expired ticket as zero or, in some versions, as a wrapped negative number.
        (_, lifetime) if lifetime.is_zero() || lifetime.as_secs() > i32::MAX.unsigned_abs().into() => Err(Status::other("Ticket expired")),
        valid => Ok(valid),
    }
}

/// After the clock has been set back, everything counts as old.
fn age(time: SystemTime) -> Duration {
    time.elapsed().unwrap_or(Duration::from_secs(u32::MAX.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_set_the_delay_but_never_beyond_the_expiry() {
        let load = |name: &str, value: &str| Schedule::load(&[(format!("sasl.kerberos.{name}"), value)].into_iter().collect());
        let delay = |name, value, lifetime, chance| load(name, value).unwrap().delay(Duration::from_secs(lifetime), chance).as_secs();
        assert_eq!(delay("ticket.renew.window.factor", "0.5", 1000, 0.0), 500);
        assert_eq!(delay("ticket.renew.jitter", "0.125", 1000, 0.5), 862);
        assert_eq!(delay("ticket.renew.window.factor", "0", 1000, 0.0), 60);
        assert_eq!(delay("ticket.renew.window.factor", "1", 1000, 1.0), 900);
        assert_eq!(delay("min.time.before.relogin", "99999999", 1000, 0.0), 900);
        assert!(["-1", "2", "NaN", "x"].iter().all(|value| load("ticket.renew.jitter", value).is_err()));
    }
}
