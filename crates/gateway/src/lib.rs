//! What the HTTP services in front of a cluster share: the console, the schema registry and the HTTP proxy.
//!
//! The cluster decides each login ([`Logins`]) and what its address may do ([`Permissions`]), and the listener's certificate follows its files ([`Certificate`]). This crate does not
//! log. Each service passes a function that logs under its own event names.

mod certificate;
mod connection;
mod credentials;
mod encoding;
mod forwarded;
mod login;
mod permissions;
mod port;

pub use self::certificate::Certificate;
pub use self::connection::{CallerConnection, Security};
pub use self::credentials::{Credentials, Identity};
pub use self::encoding::{EncodingError, gunzip, is_gzip};
pub use self::forwarded::{BadForwardedFor, TRUSTED_GATEWAYS, TrustedGateways};
pub use self::login::{Caller, LoginError, Logins};
pub use self::permissions::{Fallback, Permissions};
pub use self::port::{Port, StartError};
pub use milena_admin::access::ResourceKind;
