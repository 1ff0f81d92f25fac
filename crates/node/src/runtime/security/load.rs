//! Builds one listener's TLS and SASL configuration from its options and files.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use milena_config::listener::SecurityProtocol;
use milena_config::{BrokerConfig, Levels, providers};
use milena_os::Os;
use milena_security::kerberos::{self, Acceptor};
use milena_security::oauth::Validator;
use milena_security::sasl::{Mechanism, plain, scram};
use milena_security::tls::{ClientTls, ServerTls};
use milena_security::{ClientSecurity, ConfigError, MAX_FILE_BYTES, Options, ReadFile, jaas};
use milena_support::CollectByInsert;

use super::placeholders::with_resolved;

use super::metrics;

const CRL_OPTION: &str = "milena.ssl.crl.location";
const JAAS: &str = "sasl.jaas.config";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
/// The beginnings of the options that decide who can log in, and under which name.
const ACCESS_OPTIONS: [&str; 7] = [
    MECHANISMS,
    "sasl.kerberos.principal.",
    "sasl.oauthbearer.expected.",
    "sasl.oauthbearer.jwks.endpoint.url",
    "ssl.client.auth",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
];
const VALIDATOR_HANDLERS: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
];
const PRINCIPAL_BUILDER: &str = "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";

/// What this node does with a listener name.
#[derive(Debug)]
pub(super) struct Use {
    pub(super) name: String,
    pub(super) protocol: SecurityProtocol,
    accepts: bool,
    /// If this node connects to that listener of other nodes, the option that names its SASL mechanism.
    mechanism_option: Option<&'static str>,
    /// A standalone node connects to no other, so it may lack the credentials for that.
    is_standalone: bool,
    /// The node starts without the identity provider's keys if it cannot fetch them.
    pub(super) starts_without_keys: bool,
}

impl Use {
    /// Whether this node logs in to other nodes with a token from the identity provider.
    pub(super) fn needs_provider(&self, levels: &Levels) -> bool {
        let mechanism = self.mechanism_option.and_then(|option| levels.security_options(&self.name, None).remove(option));
        self.protocol.has_sasl() && !self.is_standalone && mechanism.is_some_and(|name| name.trim() == Mechanism::OAuthBearer.name())
    }
}

/// The listeners that are not PLAINTEXT. A broker that is no controller uses a controller listener that it does not have.
pub(super) fn uses(config: &BrokerConfig) -> Vec<Use> {
    let controller = config.controller_protocol();
    let own = config.listeners.iter().map(|listener| (listener.name.clone(), listener.protocol));
    let protocols: BTreeMap<String, SecurityProtocol> = own.chain(controller.clone()).collect_by_insert();
    let to_use = |(name, protocol): (String, SecurityProtocol)| {
        let mechanism_option = match &controller {
            Some((controller, _)) if *controller == name => Some("sasl.mechanism.controller.protocol"),
            _ => (name == config.inter_broker_listener).then_some("sasl.mechanism.inter.broker.protocol"),
        };
        let accepts = config.listeners.iter().any(|listener| listener.name == name);
        Use { name, protocol, accepts, mechanism_option, is_standalone: config.is_standalone(), starts_without_keys: false }
    };
    let for_metrics = |protocol| Use { accepts: true, ..to_use((metrics::NAME.to_owned(), protocol)) };
    let all = protocols.into_iter().map(to_use).chain(metrics::protocol(config).map(for_metrics));
    all.filter(|usage| usage.protocol != SecurityProtocol::Plaintext).collect()
}

fn parse_mechanism(option: &str, name: &str) -> Result<Mechanism, ConfigError> {
    name.parse().map_err(|error| ConfigError::new(option, error))
}

/// One listener's configuration.
#[derive(Debug)]
pub struct Loaded {
    pub tls: Option<ServerTls>,
    /// Empty for a listener without SASL.
    pub mechanisms: Vec<ServerMechanism>,
    /// `sasl.server.max.receive.size`.
    pub max_login_bytes: usize,
    pub(super) client: Result<ClientSecurity, ConfigError>,
    /// On a listener that nodes use among themselves: both sides of their TLS, without the host name and revocation checks.
    probe: Option<(ClientTls, ServerTls)>,
    /// What it was built from. The options include those with a mechanism prefix.
    options: Options,
    files: BTreeMap<PathBuf, u64>,
    /// The section of the JAAS file that applies to the listener, if it has entries.
    jaas_section: Option<String>,
    /// A fingerprint of the JAAS credentials with which this node logs in to other nodes.
    login: Option<u64>,
}

#[derive(Debug)]
pub struct ServerMechanism {
    /// Its SASL name.
    pub mechanism: &'static str,
    pub verifier: Verifier,
    /// `connections.max.reauth.ms`.
    pub max_session: Option<Duration>,
}

#[derive(Debug)]
pub enum Verifier {
    Plain(plain::Users),
    /// The credentials are in the metadata.
    Scram(scram::Hash),
    OAuthBearer(Arc<Validator>),
    Kerberos(Acceptor),
}

impl Loaded {
    /// Blocks. `previous` is the configuration that it would replace.
    pub(super) fn load(os: &Os, usage: &Use, levels: &Levels, previous: Option<&Self>) -> Result<Self, ConfigError> {
        with_resolved(os, &usage.name, levels, |levels| {
            if usage.accepts {
                levels.check_client_trust(&usage.name, usage.protocol).map_err(|fault| ConfigError::new("ssl.client.auth", fault))?;
            }
            Self::load_resolved(os, usage, levels, previous, previous)
        })
    }

    /// `None` unless the listener offers OAUTHBEARER.
    pub(super) fn validator(&self) -> Option<&Arc<Validator>> {
        self.mechanisms.iter().find_map(|offer| match &offer.verifier {
            Verifier::OAuthBearer(validator) => Some(validator),
            Verifier::Plain(_) | Verifier::Scram(_) | Verifier::Kerberos(_) => None,
        })
    }

    /// Whether a node that restarts with the current files would start, and keep the trust of its peers and clients. Blocks.
    ///
    /// The node does not know which host names its peers and clients check, or which principals their ACLs name, so it must keep all
    /// names in its certificate, and its login.
    pub(super) fn survives_restart(&self, os: &Os, usage: &Use, levels: &Levels) -> bool {
        let restarted = with_resolved(os, &usage.name, levels, |levels| Self::load_resolved(os, usage, levels, Some(self), None));
        restarted.is_ok_and(|new| {
            let keeps_names =
                new.tls.as_ref().zip(self.tls.as_ref()).is_none_or(|(tls, old)| tls.check_replaces(old, &new.options).is_ok());
            let is_trusted = (!self.reaches(self) || new.reaches(&new)) && new.check_interoperates(self).is_ok();
            keeps_names && is_trusted && new.login == self.login
        })
    }

    /// Why two nodes with this configuration could not connect to each other. `None` also if nodes do not use the listener.
    pub(super) fn peer_refusal(&self) -> Option<ConfigError> {
        let (client, server) = self.probe.as_ref()?;
        let error = server.handshake_with(client).err()?;
        let store = self.options.get("ssl.keystore.location").unwrap_or("this key store");
        Some(ConfigError::new(
            "ssl.keystore.location",
            format_args!("nodes with {store} and this trust store would not trust each other: {error}"),
        ))
    }

    /// It reuses parts of `previous`. It must be a valid replacement for `replaced`, which startup does not require.
    fn load_resolved(os: &Os, usage: &Use, levels: &Levels, previous: Option<&Self>, replaced: Option<&Self>) -> Result<Self, ConfigError> {
        let files = RefCell::new(BTreeMap::new());
        let read_and_note =
            |path: &Path| read(os, path).inspect(|bytes| _ = files.borrow_mut().insert(path.to_owned(), fingerprint(bytes)));
        let loader = Loader { os, usage, levels, read: &read_and_note, previous, replaced };
        loader.refuse_ambiguous_prefixes()?;
        let options = loader.options(None)?;
        options.require_built_in("principal.builder.class", &[PRINCIPAL_BUILDER])?;
        let tls = (usage.accepts && usage.protocol.has_tls()).then(|| loader.tls(options.clone())).transpose()?;
        let mechanisms = if usage.accepts && usage.protocol.has_sasl() { loader.mechanisms(&options)? } else { Vec::new() };
        // A standalone node never logs in. It may lack credentials, but may not name a mechanism that cannot work.
        if let Some(option) = usage.mechanism_option.filter(|option| usage.protocol.has_sasl() && options.get(option).is_some()) {
            loader.client_mechanism(option, &options, &mechanisms)?;
        }
        let client = match loader.client(&options, &mechanisms) {
            Err(error) if usage.mechanism_option.is_some() && !usage.is_standalone => return Err(error),
            client => client,
        };
        let max_login_bytes = usize::try_from(options.number("sasl.server.max.receive.size", 512 << 10)?).unwrap_or(usize::MAX);
        let is_peer = usage.mechanism_option.is_some() && !usage.is_standalone;
        let probe = tls.as_ref().filter(|_| is_peer).map(|tls| loader.probe(options.clone(), tls)).transpose()?;
        let jaas_section = if usage.protocol.has_sasl() { loader.section_in_use(&options)? } else { None };
        let login = if is_peer && usage.protocol.has_sasl() { loader.login(&options) } else { None };
        let loaded = Self { tls, mechanisms, max_login_bytes, client, probe, options, files: files.take(), jaas_section, login };
        // An old certificate that fails by itself, for example because it has expired, proves nothing.
        let refusal = replaced.filter(|old| old.reaches(old)).and_then(|_| loaded.peer_refusal());
        refusal.map_or(Ok(loaded), Err)
    }

    /// Checks that nodes with this configuration and nodes that still have `old` can connect to each other.
    pub(super) fn check_interoperates(&self, old: &Self) -> Result<(), ConfigError> {
        let reason = "nodes with the old and the new stores would not trust each other; first add a new CA to every trust store";
        let is_broken = old.reaches(old) && !(old.reaches(self) && self.reaches(old));
        if is_broken { Err(ConfigError::new("ssl.keystore.location", reason)) } else { Ok(()) }
    }

    /// Whether a node with this configuration can complete a TLS handshake with one that has `server`.
    fn reaches(&self, server: &Self) -> bool {
        self.probe.as_ref().zip(server.probe.as_ref()).is_some_and(|((client, _), (_, server))| server.accepts(client))
    }

    /// Whether the options and files are those that it was built from. Blocks.
    pub(super) fn is_current(&self, os: &Os, listener: &str, levels: &Levels) -> bool {
        with_resolved(os, listener, levels, |levels| Ok(self.options == levels.security_options(listener, None).into_iter().collect()))
            == Ok(true)
            && self.files.iter().all(|(path, known)| read(os, path).is_ok_and(|bytes| fingerprint(&bytes) == *known))
    }
}

struct Loader<'a> {
    os: &'a Os,
    usage: &'a Use,
    levels: &'a Levels,
    read: ReadFile<'a>,
    previous: Option<&'a Loaded>,
    replaced: Option<&'a Loaded>,
}

impl Loader<'_> {
    fn options(&self, mechanism: Option<&str>) -> Result<Options, ConfigError> {
        let options = self.levels.security_options(&self.usage.name, mechanism);
        options.iter().try_for_each(|(name, value)| refuse_placeholders(name, value))?;
        let mut options: Options = options.into_iter().collect();
        if let Some(mechanism) = mechanism
            && self.is_jaas_option_ignored(&options, mechanism)?
        {
            options.set(JAAS, "");
        }
        Ok(options)
    }

    /// Kafka reads `sasl.jaas.config` only with the prefix of the listener and the mechanism, so a stale one can sit beside a JAAS file.
    fn is_jaas_option_ignored(&self, options: &Options, mechanism: &str) -> Result<bool, ConfigError> {
        let has_prefix = self.levels.is_set_as_for_kafka(&format!("{}.{mechanism}", self.usage.name), JAAS);
        if has_prefix || self.usage.name == metrics::NAME || options.get(JAAS).is_none() {
            return Ok(false);
        }
        let is_ignored = jaas::file_has_section(options, &[&self.jaas_section(), "KafkaServer"], self.read)?;
        if is_ignored && self.previous.is_none() {
            let reason = "the JAAS file takes precedence, unless the option has the lower-case prefix listener.name.NAME.MECHANISM.";
            tracing::warn!(listener = %self.usage.name, option = JAAS, reason, "option_without_effect");
        }
        Ok(is_ignored)
    }

    /// Kafka ignores a listener's option whose prefix is not in lower case, and applies the general value instead.
    fn refuse_ambiguous_prefixes(&self) -> Result<(), ConfigError> {
        let (listener, general) = (&self.usage.name, self.levels.security_options("", None));
        for (option, value) in self.levels.prefixed_options(listener) {
            let decides_access = ACCESS_OPTIONS.iter().any(|start| option.starts_with(start));
            let differs = general.get(&option).is_some_and(|other| other.trim() != value.trim());
            if decides_access && differs && *listener != metrics::NAME && !self.levels.is_set_as_for_kafka(listener, &option) {
                let remedy = format!("write the prefix as listener.name.{}., or remove the option", listener.to_lowercase());
                return Err(ConfigError::new(
                    &option,
                    format_args!("Kafka would ignore the listener's value and use the general one; {remedy}"),
                ));
            }
        }
        Ok(())
    }

    fn tls(&self, mut options: Options) -> Result<ServerTls, ConfigError> {
        // As in Kafka, only the listener's own option makes SASL clients present certificates (KIP-684).
        if self.usage.protocol.has_sasl() && !self.levels.prefixed_options(&self.usage.name).contains_key("ssl.client.auth") {
            if self.previous.is_none() && options.get("ssl.client.auth").is_some_and(|value| value != "none") {
                let reason = "on a SASL_SSL listener it counts only with the prefix listener.name.NAME.";
                tracing::warn!(listener = %self.usage.name, option = "ssl.client.auth", reason, "option_without_effect");
            }
            options.set("ssl.client.auth", "none");
        }
        let tls = ServerTls::load(&options, self.read)?;
        if let Some(old) = self.replaced.and_then(|replaced| replaced.tls.as_ref()) {
            tls.check_replaces(old, &options)?;
        }
        if tls.expires_at() < self.os.clock.now().0 / 1000 {
            tracing::warn!(listener = %self.usage.name, "listener_certificate_expired");
        }
        Ok(tls)
    }

    /// It ignores revocation lists, so that a list that revokes this node's own certificate is still loaded.
    fn probe(&self, mut options: Options, tls: &ServerTls) -> Result<(ClientTls, ServerTls), ConfigError> {
        options.set("ssl.endpoint.identification.algorithm", "");
        options.set(CRL_OPTION, "");
        Ok((ClientTls::load(&options, self.read)?, tls.without_revocation_lists()))
    }

    fn mechanisms(&self, options: &Options) -> Result<Vec<ServerMechanism>, ConfigError> {
        if self.usage.name == metrics::NAME {
            // Metrics name every topic and group, so the users of the Kafka listeners are not admitted by default.
            if self.levels.prefixed_options("metrics.plain").get("sasl.jaas.config").is_none_or(|entry| entry.trim().is_empty()) {
                return Err(ConfigError::new("listener.name.metrics.plain.sasl.jaas.config", "it must list who may read the metrics"));
            }
            return Ok(vec![self.mechanism(Mechanism::Plain)?]);
        }
        let names: Vec<&str> = if options.list(MECHANISMS).count() > 0 { options.list(MECHANISMS).collect() } else { vec!["GSSAPI"] };
        names.into_iter().map(|name| self.mechanism(parse_mechanism(MECHANISMS, name)?)).collect()
    }

    fn mechanism(&self, mechanism: Mechanism) -> Result<ServerMechanism, ConfigError> {
        let (options, section) = (self.options(Some(mechanism.name()))?, self.jaas_section());
        let handlers: &[&str] = if mechanism == Mechanism::OAuthBearer { &VALIDATOR_HANDLERS } else { &[] };
        options.require_built_in("sasl.server.callback.handler.class", handlers)?;
        options.require_built_in("sasl.login.class", &[])?;
        let entry = |mechanism| jaas::find(&options, mechanism, &[&section, "KafkaServer"], self.read);
        let verifier = match mechanism {
            Mechanism::Gssapi => Verifier::Kerberos(Acceptor::load(&options, &[&section, "KafkaServer"], self.read)?),
            Mechanism::Plain => {
                let option = format!("listener.name.{}.plain.sasl.jaas.config", self.usage.name.to_lowercase());
                let missing = || ConfigError::new(&option, "PLAIN needs its users here, or in the KafkaServer section of a JAAS file");
                Verifier::Plain(plain::Users::new(&entry(Mechanism::Plain)?.ok_or_else(missing)?))
            }
            Mechanism::Scram(hash) => Verifier::Scram(hash),
            Mechanism::OAuthBearer => Verifier::OAuthBearer(self.validator(&options, entry(Mechanism::OAuthBearer)?)?),
        };
        let max_session = match options.get("connections.max.reauth.ms") {
            Some(text) if text.parse::<i64>().is_ok_and(|ms| ms < 0) => Duration::ZERO,
            _ => options.millis("connections.max.reauth.ms", 0)?,
        };
        Ok(ServerMechanism { mechanism: mechanism.name(), verifier, max_session: Some(max_session).filter(|limit| !limit.is_zero()) })
    }

    /// Keeps the previous validator if it can, so that a certificate can be replaced while the identity provider is down.
    fn validator(&self, options: &Options, entry: Option<jaas::Entry>) -> Result<Arc<Validator>, ConfigError> {
        let module = entry.map(|entry| entry.options).unwrap_or_default();
        if let Some(validator) = self.previous.and_then(Loaded::validator).filter(|validator| validator.is_for(options, &module)) {
            return Ok(Arc::clone(validator));
        }
        let load = if self.usage.starts_without_keys && self.previous.is_none() { Validator::load_despite_outage } else { Validator::load };
        let validator = load(self.os.clock.now().0, options, &module, &|path| read(self.os, path))?;
        if validator.lacks_issuer() {
            let reason = "it is not set, so the listener would accept the tokens of every issuer that shares the key set; set it to the `iss` \
                of your tokens, or set sasl.oauthbearer.allow.unverified.issuer=true";
            return Err(ConfigError::new("sasl.oauthbearer.expected.issuer", reason));
        }
        Ok(Arc::new(validator))
    }

    fn client(&self, options: &Options, accepted: &[ServerMechanism]) -> Result<ClientSecurity, ConfigError> {
        let option =
            self.usage.mechanism_option.ok_or_else(|| ConfigError::new("inter.broker.listener.name", "it names another listener"))?;
        let mut client = options.clone();
        if self.usage.protocol.has_sasl() {
            let mechanism = self.client_mechanism(option, options, accepted)?;
            client = self.options(Some(mechanism))?;
            client.set("sasl.mechanism", mechanism);
        }
        client.set("security.protocol", self.usage.protocol.name());
        let security = ClientSecurity::load_with_sections(&client, &[&self.jaas_section(), "KafkaServer"], self.read)?;
        Ok(match self.previous.and_then(|previous| previous.client.as_ref().ok()) {
            Some(previous) => security.with_tickets_of(previous),
            None => security,
        })
    }

    /// See [`Loaded::login`]. `None` for GSSAPI. [`Loader::client`] has reported any error.
    fn login(&self, options: &Options) -> Option<u64> {
        let mechanism: Mechanism =
            options.get(self.usage.mechanism_option?)?.parse().ok().filter(|mechanism| *mechanism != Mechanism::Gssapi)?;
        let options = self.options(Some(mechanism.name())).ok()?;
        let entry = jaas::find(&options, mechanism, &[&self.jaas_section(), "KafkaServer"], self.read).ok()??;
        let credentials = ["username", "password", "clientId", "clientSecret"].map(|name| entry.options.get(name).unwrap_or_default());
        Some(fingerprint(credentials.join("\0").as_bytes()))
    }

    fn client_mechanism(&self, option: &str, options: &Options, accepted: &[ServerMechanism]) -> Result<&'static str, ConfigError> {
        let mechanism = parse_mechanism(option, options.get(option).unwrap_or(kerberos::MECHANISM))?.name();
        if self.usage.accepts && !accepted.iter().any(|accepted| accepted.mechanism == mechanism) {
            return Err(ConfigError::new(option, format_args!("{mechanism} is not in the listener's {MECHANISMS}")));
        }
        Ok(mechanism)
    }

    /// Fails if a reload would replace a section that has disappeared by users that were ignored, as after the file was truncated.
    fn section_in_use(&self, options: &Options) -> Result<Option<String>, ConfigError> {
        // A file that cannot be read is reported where an entry of it is needed.
        let has = |name: &String| jaas::file_has_section(options, &[name.as_str()], self.read).unwrap_or(false);
        if let Some(old) = self.replaced.and_then(|replaced| replaced.jaas_section.as_ref()).filter(|old| !has(old)) {
            let reason = format!("the JAAS file no longer has entries in {old}, and a running node does not switch to other entries");
            return Err(ConfigError::new(JAAS, reason));
        }
        Ok([self.jaas_section(), "KafkaServer".to_owned()].into_iter().find(has))
    }

    fn jaas_section(&self) -> String {
        format!("{}.KafkaServer", self.usage.name.to_lowercase())
    }
}

/// A reference to a config provider would otherwise become the password.
pub(super) fn refuse_placeholders(option: &str, value: &str) -> Result<(), ConfigError> {
    providers::require_resolved(value).map_err(|error| ConfigError::new(option, error))
}

pub(super) fn read(os: &Os, path: &Path) -> io::Result<Vec<u8>> {
    // A device or a pipe has no length, and may have no end.
    match os.disk.metadata(path)?.len {
        0 => Ok(Vec::new()),
        1..=MAX_FILE_BYTES => os.disk.read(path),
        _ => Err(io::ErrorKind::FileTooLarge.into()),
    }
}

fn fingerprint(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}
