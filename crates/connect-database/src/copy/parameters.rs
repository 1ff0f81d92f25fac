//! Translates the parameters of libpq and of the URLs that hosted databases print to those of a JDBC URL.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::address::decode;
use crate::endpoint::{SYSTEM_ROOTS, TlsMode};

/// The values are encoded as in a URL.
#[derive(Default)]
pub(super) struct Parameters {
    mode: Option<String>,
    roots: Option<String>,
    /// Whether the URL asks for proof of the server's identity in another way than with `sslmode`.
    needs_verification: bool,
    /// Whether it has one of JDBC's older parameters for TLS, which then decides.
    has_driver_mode: bool,
    has_channel_binding: bool,
    others: Vec<String>,
}

impl Parameters {
    pub(super) fn add(&mut self, pair: &str) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let text = decode(value);
        self.has_channel_binding |= ["channel_binding", "channelbinding"].iter().any(|known| name.eq_ignore_ascii_case(known));
        let mut rename = |name: &str| self.others.push(format!("{name}={value}"));
        match (name.to_ascii_lowercase().as_str(), text.as_str()) {
            ("sslmode" | "ssl-mode", _) => self.mode = Some(value.to_owned()),
            ("sslrootcert" | "ssl-ca" | "serversslcert", _) => self.roots = Some(value.to_owned()),
            // The replication connection has no channel binding. A verified certificate gives the same protection.
            ("channel_binding", "require") | ("sslaccept", "strict") | ("tls", "true") | ("ssl", r#"{"rejectUnauthorized":true}"#) => {
                self.needs_verification = true;
            }
            ("channel_binding", _) => rename("channelBinding"),
            ("application_name", _) => rename("ApplicationName"),
            ("connect_timeout", _) => rename("connectTimeout"),
            ("keepalives" | "keepalives_idle" | "keepalives_interval" | "keepalives_count", _) => rename("tcpKeepAlive"),
            ("pgbouncer", "true") => self.others.push("prepareThreshold=0".to_owned()),
            // They ask for what happens anyway: the URL has one host, and the handshake has its name.
            ("target_session_attrs", "any" | "read-write" | "primary") | ("schema", "public") | ("sslnegotiation" | "supa", _) => {}
            // They configure an application's own pool.
            ("connection_limit" | "pool_timeout" | "reconnect", _) | ("charset", "utf8mb4") => {}
            ("options", text) if text.starts_with("endpoint=") && !text.contains(' ') => {}
            (name, _) => {
                self.has_driver_mode |= ["ssl", "usessl", "requiressl", "verifyservercertificate"].contains(&name);
                self.others.push(pair.to_owned());
            }
        }
    }

    /// Adds what libpq takes from the environment.
    pub(super) fn inherit(&mut self, variable: impl Fn(&str) -> Option<String>) {
        let encoded = |text: String| utf8_percent_encode(&text, NON_ALPHANUMERIC).to_string();
        let set = |name: &str| variable(name).filter(|value| !value.is_empty());
        if self.mode.is_none() && !self.has_driver_mode {
            self.mode = set("PGSSLMODE").map(encoded);
        }
        self.needs_verification |= !self.has_channel_binding && set("PGCHANNELBINDING").as_deref() == Some("require");
        let verifies = self.needs_verification || matches!(self.tls(), Some(TlsMode::VerifyCa | TlsMode::VerifyFull));
        let usual_file =
            || set("HOME").map(|home| format!("{home}/.postgresql/root.crt")).filter(|path| std::path::Path::new(path).exists());
        let named = set("PGSSLROOTCERT")
            .filter(|roots| verifies || self.tls() == Some(TlsMode::Require) || self.mode.is_none() && roots == SYSTEM_ROOTS);
        let reads_file = verifies || self.tls() == Some(TlsMode::Require);
        self.roots = self.roots.take().or_else(|| named.or_else(|| usual_file().filter(|_| reads_file)).map(encoded));
    }

    /// The query of the JDBC URL, in which `roots_name` takes the trusted certificates.
    pub(super) fn into_query(mut self, roots_name: &str) -> String {
        let has_system_roots = self.roots.as_deref() == Some(SYSTEM_ROOTS);
        let is_weak = self.mode.is_none() || matches!(self.tls(), Some(TlsMode::Prefer | TlsMode::Require));
        if is_weak && (self.needs_verification || has_system_roots) {
            self.mode = Some("verify-full".to_owned());
        } else if self.tls() == Some(TlsMode::Require) && self.roots.is_some() {
            // As in libpq.
            self.mode = Some("verify-ca".to_owned());
        }
        if matches!(self.tls(), Some(TlsMode::VerifyCa | TlsMode::VerifyFull)) || self.needs_verification {
            self.roots.get_or_insert_with(|| SYSTEM_ROOTS.to_owned());
        }
        // Anyone can get a certificate for a host of their own from the system's authorities.
        if self.tls() == Some(TlsMode::VerifyCa) && self.roots.as_deref() == Some(SYSTEM_ROOTS) {
            self.mode = Some("verify-full".to_owned());
        }
        self.others.extend(self.mode.map(|mode| format!("sslmode={mode}")));
        self.others.extend(self.roots.map(|roots| format!("{roots_name}={roots}")));
        self.others.join("&")
    }

    fn tls(&self) -> Option<TlsMode> {
        TlsMode::parse(&decode(self.mode.as_ref()?))
    }
}
