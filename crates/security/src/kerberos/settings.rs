//! Reads the JAAS entry of `Krb5LoginModule` and the `sasl.kerberos.*` options, and selects the process's `krb5.conf`.

use std::sync::Mutex;

use milena_config::security::KRB5_FILE;
use milena_support::lock;

use super::library::{self, Library, NameKind, Status, Usage};
use crate::{ConfigError, Options, ReadFile, jaas};

pub(super) const LOGIN_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";
pub(super) const JAAS: &str = "sasl.jaas.config";
const SERVICE_NAME: &str = "sasl.kerberos.service.name";
const KEYTAB: &str = "sasl.kerberos.keytab";
const PRINCIPAL: &str = "sasl.kerberos.principal";

const HONOURED: [&str; 7] = ["isInitiator", "keyTab", "principal", "serviceName", "ticketCache", "useKeyTab", "useTicketCache"];
/// Either value describes what happens here: nothing prompts, keys stay in the keytab, `krb5.conf` is read again when it changes, and
/// cached tickets are renewed, as by Kafka. `client` and `renewTicket` are common, but mean nothing to Java either.
const WITHOUT_EFFECT: [&str; 9] =
    ["clearPass", "client", "debug", "doNotPrompt", "refreshKrb5Config", "renewTGT", "renewTicket", "storeKey", "storePass"];
const PASSWORD_FLAGS: [&str; 2] = ["tryFirstPass", "useFirstPass"];

/// Where keys and tickets come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Settings {
    /// For an acceptor, `*` stands for every principal of the keytab that has the service name.
    pub(super) principal: Option<String>,
    pub(super) service: Option<String>,
    pub(super) keytab: Option<Location>,
    pub(super) ticket_cache: Option<Location>,
    pub(super) is_initiator: bool,
}

/// A keytab or ticket cache by the library's name for it; `None` for the library's default.
pub(super) type Location = Option<String>;

impl Settings {
    /// `None` if there is no JAAS entry.
    pub(super) fn of_jaas(options: &Options, sections: &[&str], read: ReadFile<'_>) -> Result<Option<Self>, ConfigError> {
        let Some(entry) = jaas::find_module(options, super::MECHANISM, LOGIN_MODULE, sections, read)? else { return Ok(None) };
        let (module, invalid) = (entry.options, |reason: &str| ConfigError::new(JAAS, format_args!("Krb5LoginModule: {reason}")));
        let flag = |name: &str, default: bool| match module.get(name).map(milena_config::property::boolean) {
            Some(value) => value.map_err(|_| invalid(&format!("{name} must be true or false"))),
            None => Ok(default),
        };
        for (name, _) in module.with_prefix("") {
            if PASSWORD_FLAGS.contains(&name) {
                if flag(name, false)? {
                    return Err(invalid(&format!("{name} needs a password, which is not supported; use a keytab or a ticket cache")));
                }
            } else if !HONOURED.contains(&name) && !WITHOUT_EFFECT.contains(&name) {
                return Err(invalid(&format!("unknown option `{name}`; remove it, or use {}", HONOURED.join(", "))));
            }
        }
        if let Some(option) = [KEYTAB, PRINCIPAL].into_iter().find(|option| options.get(option).is_some()) {
            return Err(ConfigError::new(option, "it cannot be combined with a JAAS entry; remove one of them"));
        }
        let service = match (module.get("serviceName"), options.get(SERVICE_NAME)) {
            (Some(inner), Some(outer)) if inner != outer => {
                return Err(ConfigError::new(SERVICE_NAME, format_args!("`{outer}` differs from the JAAS entry's serviceName `{inner}`")));
            }
            (inner, outer) => inner.or(outer).map(str::to_owned),
        };
        let (keytab, cache) = (module.get("keyTab").map(location), module.get("ticketCache").map(location));
        let settings = Self {
            principal: module.get("principal").map(str::to_owned),
            service,
            keytab: flag("useKeyTab", false)?.then_some(keytab),
            ticket_cache: flag("useTicketCache", false)?.then_some(cache.clone()),
            is_initiator: flag("isInitiator", true)?,
        };
        match &settings {
            Self { ticket_cache: None, .. } if cache.is_some() => Err(invalid("ticketCache needs useTicketCache=true")),
            Self { keytab: None, ticket_cache: None, .. } => Err(invalid("set useKeyTab=true or useTicketCache=true")),
            Self { keytab: Some(_), principal: None, .. } => Err(invalid("useKeyTab=true needs a principal")),
            _ => Ok(Some(settings)),
        }
    }

    /// From librdkafka's properties: the keytab if one is named, else the default ticket cache. `None` if nothing asks for Kerberos.
    pub(super) fn of_properties(options: &Options) -> Result<Option<Self>, ConfigError> {
        let [keytab, principal, service] = [KEYTAB, PRINCIPAL, SERVICE_NAME].map(|name| options.get(name).map(str::to_owned));
        if keytab.is_some() && principal.is_none() {
            return Err(ConfigError::new(KEYTAB, format_args!("it needs {PRINCIPAL}")));
        }
        let is_wanted = principal.is_some() || service.is_some() || options.get("sasl.mechanism").is_some();
        let (keytab, ticket_cache) = (keytab.as_deref().map(|path| Some(location(path))), keytab.is_none().then_some(None));
        Ok(is_wanted.then_some(Self { principal, service, keytab, ticket_cache, is_initiator: true }))
    }

    pub(super) fn service_name(&self) -> &str {
        self.service.as_deref().unwrap_or("kafka")
    }

    /// The keys of the principal. It fails if the keytab has none. Blocks.
    pub(super) fn keys(&self, library: &'static Library) -> Result<library::Credential, String> {
        let (principal, keytab) = (self.principal.as_deref().unwrap_or("*"), self.keytab.as_ref().and_then(Option::as_deref));
        let name = match principal {
            // A shared keytab may also have the keys of other services.
            "*" => library.name(self.service_name(), NameKind::Service),
            _ => library.name(principal, NameKind::Principal),
        };
        let keys = name.and_then(|name| self.acquire_keys(library, Some(&name)));
        let keytab = keytab.map_or("the default keytab", |keytab| keytab.trim_start_matches("FILE:"));
        keys.map_err(|status| format!("cannot read a key of {principal} from {keytab}: {status}"))
    }

    /// The keys of `name`, or without one all keys of the keytab. Blocks.
    pub(super) fn acquire_keys(&self, library: &'static Library, name: Option<&library::Name>) -> Result<library::Credential, Status> {
        let keytab = self.keytab.as_ref().and_then(Option::as_deref);
        // Naming the replay cache overrides a setting of the host that turns it off.
        let store: Vec<_> = keytab.map(|keytab| (c"keytab", keytab)).into_iter().chain([(c"rcache", "dfl:")]).collect();
        library.acquire(name, Usage::Accept, &store).map(|(keys, _)| keys)
    }
}

/// Java takes a path or a `file:` URL. The library would read what precedes a colon in a bare path as a type.
fn location(text: &str) -> String {
    match text.split_once(':') {
        Some(("file", path)) => format!("FILE:{}", path.strip_prefix("//").unwrap_or(path)),
        Some(("FILE" | "DIR" | "KEYRING" | "KCM", _)) => text.to_owned(),
        _ => format!("FILE:{text}"),
    }
}

/// Loads the library and checks its configuration. As in Java, a process has one `krb5.conf`, which its first Kerberos user selects.
pub(super) fn library(options: &Options, read: ReadFile<'_>) -> Result<&'static Library, ConfigError> {
    static SELECTED: Mutex<Option<String>> = Mutex::new(None);
    options.require_built_in("sasl.login.class", &[])?;
    options.require_built_in("sasl.login.callback.handler.class", &[])?;
    let library = Library::get().map_err(|reason| ConfigError::new(JAAS, reason))?;
    let invalid = |reason: &dyn std::fmt::Display| ConfigError::new(KRB5_FILE, reason);
    // The library skips a missing file, and would continue with its defaults.
    options.file(KRB5_FILE, read)?;
    let mut selected = lock(&SELECTED);
    let new = match (options.get(KRB5_FILE), selected.as_deref()) {
        (Some(path), Some(current)) if path != current => {
            return Err(invalid(&format_args!("this process already uses {current}, and can use only one such file")));
        }
        (Some(path), None) if path.contains(':') => return Err(invalid(&"the path cannot contain a colon")),
        (Some(path), None) => Some(path),
        (_, Some(_)) | (None, None) => None,
    };
    *selected = Some(select_file(new, || library.profile().map(drop)).map_err(|reason| invalid(&reason))?);
    Ok(library)
}

/// Makes `new`, if given, the process's `krb5.conf`, and returns the file in use. If `load` fails, the previous file is restored.
fn select_file(new: Option<&str>, load: impl FnOnce() -> Result<(), Status>) -> Result<String, String> {
    let previous = std::env::var_os("KRB5_CONFIG");
    let set = |path| library::set_config_file(path).map_err(|status| status.to_string());
    if let Some(path) = new {
        set(Some(path.into()))?;
    }
    let current = std::env::var("KRB5_CONFIG").unwrap_or_else(|_| "/etc/krb5.conf".to_owned());
    let Err(status) = load() else { return Ok(current) };
    if new.is_some() {
        set(previous)?;
    }
    Err(format!("cannot load {current}: {status}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(entry: &str, others: &[(&str, &str)]) -> Result<Settings, String> {
        let entry = format!("{LOGIN_MODULE} required {entry};");
        let options = others.iter().copied().chain([(JAAS, entry.as_str())]).collect();
        Settings::of_jaas(&options, &[], &crate::read_file).map(Option::unwrap).map_err(|error| error.to_string())
    }

    #[test]
    fn the_entry_selects_the_keytab_and_the_cache() {
        let both = of(r#"useKeyTab=TRUE keyTab="file:///a:b" storeKey=true principal="k/h@R" useTicketCache=true serviceName=k"#, &[]);
        let (principal, service) = (Some("k/h@R".to_owned()), Some("k".to_owned()));
        let keytab = Some(Some("FILE:/a:b".to_owned()));
        assert_eq!(both.unwrap(), Settings { principal, service, keytab, ticket_cache: Some(None), is_initiator: true });
        let cache = of(r#"useTicketCache=true ticketCache="c:1" keyTab=unused renewTicket=true useFirstPass=false"#, &[]).unwrap();
        assert_eq!((cache.keytab, cache.ticket_cache), (None, Some(Some("FILE:c:1".to_owned()))));
    }

    #[test]
    fn an_invalid_file_does_not_stay_selected() {
        let before = std::env::var_os("KRB5_CONFIG");
        let error = select_file(Some("invalid.conf"), || Err(Status::other("bad syntax"))).unwrap_err();
        assert_eq!((error.as_str(), std::env::var_os("KRB5_CONFIG")), ("cannot load invalid.conf: bad syntax", before));
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        type Pairs<'a> = &'a [(&'a str, &'a str)];
        let cases: [(&str, Pairs<'_>, &str); 8] = [
            ("useKeytab=true", &[], "unknown option `useKeytab`"),
            ("useKeyTab=yes", &[], "useKeyTab must be true or false"),
            ("useKeyTab=true", &[], "needs a principal"),
            ("principal=a", &[], "set useKeyTab=true or useTicketCache=true"),
            ("useKeyTab=true principal=a ticketCache=c", &[], "ticketCache needs"),
            ("useTicketCache=true tryFirstPass=true", &[], "tryFirstPass needs a password"),
            ("useTicketCache=true serviceName=a", &[(SERVICE_NAME, "b")], "`b` differs"),
            ("useTicketCache=true", &[(KEYTAB, "k")], "sasl.kerberos.keytab: it cannot be combined"),
        ];
        for (entry, others, reason) in cases {
            let error = of(entry, others).unwrap_err();
            assert!(error.contains(reason), "{entry}: {error}");
        }
    }
}
