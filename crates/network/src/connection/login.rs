//! Authenticates a connection of a secured listener before it is served, and again when its SASL session ends (KIP-368).
//!
//! Invariants
//! - L1: before the login completes only ApiVersions reaches a handler, and after the session has ended no request does.
//! - L2: a login takes at most `milena.request.stall.timeout.ms`, and none of the request memory that authenticated clients depend on.
//! - L3: a failure is reported `connection.failed.authentication.delay.ms` after its request, whatever the check cost.
//! - L4: a stalled login gives up its memory and its connection slot when a newer one needs them.
//!
//! Source: KIP-43, KIP-152, KIP-306, KIP-368; semantics rules 7, 71, 137, 138.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS;
use milena_engine::types::Monotonic;
use milena_node::runtime::security::{Loaded, LoginProgress, PendingLogins};
use milena_node::runtime::tls::TlsSession;
use milena_protocol::api::{self as wire, ApiKey};
use milena_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use milena_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use milena_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use milena_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;
use milena_protocol::{Cursor, ErrorCode};
use milena_requests::api::context::{ListenerKind, Principal};
use milena_requests::audit::event::Actor;
use milena_requests::audit::sampler::{Happening, Sample};
use milena_security::kerberos::{self, KerberosError};
use milena_security::sasl::SaslError;
use milena_security::tls::{ServerTls, UnmappedSubject};

use super::head::Head;
use super::sasl::{Exchange, Progress};
use super::{Connection, End, silence};

/// `Connection::session_ends` while requests are refused, and for a session without an end.
const ENDED: Monotonic = Monotonic(Duration::ZERO);
pub(super) const NEVER: Monotonic = Monotonic(Duration::MAX);

/// Why a client is not, or no longer, authenticated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AuthenticationError {
    #[error("TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error(transparent)]
    Subject(#[from] UnmappedSubject),
    #[error("the login did not complete within {0:?} (milena.request.stall.timeout.ms)")]
    TimedOut(Duration),
    #[error("a frame of {size} bytes during the login; sasl.server.max.receive.size allows {limit}")]
    TooLarge { size: i64, limit: usize },
    #[error("too many large login requests are in progress")]
    NoMemory,
    /// A connection limit was reached.
    #[error("the login stalled, and a newer connection needed its slot")]
    Evicted,
    #[error("unexpected request before the SASL login completed")]
    NotAuthenticated,
    #[error("the SASL session ended without re-authentication")]
    SessionEnded,
    #[error("the SASL mechanism is not in sasl.enabled.mechanisms")]
    Mechanism,
    #[error("re-authentication cannot change the principal or the mechanism")]
    OtherIdentity,
    #[error(transparent)]
    Sasl(#[from] SaslError),
    /// A failed login of an existing user. The client gets the same message as for an unknown one.
    #[error("{error}")]
    OfUser { principal: String, error: SaslError },
    #[error(transparent)]
    Token(#[from] milena_security::oauth::TokenError),
    /// The connection is closed without a response, because clients retry that but give up after a refusal.
    #[error("this node has not fetched the identity provider's keys yet")]
    NoKeys,
    /// The client's Kerberos ticket or principal is not acceptable.
    #[error(transparent)]
    Kerberos(#[from] KerberosError),
}

/// The SASL state of a connection.
#[derive(Debug, Default)]
pub(super) struct Sasl {
    /// Present between a handshake and the end of its exchange.
    exchange: Option<Exchange>,
    /// After SaslHandshake version 0, messages come without request headers.
    is_unframed: bool,
    /// The mechanism of the completed login.
    mechanism: Option<&'static str>,
}

impl Connection {
    /// Performs the TLS handshake and the SASL login that the listener requires.
    pub(super) async fn log_in(&mut self) -> Result<(), End> {
        let (node, scope) = (Arc::clone(&self.node), self.scope.clone());
        let limit = node.config.connections.request_stall_timeout;
        // Controllers keep a silent connection to this listener, to notice when the broker dies.
        let is_watched = *self.facts.listener == node.config.inter_broker_listener;
        let (mut progress, mut evicted) = self.pending_logins().enter(node.monotonic().0, is_watched);
        tokio::select! {
            biased;
            _ = &mut evicted => return Err(AuthenticationError::Evicted.into()),
            ready = self.stream.stream.has_input() => ready?,
            _ = scope.stopping(&node).begun() => return Err(End::Stopping),
            () = silence(&node, if is_watched { node.config.connections.max_idle } else { Some(limit) }) => return Err(End::Idle),
        }
        tokio::select! {
            biased;
            _ = scope.stopping(&node).begun() => Err(End::Stopping),
            () = silence(&node, Some(limit)) => Err(AuthenticationError::TimedOut(limit).into()),
            _ = evicted => Err(AuthenticationError::Evicted.into()),
            outcome = self.authenticate(&mut progress) => outcome.map_err(|end| match end {
                End::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => End::ClosedByClient,
                other => other,
            }),
        }
    }

    /// Fails once the user behind a client's login has been deleted. A node could not connect again, so its connections stay.
    pub(super) fn check_user(&mut self) -> Result<(), End> {
        if self.user_watch.take_if(|watch| watch.is_deleted()).is_none() {
            return Ok(());
        }
        let is_between_nodes =
            self.scope.kind() == ListenerKind::Controller || *self.facts.listener == self.node.config.inter_broker_listener;
        if is_between_nodes && self.caller.has_acted_as_node() {
            return Ok(());
        }
        tracing::info!(peer = %self.facts.peer, principal = self.caller.principal().to_string(), "deleted_user_disconnected");
        Err(End::UserDeleted)
    }

    /// Whether `frame` must go to [`Connection::on_login_frame`] instead of a handler.
    pub(super) fn is_for_login(&self, frame: &[u8]) -> bool {
        self.sasl.is_some() && (has_key(frame, ApiKey::SaslHandshake) || self.node.monotonic() >= self.session_ends)
    }

    /// Takes one frame of a login or re-authentication, and queues its response.
    pub(super) async fn on_login_frame(&mut self, frame: &[u8]) -> Result<(), End> {
        let began = self.node.monotonic();
        let outcome = self.dispatch(frame).await;
        if let Err(End::Authentication(_)) = outcome {
            let delay = self.node.config.settings.get(CONNECTION_FAILED_AUTHENTICATION_DELAY_MS);
            self.node.os.clock.sleep_until((began + Duration::from_millis(delay.unsigned_abs().into())).0).await;
        }
        outcome
    }

    async fn authenticate(&mut self, progress: &mut LoginProgress) -> Result<(), End> {
        progress.wait_for_server();
        let listener = self.listener_security().await;
        progress.wait_for_client(self.node.monotonic().0);
        let subject = match &listener.tls {
            Some(tls) => self.accept_tls(tls).await?,
            None => Ok(None),
        };
        if listener.mechanisms.is_empty() {
            self.admit(subject.map_err(AuthenticationError::from)?.map_or(Principal::ANONYMOUS, Principal::user), "TLS", NEVER);
            return Ok(());
        }
        (self.sasl, self.session_ends) = (Some(Box::default()), ENDED);
        progress.wait_for_client(self.node.monotonic().0);
        while self.sasl.as_ref().is_some_and(|sasl| sasl.mechanism.is_none()) {
            let mut prefix = [0; 4];
            self.stream.read_exact(&mut prefix).await?;
            let size = check_size(i32::from_be_bytes(prefix).into(), &listener)?;
            let mut memory = self.pending_logins().reserve(size).ok_or(AuthenticationError::NoMemory)?;
            let receive = async {
                let mut frame = vec![0; size];
                self.stream.read_exact(&mut frame).await?;
                progress.wait_for_server();
                self.on_login_frame(&frame).await
            };
            tokio::select! {
                biased;
                () = memory.evicted() => return Err(AuthenticationError::NoMemory.into()),
                received = receive => received?,
            }
            progress.wait_for_client(self.node.monotonic().0);
            self.send().await?;
        }
        Ok(())
    }

    /// Returns the user that the client's certificate names.
    async fn accept_tls(&mut self, tls: &ServerTls) -> Result<Result<Option<String>, UnmappedSubject>, End> {
        let session = TlsSession::handshake(tls.accept()?, &self.stream.stream).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => AuthenticationError::Tls(error).into(),
            _ => End::Io(error),
        })?;
        Ok(tls.user_of(self.stream.tls.insert(session).connection()))
    }

    async fn dispatch(&mut self, frame: &[u8]) -> Result<(), End> {
        let sasl = self.sasl_mut();
        if sasl.is_unframed {
            let (message, _) = self.advance(frame).await?;
            // GSSAPI has no final message, where the other mechanisms have an empty one.
            if self.sasl_mut().mechanism != Some(kerberos::MECHANISM) {
                self.output.push_unframed(&message);
            }
            return Ok(());
        }
        match (sasl.exchange.is_some(), sasl.mechanism.is_some()) {
            (false, _) if has_key(frame, ApiKey::SaslHandshake) => self.on_handshake(frame).await,
            (true, _) if has_key(frame, ApiKey::SaslAuthenticate) => self.on_authenticate(frame).await,
            (false, false) if has_key(frame, ApiKey::ApiVersions) => self.handle_frame(frame).await,
            (false, true) => Err(AuthenticationError::SessionEnded.into()),
            _ => Err(AuthenticationError::NotAuthenticated.into()),
        }
    }

    async fn on_handshake(&mut self, frame: &[u8]) -> Result<(), End> {
        let (Head { key, version, correlation_id, body, .. }, listener) = (Head::parse(frame)?, self.listener_security().await);
        let request = SaslHandshakeRequest::decode(&mut cursor(&frame[body..]), version);
        let name = request.map_err(|error| End::Decode { key, version, error })?.mechanism;
        self.node.metrics.requests.count(key, version);
        let established = self.sasl_mut().mechanism;
        let (error, outcome) = match Exchange::new(&listener, &name) {
            None => (ErrorCode::UnsupportedSaslMechanism, Err(AuthenticationError::Mechanism)),
            Some(exchange) if established.is_some_and(|mechanism| mechanism != exchange.mechanism() || version == 0) => {
                (ErrorCode::IllegalSaslState, Err(AuthenticationError::OtherIdentity))
            }
            Some(exchange) => (ErrorCode::None, Ok(exchange)),
        };
        let mechanisms = listener.mechanisms.iter().map(|offer| offer.mechanism.to_owned()).collect();
        let response = SaslHandshakeResponse { error_code: error.code(), mechanisms };
        let encoder = self.output.begin_frame(correlation_id, wire::response_header_version(key, version));
        response.encode(encoder, version).map_err(|error| End::Encode { key, version, error })?;
        self.output.end_frame();
        *self.sasl_mut() = Sasl { exchange: Some(outcome?), is_unframed: version == 0, mechanism: established };
        self.session_ends = ENDED;
        Ok(())
    }

    async fn on_authenticate(&mut self, frame: &[u8]) -> Result<(), End> {
        let Head { key, version, correlation_id, body, .. } = Head::parse(frame)?;
        check_size(i64::try_from(frame.len()).unwrap_or(i64::MAX), &*self.listener_security().await)?;
        let request = SaslAuthenticateRequest::decode(&mut cursor(&frame[body..]), version);
        let request = request.map_err(|error| End::Decode { key, version, error })?;
        self.node.metrics.requests.count(key, version);
        let outcome = self.advance(&request.auth_bytes).await;
        let response = match &outcome {
            Ok((message, lifetime)) => SaslAuthenticateResponse {
                error_message: None,
                auth_bytes: message.clone().into(),
                session_lifetime_ms: lifetime.map_or(0, |lifetime| i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX)),
                ..Default::default()
            },
            Err(AuthenticationError::NoKeys) => return Err(AuthenticationError::NoKeys.into()),
            Err(error) => SaslAuthenticateResponse {
                error_code: ErrorCode::SaslAuthenticationFailed.code(),
                error_message: Some(match error {
                    // The reason is logged. It would tell a stranger how the listener is configured.
                    AuthenticationError::Token(_) => "Authentication failed: invalid token".to_owned(),
                    AuthenticationError::Kerberos(_) => {
                        "Authentication failed: the Kerberos ticket was refused; the broker logs the reason".to_owned()
                    }
                    other => format!("Authentication failed: {other}"),
                }),
                ..Default::default()
            },
        };
        let encoder = self.output.begin_frame(correlation_id, wire::response_header_version(key, version));
        response.encode(encoder, version).map_err(|error| End::Encode { key, version, error })?;
        self.output.end_frame();
        Ok(outcome.map(drop)?)
    }

    /// Passes a client's message to the exchange. Returns the server's message and, after the last one, the session's lifetime.
    async fn advance(&mut self, message: &[u8]) -> Result<(Vec<u8>, Option<Duration>), AuthenticationError> {
        let mut exchange = self.sasl_mut().exchange.take().ok_or(AuthenticationError::NotAuthenticated)?;
        match exchange.step(&self.node, &self.signal, message).await? {
            Progress::Challenge(message) => {
                self.sasl_mut().exchange = Some(exchange);
                Ok((message, None))
            }
            Progress::Done { message, principal, lifetime } => {
                if self.sasl_mut().mechanism.is_some() && principal.name != self.caller.principal().name {
                    return Err(AuthenticationError::OtherIdentity);
                }
                *self.sasl_mut() = Sasl { mechanism: Some(exchange.mechanism()), ..Sasl::default() };
                self.user_watch = exchange.user_watch.take();
                self.admit(principal, exchange.mechanism(), lifetime.map_or(NEVER, |lifetime| self.node.monotonic() + lifetime));
                Ok((message, lifetime))
            }
        }
    }

    fn admit(&mut self, principal: Principal, mechanism: &str, session_ends: Monotonic) {
        tracing::debug!(peer = %self.facts.peer, %principal, "authenticated");
        self.node.metrics.authentications.increment();
        self.broker.audit.note(&self.node, || Sample {
            actor: Actor::new(&principal.to_string(), Some(self.facts.peer.ip())),
            happening: Happening::Login { mechanism: mechanism.to_owned() },
        });
        self.caller.log_in_as(principal);
        (self.session_ends, self.last_heard) = (session_ends, self.node.monotonic());
    }

    fn listener_security(&self) -> impl Future<Output = Arc<Loaded>> + use<> {
        let (security, name) = (self.node.cluster.security.clone(), Arc::clone(&self.facts.listener));
        async move { security.of_listener(&name).await.expect("only connections of secured listeners log in") }
    }

    fn pending_logins(&self) -> &PendingLogins {
        self.node.cluster.security.pending_logins(&self.facts.listener).expect("only connections of secured listeners log in")
    }

    fn sasl_mut(&mut self) -> &mut Sasl {
        self.sasl.as_mut().expect("login frames occur only on SASL listeners")
    }
}

fn has_key(frame: &[u8], key: ApiKey) -> bool {
    frame.starts_with(&key.code().to_be_bytes())
}

fn check_size(size: i64, listener: &Loaded) -> Result<usize, AuthenticationError> {
    let limit = listener.max_login_bytes;
    usize::try_from(size).ok().filter(|size| *size <= limit).ok_or(AuthenticationError::TooLarge { size, limit })
}

/// A login request has one field, so it decodes to little more than its size.
fn cursor(body: &[u8]) -> Cursor<'_> {
    Cursor::new(body).with_memory(body.len() + 4096)
}
