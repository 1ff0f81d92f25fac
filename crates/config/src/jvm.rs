//! Translates the security flags in `KAFKA_OPTS` and the other JVM variables into options.
//!
//! A system property is mapped to an option, known to be harmless, or reported as unsupported. Flags outside the JVM's security
//! namespaces, such as `-Xmx`, are skipped.

use std::collections::BTreeMap;

use crate::property;
use crate::security::{DEFAULT_TRUST_STORE, JAAS_FILE};

/// The variables from which Kafka's scripts and the JVM take flags. A later one wins.
pub const VARIABLES: [&str; 10] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];
pub(crate) const PROXY: &str = "milena.oauth.proxy.url";
const REVOCATION_LISTS: &str = "milena.ssl.crl.location";
const REVOCATION: [&str; 3] = ["com.sun.net.ssl.checkRevocation", "com.sun.security.enableCRLDP", "ocsp.enable"];
const NAMESPACES: [&str; 16] = [
    "com.sun.net.ssl.",
    "com.sun.security.",
    "https.cipherSuites",
    "https.protocols",
    "java.security.",
    "javax.net.ssl.",
    "javax.security.",
    "jdk.certpath.",
    "jdk.security.",
    "jdk.tls.",
    "jsse.",
    "ocsp.",
    "org.apache.kafka.",
    "socksProxyHost",
    "ssl.",
    "sun.security.",
];
/// They select a source of randomness, or adjust something that is absent here: renegotiation, finite-field DH, session tickets.
const HARMLESS: [&str; 9] = [
    "java.security.egd",
    "javax.security.auth.useSubjectCredsOnly",
    "jdk.tls.acknowledgeCloseNotify",
    "jdk.tls.client.enableSessionTicketExtension",
    "jdk.tls.ephemeralDHKeySize",
    "jdk.tls.rejectClientInitiatedRenegotiation",
    "jdk.tls.server.enableSessionTicketExtension",
    "sun.security.jgss.lib",
    "sun.security.jgss.native",
];
/// By a part of the property's name.
const REMEDIES: [(&str, &str); 6] = [
    ("keyStore", "set ssl.keystore.location and its passwords instead"),
    ("rotocols", "set ssl.enabled.protocols instead"),
    ("ipherSuites", "set ssl.cipher.suites instead"),
    ("krb5", "put the setting in the file that java.security.krb5.conf names"),
    ("socksProxy", "set milena.oauth.proxy.url to an HTTP proxy instead"),
    ("login.modules", "list the permitted mechanisms in sasl.enabled.mechanisms instead"),
];
const GENERAL_REMEDY: &str = "restrict TLS with ssl.enabled.protocols, ssl.cipher.suites and the trust store instead";

/// What the JVM flags of a process mean for its options.
#[derive(Default)]
#[non_exhaustive]
pub struct Flags {
    /// The options that the flags set.
    pub options: Vec<Mapped>,
    /// The security flags that cannot be honoured.
    pub unsupported: Vec<Unsupported>,
}

/// An option that a flag sets. No `Debug`, because the value may be a password.
#[non_exhaustive]
pub struct Mapped {
    /// The variable that holds the flag.
    pub variable: &'static str,
    /// The option's name.
    pub name: &'static str,
    /// The option's value.
    pub value: String,
}

/// A security flag that cannot be honoured. It omits the flag's value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{flag} in {variable} cannot be honoured: {remedy}")]
pub struct Unsupported {
    variable: &'static str,
    flag: String,
    remedy: String,
}

/// System properties by name, with the variable that set each.
type SystemProperties = BTreeMap<String, (&'static str, String)>;

impl Flags {
    /// Reads the flags in `environment`. `options` are those that the process has from other sources.
    pub fn read(environment: &[(String, String)], options: &BTreeMap<String, String>) -> Self {
        let (mut flags, mut properties) = (Self::default(), SystemProperties::new());
        for variable in VARIABLES {
            for word in environment.iter().filter(|(name, _)| name == variable).flat_map(|(_, value)| words(value)) {
                if let Some(definition) = word.strip_prefix("-D") {
                    let (name, value) = definition.split_once('=').unwrap_or((definition, ""));
                    properties.insert(name.to_owned(), (variable, value.to_owned()));
                } else if word.starts_with('@') || word.starts_with("-XX:VMOptionsFile=") {
                    let remedy = "the file may hold security flags; write its flags in the variable instead".to_owned();
                    flags.unsupported.push(Unsupported { variable, flag: word, remedy });
                }
            }
        }
        for (name, (variable, value)) in &properties {
            if let Some((name, value)) = mapped(name, value) {
                flags.options.push(Mapped { variable, name, value: value.to_owned() });
            } else if let Some(remedy) = objection(name, value, options) {
                flags.unsupported.push(Unsupported { variable, flag: format!("-D{name}"), remedy });
            }
        }
        flags.map_proxy(&properties, options);
        flags
    }

    /// The JVM chooses a proxy for each URL, while one option covers every OAuth endpoint.
    fn map_proxy(&mut self, properties: &SystemProperties, options: &BTreeMap<String, String>) {
        let urls = endpoints(options).filter(|(_, url)| url.starts_with("http"));
        let proxies: Vec<_> = urls.map(|(_, url)| proxy_for(url, properties)).collect();
        let Some((variable, value)) = proxies.iter().flatten().next().cloned() else { return };
        if proxies.iter().all(|proxy| proxy.as_ref().is_some_and(|(_, other)| *other == value)) {
            self.options.push(Mapped { variable, name: PROXY, value });
        } else if !options.contains_key(PROXY) {
            let remedy = format!("the OAuth endpoints would use different proxies; set {PROXY}, which applies to all of them");
            self.unsupported.push(Unsupported { variable, flag: "proxyHost".to_owned(), remedy });
        }
    }
}

/// Splits at white space outside quotes, and removes the quotes.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut quote) = (vec![String::new()], None);
    for character in text.chars() {
        match (quote, character) {
            (None, '"' | '\'') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            (None, _) if character.is_whitespace() => words.push(String::new()),
            _ => words.last_mut().into_iter().for_each(|word| word.push(character)),
        }
    }
    // Kafka's scripts split without regard to quotes, so a quote around several flags, or an unclosed one, must not hide any.
    let has_more_flags = |word: &str| word.split(char::is_whitespace).skip(1).any(|part| part.starts_with("-D"));
    let flags = words.iter().flat_map(|word| if has_more_flags(word) { word.split_whitespace().collect() } else { vec![word.as_str()] });
    flags.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

fn mapped<'a>(name: &str, value: &'a str) -> Option<(&'static str, &'a str)> {
    if name == JAAS_FILE {
        // With `==`, Java ignores its other JAAS files.
        let path = value.trim_start_matches('=');
        return Some((JAAS_FILE, path.strip_prefix("file:").unwrap_or(path)));
    }
    let mut options = DEFAULT_TRUST_STORE.into_iter().map(|(option, _)| option).chain([crate::security::KRB5_FILE]);
    options.find(|option| *option == name).map(|option| (option, value))
}

/// What to do instead, if ignoring the property could leave the process more open.
fn objection(name: &str, value: &str, options: &BTreeMap<String, String>) -> Option<String> {
    let unlisted = |(option, given): (&String, &str)| {
        (!property::list(value).any(|allowed| allowed == given)).then(|| format!("{option} is not in its list; add it there"))
    };
    let is_harmless = match name {
        _ if REVOCATION.contains(&name) => {
            let has_lists = options.get(REVOCATION_LISTS).is_some_and(|path| !path.trim().is_empty());
            let remedy = format!("revocation is checked only against local lists; set {REVOCATION_LISTS} to a file of CRLs");
            return (!has_lists && !value.eq_ignore_ascii_case("false")).then_some(remedy);
        }
        "org.apache.kafka.sasl.oauthbearer.allowed.urls" => return endpoints(options).find_map(unlisted),
        "org.apache.kafka.sasl.oauthbearer.allowed.files" => {
            let files = options.iter().filter(|(name, _)| name.contains("sasl.oauthbearer.assertion.") && name.ends_with(".file"));
            return files.map(|(name, path)| (name, path.trim())).find_map(unlisted);
        }
        // Other login modules cannot be loaded anyway.
        "org.apache.kafka.disallowed.login.modules" => !value.contains("org.apache.kafka.") && !value.contains("Krb5"),
        "java.security.manager" => matches!(value, "allow" | "disallow"),
        _ => HARMLESS.contains(&name) || name.ends_with(".debug") || !NAMESPACES.iter().any(|prefix| name.starts_with(prefix)),
    };
    let remedy = REMEDIES.iter().find(|(part, _)| name.contains(part)).map_or(GENERAL_REMEDY, |(_, remedy)| remedy);
    (!is_harmless).then(|| format!("{remedy}, and remove the flag"))
}

fn endpoints(options: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &str)> {
    let urls = options.iter().filter(|(name, _)| name.contains("sasl.oauthbearer.") && name.ends_with(".endpoint.url"));
    urls.map(|(name, url)| (name, url.trim())).filter(|(_, url)| !url.is_empty())
}

/// The proxy that the JVM would use for `url`, and the variable that names it.
fn proxy_for(url: &str, properties: &SystemProperties) -> Option<(&'static str, String)> {
    let get = |name: &str| properties.get(name).map(|(_, value)| value.as_str());
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?']).next()?.rsplit('@').next()?.to_lowercase();
    let host = authority.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map_or(authority.as_str(), |(host, _)| host);
    let matches = |pattern: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(suffix), _) => host.ends_with(suffix),
        (None, Some(prefix)) => host.starts_with(prefix),
        (None, None) => host == pattern,
    };
    let direct = match get("http.nonProxyHosts") {
        Some("") => String::new(),
        listed => format!("localhost|127.*|[::1]|{}", listed.unwrap_or_default()).to_lowercase(),
    };
    let (variable, proxy) = properties.get(&format!("{scheme}.proxyHost")).filter(|(_, proxy)| !proxy.is_empty())?;
    let port = get(&format!("{scheme}.proxyPort")).unwrap_or(if scheme == "https" { "443" } else { "80" });
    let proxy = if proxy.contains(':') && !proxy.starts_with('[') { format!("[{proxy}]") } else { proxy.clone() };
    (!direct.split('|').any(matches)).then(|| (*variable, format!("http://{proxy}:{port}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: &str = "listener.name.a.oauthbearer.sasl.oauthbearer.jwks.endpoint.url";

    fn read(variables: &[(&str, &str)], options: &[(&str, &str)]) -> (Vec<String>, String) {
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let flags = Flags::read(&variables.iter().map(own).collect::<Vec<_>>(), &options.iter().map(own).collect());
        let options = flags.options.iter().map(|option| format!("{}={}", option.name, option.value));
        (options.collect(), flags.unsupported.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn files_and_trust_stores_become_options_and_the_last_flag_wins() {
        let variables = [
            ("KAFKA_OPTS", "\"-Djava.security.auth.login.config==file:/jaas -Djava.security.krb5.conf=/krb5\" -Xmx1g"),
            ("JAVA_TOOL_OPTIONS", "-Djava.security.krb5.conf=/old -Djavax.net.ssl.trustStore='/a b' -Djavax.net.debug=ssl"),
        ];
        let expected = ["java.security.auth.login.config=/jaas", "java.security.krb5.conf=/krb5", "javax.net.ssl.trustStore=/a b"];
        assert_eq!(read(&variables, &[]), (expected.map(String::from).to_vec(), String::new()));
    }

    #[test]
    fn other_security_flags_are_unsupported_in_every_variable() {
        let cases = [
            ("-Dcom.sun.net.ssl.checkRevocation=true", "set milena.ssl.crl.location"),
            ("-Dcom.sun.security.enableCRLDP=true", "set milena.ssl.crl.location"),
            ("-Docsp.enable=true", "set milena.ssl.crl.location"),
            ("-Djava.security.properties=/a", "remove the flag"),
            ("-Djdk.tls.client.protocols=TLSv1.3", "set ssl.enabled.protocols"),
            ("-Djdk.certpath.disabledAlgorithms=RSA", "remove the flag"),
            ("-Djavax.net.ssl.keyStorePassword=hunter2", "set ssl.keystore.location"),
            ("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=https://b", "is not in its list"),
            ("@/flags", "write its flags in the variable"),
        ];
        for (variable, (flag, remedy)) in VARIABLES.into_iter().flat_map(|variable| cases.map(|case| (variable, case))) {
            let (_, refusal) = read(&[(variable, flag)], &[(KEYS, "https://a")]);
            let named = format!("{} in {variable} ", flag.split('=').next().unwrap());
            assert!(refusal.starts_with(&named) && refusal.contains(remedy) && !refusal.contains("hunter2"), "{flag}: {refusal}");
        }
        let accepted =
            "-Docsp.enable=true -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=https://a -Djava.security.egd=file:/dev/urandom";
        assert_eq!(read(&[("KAFKA_OPTS", accepted)], &[(KEYS, "https://a"), (REVOCATION_LISTS, "/crl")]).1, "");
    }

    #[test]
    fn the_proxy_is_the_one_that_the_jvm_would_choose() {
        let flags = [("KAFKA_OPTS", "-Dhttps.proxyHost=s -Dhttps.proxyPort=3128 -Dhttp.proxyHost=p -Dhttp.nonProxyHosts=*.internal")];
        let cases = [("https://a/keys", Some("s:3128")), ("http://a:1", Some("p:80")), ("https://a.internal:1/", None), ("file:/a", None)];
        for (url, proxy) in cases {
            assert_eq!(read(&flags, &[(KEYS, url)]).0, Vec::from_iter(proxy.map(|proxy| format!("{PROXY}=http://{proxy}"))), "{url}");
        }
        assert!(read(&flags, &[(KEYS, "https://a"), ("sasl.oauthbearer.token.endpoint.url", "http://a")]).1.contains("different proxies"));
    }

    #[test]
    fn no_text_before_a_flag_hides_it() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..5000 {
            let noise: String = (0..random.usize(..8)).map(|_| ["'", "\"", " ", "\n", "-D", "=", "é"][random.usize(..7)]).collect();
            let space = [" ", "\n", "\t"][random.usize(..3)];
            assert!(read(&[("KAFKA_OPTS", &format!("{noise}{space}-Docsp.enable=true"))], &[]).1.contains("ocsp"), "{noise:?}");
        }
    }
}
