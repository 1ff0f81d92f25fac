//! The client side of a Kerberos login.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use milena_support::lock;

use super::blocking::Threads;
use super::library::{Context, Credential, Library, Name, NameKind, Status};
use super::outages::Outages;
use super::settings::{self, JAAS, Settings};
use super::tickets::{Schedule, Tickets};
use super::{KerberosError, LAYER_MESSAGE, NO_SECURITY_LAYER};
use crate::sasl::Nonce;
use crate::{ConfigError, Options, ReadFile};

/// What a client logs in with: a keytab or a ticket cache, and the tickets obtained so far. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Initiator(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    library: &'static Library,
    service: String,
    /// What it was built from.
    source: (Settings, Schedule),
    outages: Outages,
    /// Locked only by the one thread of `threads`.
    tickets: Mutex<Tickets>,
    threads: Threads,
    /// Set when a server has refused a ticket, whose key may have been replaced.
    was_refused: AtomicBool,
}

/// The client side of one login.
pub struct ClientExchange {
    initiator: Arc<Shared>,
    /// The context and the server's name. The mutex is never locked; it makes the exchange `Sync`, which the handles are not.
    handles: Mutex<(Context, Name)>,
    first: Vec<u8>,
    awaits: Awaits,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Awaits {
    Proof,
    Layers,
    Success,
}

impl Initiator {
    pub(crate) fn load(options: &Options, sections: &[&str], read: ReadFile<'_>) -> Result<Self, ConfigError> {
        options.require_built_in("sasl.client.callback.handler.class", &[])?;
        let unset = |reason: &dyn std::fmt::Display| {
            ConfigError::new("sasl.mechanism", format_args!("GSSAPI (Kerberos) is the default; set another mechanism, or {reason}"))
        };
        let settings = match Settings::of_jaas(options, sections, read) {
            Ok(Some(settings)) => settings,
            Ok(None) => Settings::of_properties(options)?.ok_or_else(|| unset(&format_args!("a Krb5LoginModule entry in {JAAS}")))?,
            Err(error) if options.get("sasl.mechanism").is_none() => return Err(unset(&format_args!("correct {error}"))),
            Err(error) => return Err(error),
        };
        if !settings.is_initiator || settings.principal.as_deref() == Some("*") {
            return Err(ConfigError::new(JAAS, "logging in needs a principal other than `*`, and does not work with isInitiator=false"));
        }
        let (schedule, library) = (Schedule::load(options)?, settings::library(options, read)?);
        if settings.ticket_cache.is_none() {
            let option = if options.get("sasl.kerberos.keytab").is_some() { "sasl.kerberos.keytab" } else { JAAS };
            settings.keys(library).map_err(|reason| ConfigError::new(option, reason))?;
        }
        let (service, source) = (settings.service_name().to_owned(), (settings.clone(), schedule));
        let tickets = Mutex::new(Tickets::new(library, settings, schedule));
        let (outages, was_refused) = Default::default();
        Ok(Self(Arc::new(Shared { library, service, source, outages, tickets, threads: Threads::new(1), was_refused })))
    }

    pub(crate) fn has_settings_of(&self, other: &Self) -> bool {
        self.0.source == other.0.source
    }

    /// Begins a login to the broker `host`, after obtaining from the KDC the tickets that it lacks. `nonce` varies the renewal time.
    pub async fn start(&self, host: &str, nonce: &Nonce) -> Result<ClientExchange, KerberosError> {
        let (shared, host) = (Arc::clone(&self.0), host.trim_end_matches('.').to_ascii_lowercase());
        let chance = f64::from(nonce[0]) / 256.0;
        shared.outages.check(&host, Instant::now())?;
        let start = move || {
            // A login to the same host may have failed while this one waited for the thread.
            shared.outages.check(&host, Instant::now())?;
            let mut tickets = lock(&shared.tickets);
            if shared.was_refused.swap(false, Ordering::Relaxed) {
                tickets.renew_early();
            }
            let (credential, began) = (tickets.current(chance)?, Instant::now());
            let started = shared.initiate(credential, &host);
            let failed = |status: Status| {
                // The KDC may have refused the TGT. An outage says nothing about it.
                if !status.is_outage() {
                    tickets.renew_early();
                }
                let error = KerberosError::of(format_args!("cannot obtain a Kerberos ticket for {}/{host}", shared.service), &status);
                shared.outages.record(&host, began, Instant::now(), &error);
                error
            };
            let (server, (context, first)) = started.map_err(failed)?;
            Ok(ClientExchange { initiator: Arc::clone(&shared), handles: Mutex::new((context, server)), first, awaits: Awaits::Proof })
        };
        self.0.threads.run(start).await
    }
}

impl Shared {
    /// Like Java, it uses the host name as given. Only if the KDC does not know that principal is the name canonicalized through DNS,
    /// because the library's default reverse lookup yields names that no working Java setup has registered.
    fn initiate(&self, credential: &Credential, host: &str) -> Result<(Name, (Context, Vec<u8>)), Status> {
        let attempt = |name: String, kind| {
            let server = self.library.name(&name, kind)?;
            credential.initiate(&server).map(|started| (server, started))
        };
        let profile = self.library.profile()?;
        let (realm, in_realm) =
            (profile.realm_of(host)?, |realm: &str| attempt(format!("{}/{host}@{realm}", self.service), NameKind::Principal));
        let outcome = in_realm(&realm).or_else(|status| match profile.default_realm() {
            // Without `[domain_realm]` the library asks the client's realm and then guesses, while Java uses the default realm.
            Some(default) if realm.is_empty() && !status.is_outage() => in_realm(&default).map_err(|_| status),
            _ => Err(status),
        });
        match outcome {
            Err(status) if status.is_unknown_server() => attempt(format!("{}@{host}", self.service), NameKind::Service),
            outcome => outcome,
        }
    }
}

impl ClientExchange {
    /// The ticket and its authenticator.
    pub fn first_message(&self) -> &[u8] {
        &self.first
    }

    /// Reports that the server has answered with an error. If that refuses the ticket, a later login obtains a new one from the keytab.
    pub fn on_refusal(&self) {
        if self.awaits == Awaits::Proof {
            self.initiator.was_refused.store(true, Ordering::Relaxed);
        }
    }

    /// Takes the server's message and returns the client's next one; `None` when the login has succeeded. It does not block.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, KerberosError> {
        let failed = |status| KerberosError::of("the server could not prove its Kerberos identity", &status);
        let (context, server) = self.handles.get_mut().unwrap_or_else(PoisonError::into_inner);
        match self.awaits {
            Awaits::Proof => {
                context.complete(server, message).map_err(failed)?;
                self.awaits = Awaits::Layers;
                Ok(Some(Vec::new()))
            }
            Awaits::Layers => {
                if !matches!(context.verify(message).map_err(failed)?.as_slice(), [layers, _, _, _] if layers & NO_SECURITY_LAYER != 0) {
                    return Err(KerberosError::new("the server requires a SASL security layer, which is not supported"));
                }
                self.awaits = Awaits::Success;
                context.wrap(&LAYER_MESSAGE).map(Some).map_err(failed)
            }
            Awaits::Success if message.is_empty() => Ok(None),
            Awaits::Success => Err(KerberosError::new("unexpected message after the Kerberos login")),
        }
    }
}

impl std::fmt::Debug for ClientExchange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientExchange").field("awaits", &self.awaits).finish_non_exhaustive()
    }
}
