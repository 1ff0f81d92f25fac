//! Opens connections to other nodes, with the TLS and SASL configuration of the listener that they lead to, or to the
//! source of a link.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_client::wire::Login;
use milena_os::Os;
use milena_os::net::Stream;
use milena_os::thread::Worker;
use milena_security::sasl::{Credentials, Exchange, Nonce};
use milena_security::tls::Expiry;
use milena_security::{ClientSecurity, Identity};

use super::{Listener, Security, load};
use crate::runtime::tls::TlsSession;
use crate::runtime::transport::Transport;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Dialer {
    security: Security,
    /// `None` for PLAINTEXT.
    listener: Option<Arc<Listener>>,
    /// For the source of a link, in place of `listener`.
    other_cluster: Option<Arc<OtherCluster>>,
    /// The version of SaslAuthenticate. `None` skips the login.
    sasl_version: Option<i16>,
}

/// A client's configuration, with the only files that it may read.
struct OtherCluster {
    client: ClientSecurity,
    files: Files,
    /// Runs token requests.
    worker: Worker,
}

impl std::fmt::Debug for OtherCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OtherCluster").finish_non_exhaustive()
    }
}

type Files = BTreeMap<PathBuf, Vec<u8>>;

fn read_given(files: &Files, path: &Path) -> io::Result<Vec<u8>> {
    let missing = || io::Error::new(io::ErrorKind::NotFound, "a link can use only the files that were stored with it");
    files.get(path).cloned().ok_or_else(missing)
}

impl Security {
    /// Opens connections to another cluster, with a client's `options`.
    pub async fn to_other_cluster(&self, options: BTreeMap<String, String>, files: Files) -> io::Result<Dialer> {
        let worker = if options.is_empty() { Worker::Inline } else { self.0.os.worker("link-login", super::WORKER_DEPTH)? };
        let load = move || (ClientSecurity::load(&options.into_iter().collect(), &|path| read_given(&files, path)), files);
        let (client, files) = worker.run(load).await.map_err(io::Error::other)?;
        let other_cluster = Some(Arc::new(OtherCluster { client: client.map_err(refused)?, files, worker }));
        Ok(Dialer { other_cluster, ..Dialer::new(self.clone(), None) })
    }
}

impl Dialer {
    pub(super) fn new(security: Security, listener: Option<Arc<Listener>>) -> Self {
        Self { security, listener, other_cluster: None, sasl_version: Some(Login::HIGHEST_VERSION) }
    }

    /// A copy that logs in with this version of SaslAuthenticate, or not at all.
    pub fn with_sasl_version(&self, sasl_version: Option<i16>) -> Self {
        Self { sasl_version, ..self.clone() }
    }

    pub fn logs_in_to_other_cluster(&self) -> bool {
        self.other_cluster.as_ref().is_some_and(|other| other.client.identity().is_some())
    }

    /// The first expiry in each store that is used for another cluster.
    pub fn expiries_for_other_cluster(&self) -> Vec<Expiry> {
        let tls = self.other_cluster.iter().filter_map(|other| other.client.tls.as_ref());
        tls.flat_map(|tls| tls.expiries().iter().chain(tls.key_expiry())).cloned().collect()
    }

    async fn client(&self) -> io::Result<Option<ClientSecurity>> {
        match &self.listener {
            Some(listener) => self.security.current(listener).await.client.clone().map(Some).map_err(refused),
            None => Ok(self.other_cluster.as_ref().map(|other| other.client.clone())),
        }
    }

    pub fn os(&self) -> &Os {
        &self.security.0.os
    }

    pub fn security(&self) -> &Security {
        &self.security
    }

    /// Performs the TLS handshake with `host`, if the listener has TLS.
    pub(crate) async fn encrypt(&self, stream: Stream, host: &str) -> io::Result<Transport> {
        let mut transport = Transport::plain(stream);
        if let Some(tls) = self.client().await?.and_then(|client| client.tls) {
            transport.tls = Some(TlsSession::handshake(tls.connect(host)?, &transport.stream).await?);
        }
        Ok(transport)
    }

    /// Begins a SASL login to `host`, and returns it with its first frame; `None` if the listener has no SASL.
    pub(crate) async fn start_login(&self, host: &str, client_id: Bytes) -> io::Result<Option<(Login, Vec<u8>)>> {
        let Some(version) = self.sasl_version else { return Ok(None) };
        let credentials = match self.client().await?.and_then(|client| client.identity()) {
            None => return Ok(None),
            Some(Identity::Sasl(credentials)) => credentials,
            Some(Identity::Kerberos(initiator)) => {
                let exchange = initiator.start(host, &nonce(self.os())).await.map_err(refused)?;
                return Ok(Some(Login::with_kerberos(exchange, client_id, version)));
            }
        };
        let (os, may_block) = (self.os().clone(), credentials.may_block());
        let (other, worker) =
            (self.other_cluster.clone(), self.other_cluster.as_ref().map_or(&self.security.0.token_worker, |it| &it.worker));
        let start = move || start(&os, &credentials, other.as_deref());
        let started = if may_block { worker.run(start).await.map_err(io::Error::other)? } else { start() };
        Ok(Some(Login::new(started?, client_id, version)))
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

fn start(os: &Os, credentials: &Credentials, other: Option<&OtherCluster>) -> io::Result<Exchange> {
    let read = |path: &Path| other.map_or_else(|| load::read(os, path), |other| read_given(&other.files, path));
    credentials.start(os.clock.now().0, &nonce(os), &read).map_err(refused)
}

fn nonce(os: &Os) -> Nonce {
    let mut nonce = Nonce::default();
    os.entropy.fill(&mut nonce);
    nonce
}

fn refused(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, error)
}
