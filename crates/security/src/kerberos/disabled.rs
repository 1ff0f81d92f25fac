//! Replaces the `kerberos` module in a build without that feature or outside Unix. A configuration that needs it is refused.

#[path = "error.rs"]
mod error;

pub use self::error::KerberosError;
use crate::sasl::Nonce;
use crate::{ConfigError, Options, ReadFile};

/// The mechanism's SASL name.
pub const MECHANISM: &str = "GSSAPI";

/// Has no values.
#[derive(Debug, Clone)]
pub enum Initiator {}

/// Has no values.
#[derive(Debug)]
pub enum ClientExchange {}

impl Initiator {
    pub(crate) fn load(_: &Options, _: &[&str], _: ReadFile<'_>) -> Result<Self, ConfigError> {
        const WHAT: &str = "GSSAPI (Kerberos), which is also the default,";
        Err(match cfg!(unix) {
            true => ConfigError::missing_feature("sasl.mechanism", WHAT, "kerberos"),
            false => ConfigError::new("sasl.mechanism", format_args!("{WHAT} is supported only on Unix")),
        })
    }

    pub(crate) fn has_settings_of(&self, _: &Self) -> bool {
        match *self {}
    }

    /// Cannot be called.
    pub async fn start(&self, _: &str, _: &Nonce) -> Result<ClientExchange, KerberosError> {
        match *self {}
    }
}

impl ClientExchange {
    /// Cannot be called.
    pub fn first_message(&self) -> &[u8] {
        match *self {}
    }

    /// Cannot be called.
    pub fn on_refusal(&self) {
        match *self {}
    }

    /// Cannot be called.
    pub fn step(&mut self, _: &[u8]) -> Result<Option<Vec<u8>>, KerberosError> {
        match *self {}
    }
}
