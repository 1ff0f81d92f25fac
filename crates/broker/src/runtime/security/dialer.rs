//! Opens connections to other nodes, with the TLS and SASL configuration of the listener that they lead to.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_client::wire::Login;
use milena_os::Os;
use milena_os::net::Stream;
use milena_security::Identity;
use milena_security::sasl::{Credentials, Exchange, Nonce};

use super::{Listener, Security, load};
use crate::runtime::tls::TlsSession;
use crate::runtime::transport::Transport;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Dialer {
    security: Security,
    /// `None` for PLAINTEXT.
    listener: Option<Arc<Listener>>,
}

impl Dialer {
    pub(super) fn new(security: Security, listener: Option<Arc<Listener>>) -> Self {
        Self { security, listener }
    }

    pub(crate) fn os(&self) -> &Os {
        &self.security.0.os
    }

    pub(crate) fn security(&self) -> &Security {
        &self.security
    }

    /// Performs the TLS handshake with `host`, if the listener has TLS.
    pub(crate) async fn encrypt(&self, stream: Stream, host: &str) -> io::Result<Transport> {
        let mut transport = Transport::plain(stream);
        let Some(listener) = &self.listener else { return Ok(transport) };
        let client = self.security.current(listener).await.client.clone().map_err(refused)?;
        if let Some(tls) = client.tls {
            transport.tls = Some(TlsSession::handshake(tls.connect(host)?, &transport.stream).await?);
        }
        Ok(transport)
    }

    /// Begins a SASL login to `host`, and returns it with its first frame; `None` if the listener has no SASL.
    pub(crate) async fn start_login(&self, host: &str, client_id: Bytes) -> io::Result<Option<(Login, Vec<u8>)>> {
        let Some(listener) = &self.listener else { return Ok(None) };
        let credentials = match self.security.current(listener).await.client.clone().map_err(refused)?.identity() {
            None => return Ok(None),
            Some(Identity::Sasl(credentials)) => credentials,
            Some(Identity::Kerberos(initiator)) => {
                let exchange = initiator.start(host, &nonce(self.os())).await.map_err(refused)?;
                return Ok(Some(Login::with_kerberos(exchange, client_id, Login::HIGHEST_VERSION)));
            }
        };
        let (os, may_block) = (self.os().clone(), credentials.may_block());
        let start = move || start(&os, &credentials);
        let started = if may_block { self.security.0.token_worker.run(start).await.map_err(io::Error::other)? } else { start() };
        Ok(Some(Login::new(started?, client_id, Login::HIGHEST_VERSION)))
    }

    /// Logs a refusal by either side, which only an operator can resolve. Callers retry often and log their failures at DEBUG.
    pub(crate) fn report(&self, address: &dyn std::fmt::Display, error: &io::Error) {
        const PAUSE: Duration = Duration::from_secs(10);
        let is_refusal = error.kind() == io::ErrorKind::PermissionDenied || milena_security::tls::is_refusal(error);
        let Some(listener) = self.listener.as_ref().filter(|_| is_refusal) else { return };
        if listener.refusals.claim(self.os().clock.monotonic(), PAUSE) {
            tracing::error!(listener = %listener.usage.name, %address, %error, "peer_authentication_failed");
        }
    }
}

fn start(os: &Os, credentials: &Credentials) -> io::Result<Exchange> {
    credentials.start(os.clock.now().0, &nonce(os), &|path| load::read(os, path)).map_err(refused)
}

fn nonce(os: &Os) -> Nonce {
    let mut nonce = Nonce::default();
    os.entropy.fill(&mut nonce);
    nonce
}

fn refused(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, error)
}
