//! The console's properties.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_client::ClientConfig;
use milena_client::admin::Admin;
use milena_config::properties::Properties;
use milena_config::property;
use milena_config::providers::is_declaration;
use milena_http::client::{Client, Limits};
use milena_http::server::Tls;
use milena_security::sasl::Mechanism;
use milena_security::tls::{ClientTls, ServerTls, pem_certificates, system_certificates};
use milena_security::{Options, jaas, read_file};
use url::Url;

use crate::StartError;
use crate::connect::Connect;
use crate::oidc::{self, Provider};
use crate::prefix::Prefix;
use crate::proto_files::{self, ProtoFiles};
use crate::registry::{self, Registry};

const READ_ONLY: &str = "console.read.only";
const PREFIX: &str = "console.path.prefix";
const OPTIONS: [&str; 8] = [
    "console.read.only",
    "console.allowed.hosts",
    PREFIX,
    "console.connect.url",
    "console.connect.username",
    "console.connect.password",
    "console.connect.ca.location",
    "console.assets.dir",
];
/// These would give every user the same identity.
const CREDENTIALS: [&str; 4] = ["sasl.jaas.config", "sasl.username", "sasl.password", jaas::FILE_OPTION];
const PASSWORD_MECHANISMS: &str = "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN";
const API_TIMEOUT: Duration = Duration::from_secs(15);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Settings {
    /// Without SASL credentials.
    pub(crate) client: ClientConfig,
    /// What the login form offers; empty without SASL.
    pub(crate) mechanisms: Vec<Mechanism>,
    pub(crate) oidc: Option<Provider>,
    pub(crate) read_only: bool,
    /// In lower case.
    pub(crate) allowed_hosts: Vec<String>,
    pub(crate) prefix: Prefix,
    pub(crate) tls: Option<Tls>,
    pub(crate) connect: Option<Connect>,
    pub(crate) registry: Option<Registry>,
    pub(crate) proto_files: Arc<ProtoFiles>,
    /// Replaces the embedded front end.
    pub(crate) assets: Option<PathBuf>,
    /// Its clients present a certificate to the brokers.
    pub(crate) has_certificate: bool,
    pub(crate) warnings: Vec<String>,
}

/// The options that give a client its key, under the names of Java and of librdkafka.
const CLIENT_KEYS: [&str; 4] = ["ssl.keystore.location", "ssl.keystore.key", "ssl.key.location", "ssl.key.pem"];

pub(crate) fn is_option(name: &str) -> bool {
    OPTIONS.contains(&name)
        || ["console.ssl.", registry::PREFIX, oidc::PREFIX, proto_files::PREFIX].iter().any(|prefix| name.starts_with(prefix))
}

impl Settings {
    pub(crate) fn load(listen: &str, properties: &Properties) -> Result<Self, StartError> {
        let options: Options = properties.iter().collect();
        options.require_resolved().map_err(|error| invalid(error.option(), error.reason()))?;
        let mut client = ClientConfig::default().client_id("milena-console").api_timeout(API_TIMEOUT).request_timeout(REQUEST_TIMEOUT);
        let (mut tls, mut warnings) = (Options::default(), Vec::new());
        for (name, value) in properties.iter() {
            match name.strip_prefix("console.") {
                Some(option) if option.starts_with("ssl.") => tls.set(option, value),
                Some(_) if is_option(name) => {}
                // A misspelled console.read.only must not leave the console writable.
                Some(_) => {
                    return Err(invalid(
                        name,
                        format_args!(
                            "unknown option; use console.ssl.*, console.registry.*, console.oidc.*, console.proto.* or {}",
                            OPTIONS.join(", ")
                        ),
                    ));
                }
                // The client would resolve a placeholder that a user types as a password.
                None if is_declaration(name) => return Err(invalid(name, "placeholders must be resolved before the console starts")),
                None if CREDENTIALS.contains(&name) => warnings.push(format!("ignoring {name}: users log in with their own credentials")),
                None => client = client.set(name, value)?,
            }
        }
        warnings.extend_from_slice(client.warnings());
        let tls = (tls != Options::default()).then(|| ServerTls::load(&tls, &read_file)).transpose();
        let oidc = Provider::load(properties)?;
        let settings = Self {
            // A `group.id` in a shared file must not make the console commit that group's offsets.
            client: client.connection_only(),
            mechanisms: mechanisms(&options, oidc.is_some())?,
            oidc,
            read_only: options.get(READ_ONLY).map_or(Ok(false), |text| {
                property::boolean(text).map_err(|_| invalid(READ_ONLY, format_args!("`{text}` is neither true nor false")))
            })?,
            allowed_hosts: allowed_hosts(listen, &options)?,
            prefix: Prefix::parse(options.get(PREFIX).unwrap_or_default()).map_err(|reason| invalid(PREFIX, reason))?,
            tls: tls.map_err(|error| invalid("console.ssl.*", error))?.map(|tls| tls.config()),
            connect: Connect::load(&options)?,
            registry: Registry::load(properties)?,
            proto_files: Arc::new(ProtoFiles::load(properties)?),
            assets: options.get("console.assets.dir").map(PathBuf::from),
            has_certificate: options.get("security.protocol").is_some_and(|protocol| protocol.eq_ignore_ascii_case("SSL"))
                && CLIENT_KEYS.iter().any(|name| options.get(name).is_some()),
            warnings,
        };
        // Creating a client reads the trust store, so a wrong path fails now instead of at the first login. It does not connect.
        Admin::new(settings.sample_client()?.bootstrap_servers("localhost:0"))?;
        Ok(settings)
    }

    /// With credentials of no user, if it needs any.
    pub(crate) fn sample_client(&self) -> milena_client::Result<ClientConfig> {
        if self.needs_login() { self.client_of(Mechanism::Plain, "user", "password") } else { Ok(self.client.clone()) }
    }

    /// The registry client of one user. Its options were checked by `load`.
    pub(crate) fn registry_of(&self, login: registry::Login<'_>) -> Option<milena_schema::client::RegistryClient> {
        let client = self.registry.as_ref()?.client(login);
        client.inspect_err(|error| tracing::warn!(%error, "console_registry_unusable")).ok()
    }

    pub(crate) fn needs_login(&self) -> bool {
        !self.mechanisms.is_empty() || self.oidc.is_some()
    }

    /// The client configuration of one user. It uses a JAAS entry because `sasl.password` would be trimmed.
    pub(crate) fn client_of(&self, mechanism: Mechanism, user: &str, password: &str) -> milena_client::Result<ClientConfig> {
        let entry = format!("{} required username={} password={};", mechanism.login_module(), quoted(user), quoted(password));
        self.client.clone().set("sasl.mechanism", mechanism.name())?.set("sasl.jaas.config", entry)
    }
}

pub(crate) fn invalid(option: &str, reason: impl Display) -> StartError {
    StartError::Option { option: option.to_owned(), reason: reason.to_string() }
}

/// A client for the `url` of an option. It trusts the PEM file in the option `ca`, or else the system's certificates.
pub(crate) fn http_client(options: &Options, (option, url): (&str, &Url), ca: &str, limits: Limits) -> Result<Client, StartError> {
    let trusted = match options.get(ca) {
        Some(path) => {
            let pem = read_file(path.as_ref()).map_err(|error| invalid(ca, format_args!("cannot read {path}: {error}")))?;
            pem_certificates(&pem).ok_or_else(|| invalid(ca, format_args!("{path} has no PEM certificate")))?
        }
        None if url.scheme() == "http" => Vec::new(),
        None => Some(system_certificates())
            .filter(|certificates| !certificates.is_empty())
            .ok_or_else(|| invalid(option, format_args!("this system has no trusted certificates; set {ca}")))?,
    };
    Ok(Client::with_tls(ClientTls::trusting(&trusted, true).config(), None, limits))
}

fn mechanisms(options: &Options, has_oidc: bool) -> Result<Vec<Mechanism>, StartError> {
    if !options.get("security.protocol").is_some_and(|protocol| protocol.to_ascii_uppercase().starts_with("SASL_")) {
        return if has_oidc {
            Err(invalid("console.oidc.*", "single sign-on needs a listener with SASL and OAUTHBEARER"))
        } else {
            Ok(Vec::new())
        };
    }
    let names = options.get("sasl.mechanism").unwrap_or(PASSWORD_MECHANISMS);
    let parsed = names.split(',').filter_map(|name| name.trim().to_ascii_uppercase().parse::<Mechanism>().ok());
    let usable: Vec<Mechanism> = parsed.filter(|mechanism| matches!(mechanism, Mechanism::Plain | Mechanism::Scram(_))).collect();
    if usable.is_empty() && !has_oidc {
        let reason = format_args!("the console's login needs one of {PASSWORD_MECHANISMS}, not `{names}`, or the console.oidc.* options");
        return Err(invalid("sasl.mechanism", reason));
    }
    Ok(usable)
}

fn allowed_hosts(listen: &str, options: &Options) -> Result<Vec<String>, StartError> {
    const OPTION: &str = "console.allowed.hosts";
    let is_name = |host: &&str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if let Some(host) = options.list(OPTION).find(|host| !is_name(host)) {
        return Err(invalid(OPTION, format_args!("`{host}` is not a host name; omit the scheme and the port")));
    }
    let own = listen.rsplit_once(':').map(|(host, _)| host).filter(|host| !host.is_empty());
    Ok(options.list(OPTION).chain(own).chain(["localhost"]).map(str::to_ascii_lowercase).collect())
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<Settings, String> {
        Settings::load("127.0.0.1:0", &Properties::parse(text.as_bytes()).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn invalid_options_name_themselves() {
        for (text, start) in [
            ("console.readonly=true", "console.readonly: unknown option"),
            ("console.read.only=yes", "console.read.only: `yes`"),
            ("console.allowed.hosts=https://a.example", "console.allowed.hosts: `https://a.example`"),
            ("console.connect.url=localhost:8083", "console.connect.url:"),
            ("console.proto.a.b.message=Order", "console.proto.a.b.message: unknown option"),
            ("console.proto.a.b.value.message=Order", "console.proto.a.b.file: expected the path"),
            ("console.proto.a*.file=a.proto", "console.proto.a*.file: expected the whole name"),
            ("console.proto.a.file=/nonexistent", "console.proto.a.file: cannot read"),
            ("console.connect.username=me", "console.connect.username:"),
            ("console.ssl.keystore.type=PEM", "console.ssl.*:"),
            ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER", "sasl.mechanism:"),
        ] {
            let error = load(text).err().unwrap();
            assert!(error.starts_with(start), "{error}");
        }
    }

    #[test]
    fn a_file_with_a_bom_and_crlf_reads_like_a_clean_one() {
        assert!(load("\u{feff}console.read.only = TRUE \r\n").unwrap().read_only);
    }

    #[test]
    fn credentials_in_the_file_do_not_replace_the_login() {
        let settings = load("security.protocol=sasl_plaintext\nsasl.username=admin\nsasl.password=secret").unwrap();
        assert!(settings.needs_login());
        assert_eq!(settings.warnings.len(), 2);
        assert!(!format!("{:?}", settings.client).contains("sasl.password"));
    }

    #[test]
    fn a_password_cannot_add_jaas_options() {
        for password in ["a\" tokenauth=\"true", "back\\", "two\r\nlines", "/* ; //"] {
            let entries = jaas::parse_entries(&format!("Module required password={};", quoted(password))).unwrap();
            assert_eq!(entries[0].options, Options::from_iter([("password", password)]));
        }
    }
}
