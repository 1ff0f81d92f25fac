//! Replaces the `tls` module in a build without that feature. A configuration that needs it is refused.

#[path = "stream.rs"]
mod stream;

use std::convert::Infallible;
use std::io;

pub use self::stream::ClientStream;
use crate::{ConfigError, Options, ReadFile};

/// Has no values in this build.
#[derive(Debug, Clone)]
pub struct ClientTls(Infallible);

impl ClientTls {
    /// Always fails in this build.
    pub fn load(_: &Options, _: ReadFile<'_>) -> Result<Self, ConfigError> {
        Err(ConfigError::missing_feature("security.protocol", "TLS", "tls"))
    }

    /// The subject of the client's own certificate.
    pub fn subject(&self) -> Option<&str> {
        match self.0 {}
    }

    async fn handshake(&self, _: tokio::net::TcpStream, _: &str) -> io::Result<ClientStream> {
        match self.0 {}
    }
}

/// Always false in this build.
pub fn is_refusal(_: &io::Error) -> bool {
    false
}

/// Returns `error` unchanged in this build.
pub fn explain(error: io::Error) -> io::Error {
    error
}
