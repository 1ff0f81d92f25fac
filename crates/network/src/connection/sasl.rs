//! The server side of one SASL exchange: checks a client's messages against the listener's users, the metadata, the key set or the keytab.

use std::sync::Arc;
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_control::cluster::user_connections::UserWatch;
use milena_control::controller::decoy_key;
use milena_engine::metadata::{Image, ScramMechanism, ScramUser};
use milena_node::runtime::security::{Loaded, ServerMechanism, Verifier};
use milena_node::runtime::waiters::Signal;
use milena_requests::api::context::Principal;
use milena_security::kerberos::{ServerExchange, ServerStep};
use milena_security::oauth::{TokenError, Validator};
use milena_security::sasl::scram::{self, Challenge, DEFAULT_ITERATIONS, Hash, Keys};
use milena_security::sasl::{Mechanism, Nonce, SaslError, oauthbearer};

use super::login::AuthenticationError;

#[derive(Debug)]
pub(super) struct Exchange {
    listener: Arc<Loaded>,
    /// Into the listener's mechanisms.
    index: usize,
    state: State,
    /// Of the users whose deletion ends a SCRAM login.
    pub(super) user_watch: Option<UserWatch>,
}

#[derive(Debug)]
enum State {
    First,
    /// With the image that the challenge came from, so that a password that is written again meanwhile does not fail the login.
    ScramFinal(Hash, Challenge, Arc<Image>),
    /// The client has been told, and must acknowledge that before the exchange fails.
    TokenRefused(TokenError),
    Kerberos(ServerExchange),
}

pub(super) enum Progress {
    Challenge(Vec<u8>),
    Done { message: Vec<u8>, principal: Principal, lifetime: Option<Duration> },
}

/// What a SCRAM proof is checked against, and what it proves.
struct Account {
    keys: Keys,
    principal: Principal,
    expires_at_ms: Option<i64>,
}

impl Exchange {
    /// `None` if the listener does not offer the mechanism.
    pub(super) fn new(listener: &Arc<Loaded>, mechanism: &str) -> Option<Self> {
        let index = listener.mechanisms.iter().position(|offer| offer.mechanism == mechanism)?;
        Some(Self { listener: Arc::clone(listener), index, state: State::First, user_watch: None })
    }

    pub(super) fn mechanism(&self) -> &'static str {
        self.offer().mechanism
    }

    /// `signal` is raised if the user is deleted later.
    pub(super) async fn step(&mut self, node: &NodeContext, signal: &Arc<Signal>, message: &[u8]) -> Result<Progress, AuthenticationError> {
        match (std::mem::replace(&mut self.state, State::First), &self.offer().verifier) {
            (State::First, Verifier::Plain(users)) => {
                let user = users.authenticate(message).map_err(|error| failure_of(users.named_in(message), error))?;
                Ok(self.done(node, Vec::new(), Principal::user(user), None))
            }
            (State::First, Verifier::Scram(hash)) => {
                let hash = *hash;
                let first = scram::ClientFirst::parse(message)?;
                self.user_watch = Some(node.cluster.user_connections.watch(users_behind(node, &first), signal));
                let image = node.cluster.credentials.image();
                let challenge = challenge(node, &image, hash, first);
                let message = challenge.message().to_vec();
                self.state = State::ScramFinal(hash, challenge, image);
                Ok(Progress::Challenge(message))
            }
            (State::ScramFinal(hash, challenge, image), _) => {
                let is_deleted = self.user_watch.as_ref().is_some_and(UserWatch::is_deleted);
                let account = account(node, &image, hash, challenge.client_first()).filter(|_| !is_deleted);
                let first = challenge.client_first();
                let user = (account.is_some() && !first.is_token).then_some(first.user.as_str());
                let message = challenge.verify(message, account.as_ref().map(|it| &it.keys)).map_err(|error| failure_of(user, error))?;
                let Account { principal, expires_at_ms, .. } = account.ok_or(SaslError::InvalidCredentials)?;
                Ok(self.done(node, message, principal, expires_at_ms))
            }
            (State::First, Verifier::OAuthBearer(validator)) => self.check_token(node, &Arc::clone(validator), message).await,
            (State::TokenRefused(error), _) => Err(error.into()),
            (State::First, Verifier::Kerberos(acceptor)) => {
                let step = acceptor.accept(message).await?;
                Ok(self.on_kerberos_step(node, step))
            }
            (State::Kerberos(exchange), _) => Ok(self.on_kerberos_step(node, exchange.step(message)?)),
        }
    }

    /// As in Kafka, the session outlasts the ticket.
    fn on_kerberos_step(&mut self, node: &NodeContext, step: ServerStep) -> Progress {
        match step {
            ServerStep::Challenge(message, exchange) => {
                self.state = State::Kerberos(exchange);
                Progress::Challenge(message)
            }
            ServerStep::Done(user) => self.done(node, Vec::new(), Principal::user(user), None),
        }
    }

    async fn check_token(
        &mut self,
        node: &NodeContext,
        validator: &Arc<Validator>,
        message: &[u8],
    ) -> Result<Progress, AuthenticationError> {
        let first = oauthbearer::ClientFirst::parse(message)?;
        node.cluster.security.refresh_keys(validator, &first.token).await;
        if validator.missing_keys().is_some() {
            return Err(AuthenticationError::NoKeys);
        }
        match validator.validate(node.now().wall.get(), &first.token) {
            Ok(subject) if first.authorization_id.is_some_and(|id| id != subject.name) => Err(SaslError::OtherAuthorizationId.into()),
            Ok(subject) => {
                let mut principal = Principal::user(subject.name);
                principal.login.groups = subject.groups;
                Ok(self.done(node, Vec::new(), principal, Some(subject.expires_at_ms)))
            }
            Err(error) => {
                self.state = State::TokenRefused(error);
                Ok(Progress::Challenge(oauthbearer::INVALID_TOKEN.into()))
            }
        }
    }

    /// The session ends with the credential, or after `connections.max.reauth.ms`.
    fn done(&self, node: &NodeContext, message: Vec<u8>, principal: Principal, expires_at_ms: Option<i64>) -> Progress {
        // Java clients convert the lifetime to nanoseconds, and to them 0 means no limit.
        let clamped = |ms: i64| Duration::from_millis(ms.clamp(1, i64::MAX / 4_000_000).unsigned_abs());
        let remaining = expires_at_ms.map(|at| clamped(at.saturating_sub(node.now().wall.get())));
        Progress::Done { message, principal, lifetime: remaining.into_iter().chain(self.offer().max_session).min() }
    }

    fn offer(&self) -> &ServerMechanism {
        &self.listener.mechanisms[self.index]
    }
}

/// The user who logs in, or the owner and the requester of its token.
fn users_behind(node: &NodeContext, first: &scram::ClientFirst) -> Vec<String> {
    if !first.is_token {
        return vec![first.user.clone()];
    }
    let image = node.cluster.credentials.image();
    let principals = image.delegation_token(&first.user).into_iter().flat_map(|token| [&token.owner, &token.requester]);
    principals.filter_map(|principal| principal.strip_prefix("User:")).map(str::to_owned).collect()
}

/// An unknown user gets a salt and an iteration count that resemble a stored credential's, and are the same on every node.
fn challenge(node: &NodeContext, image: &Image, hash: Hash, first: scram::ClientFirst) -> Challenge {
    let mut nonce = Nonce::default();
    node.os.entropy.fill(&mut nonce);
    if first.is_token {
        let salt = token_salt(node, &first.user);
        return Challenge::new(hash, first, &salt, DEFAULT_ITERATIONS, &nonce);
    }
    let user = scram_user(hash, &first);
    let model = image.scram_credentials().find(|(other, _)| other.mechanism == user.mechanism).map(|(_, credential)| credential);
    // The key must not derive from a password: a stranger could test guesses against the result.
    let (key, name) = (decoy_key::of(image).unwrap_or(&node.cluster.id), format!("{} {}", Mechanism::Scram(hash), user.name));
    let decoy = scram::derived_salt(key.as_bytes(), &name, model.map(|model| &*model.salt));
    let stored = image.scram_credential(&user);
    let iterations = stored.or(model).map_or(DEFAULT_ITERATIONS, |credential| credential.iterations.unsigned_abs());
    Challenge::new(hash, first, stored.map_or(&decoy[..], |stored| &stored.salt), iterations, &nonce)
}

fn account(node: &NodeContext, image: &Image, hash: Hash, first: &scram::ClientFirst) -> Option<Account> {
    if !first.is_token {
        let stored = image.scram_credential(&scram_user(hash, first))?;
        let keys = Keys { stored_key: stored.stored_key.to_vec(), server_key: stored.server_key.to_vec() };
        let mut principal = Principal::user(first.user.clone());
        principal.login.has_scram_password = true;
        return Some(Account { keys, principal, expires_at_ms: None });
    }
    let token = image.delegation_token(&first.user).filter(|token| !token.is_expired(node.now().wall))?;
    let password = node.cluster.security.token_key()?.password(&token.id);
    let derive = || hash.keys(&hash.salted_password(password.expose().as_bytes(), &token_salt(node, &token.id), DEFAULT_ITERATIONS));
    let keys = node.cluster.security.token_keys(&token.id, hash, derive);
    let principal = Principal { token_authenticated: true, ..Principal::user(token.owner.strip_prefix("User:")?.to_owned()) };
    Some(Account { keys, principal, expires_at_ms: Some(token.expires_at.get()) })
}

/// `user` is `None` unless the client has named an existing one.
fn failure_of(user: Option<&str>, error: SaslError) -> AuthenticationError {
    user.map_or(error.into(), |user| AuthenticationError::OfUser { principal: Principal::user(user.to_owned()).to_string(), error })
}

fn token_salt(node: &NodeContext, token_id: &str) -> Vec<u8> {
    scram::derived_salt(node.cluster.id.as_bytes(), token_id, None)
}

fn scram_user(hash: Hash, first: &scram::ClientFirst) -> ScramUser {
    let mechanism = match hash {
        Hash::Sha256 => ScramMechanism::Sha256,
        Hash::Sha512 => ScramMechanism::Sha512,
    };
    ScramUser { name: first.user.clone(), mechanism }
}
