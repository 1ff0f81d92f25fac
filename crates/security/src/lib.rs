//! TLS and SASL for the broker and the client, configured by Kafka's option names.
//!
//! Callers pass in the time, SASL nonces and a function that reads files, so the broker can take them from its `Os`. Two things
//! bypass that: rustls uses the system's clock and randomness, and `oauth` makes blocking HTTP requests.
//!
//! Deliberately absent: Kafka's request framing, stored credentials, access control, and Kerberos.
//!
//! The Cargo features `tls`, `keystores`, `oauth` and `scram` are on by default. `scram` also covers delegation tokens and the server
//! side of PLAIN, which use the same cryptography library.
//!
//! Invariants
//! - S1: no error message or `Debug` output contains a password, key or token.
//! - S2: an option that cannot be honoured is an error, never a weaker setting.
//! - S3: parsers of untrusted input do not panic, and run in time linear in its length.
//!
//! Reading order: [`Options`], [`ClientSecurity`], [`tls`], [`jaas`], [`sasl`], [`oauth`], [`delegation`].

mod ambient;
mod client;
#[cfg(feature = "scram")]
pub mod delegation;
mod host;
pub mod jaas;
#[cfg_attr(not(feature = "oauth"), path = "oauth/disabled.rs")]
pub mod oauth;
mod options;
pub mod sasl;
#[cfg_attr(not(feature = "tls"), path = "tls/disabled.rs")]
pub mod tls;

pub use ambient::apply_jvm_flags;
pub use client::ClientSecurity;
pub use host::SystemHost;
pub use options::{ConfigError, MAX_FILE_BYTES, Options, ReadFile, Secret, read_file};
