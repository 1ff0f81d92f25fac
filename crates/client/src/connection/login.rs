//! Authenticates a connection with SASL, when it opens and before its session ends (KIP-368).

use std::sync::Arc;

use bytes::Bytes;
use milena_protocol::ApiKey;
use milena_protocol::messages::api_versions_response::ApiVersionsResponse;
use milena_security::read_file;
use milena_security::sasl::{Credentials, Exchange, Nonce};
use tokio::time::Instant;

use crate::wire::{Login, LoginError, LoginStep};
use crate::{Error, ErrorKind, Result, wall_clock_ms};

#[derive(Debug, Clone)]
pub(super) struct Authenticator {
    credentials: Arc<Credentials>,
    client_id: Bytes,
    /// Of SaslAuthenticate.
    version: i16,
}

/// A login in progress.
#[derive(Debug)]
pub(super) struct Attempt {
    login: Login,
    started: Instant,
}

pub(super) enum Next {
    Send(Vec<u8>),
    /// With the time at which to log in again.
    Done(Option<Instant>),
}

impl Authenticator {
    pub(super) fn new(credentials: Arc<Credentials>, client_id: Bytes, versions: &ApiVersionsResponse) -> Result<Self> {
        let api = versions.api_keys.iter().find(|api| api.api_key == ApiKey::SaslAuthenticate.code());
        let unsupported = || Error::new(ErrorKind::UnsupportedVersion, "the server does not support SASL, or is older than Kafka 1.0");
        Ok(Self { credentials, client_id, version: api.ok_or_else(unsupported)?.max_version })
    }

    /// Returns the attempt and its first frame.
    pub(super) async fn begin(self) -> Result<(Attempt, Vec<u8>)> {
        let (credentials, may_block) = (Arc::clone(&self.credentials), self.credentials.may_block());
        let start = move || start(&credentials);
        let exchange = if may_block { tokio::task::spawn_blocking(start).await.map_err(|_| Error::closed())? } else { start() }?;
        let (login, frame) = Login::new(exchange, self.client_id, self.version);
        Ok((Attempt { login, started: Instant::now() }, frame))
    }
}

impl Attempt {
    pub(super) fn on_response(&mut self, frame: &Bytes) -> Result<Next> {
        match self.login.on_response(frame) {
            Ok(LoginStep::Send(frame)) => Ok(Next::Send(frame)),
            Ok(LoginStep::Done { renew_after }) => Ok(Next::Done(renew_after.and_then(|after| self.started.checked_add(after)))),
            Err(LoginError::Response(error)) => Err(Error::new(ErrorKind::Protocol, format!("SASL login: {error}"))),
            Err(LoginError::Refused { code, message }) => Err(Error::broker(code, Some(message)).with_kind(ErrorKind::Authentication)),
            Err(error) => Err(Error::new(ErrorKind::Authentication, error.to_string())),
        }
    }
}

fn start(credentials: &Credentials) -> Result<Exchange> {
    let mut nonce = Nonce::default();
    getrandom::fill(&mut nonce).map_err(|error| Error::new(ErrorKind::Authentication, format!("no random numbers: {error}")))?;
    credentials.start(wall_clock_ms(), &nonce, &read_file).map_err(|error| {
        let kind = if error.is_transient() { ErrorKind::Connection } else { ErrorKind::Authentication };
        Error::new(kind, format!("cannot obtain an OAuth token: {error}"))
    })
}
