//! Logins. The cluster decides them: the registry connects with the user's password or token.
//!
//! Failures must not delay valid logins. So requests with the same credentials share one attempt and its outcome, a user who has
//! logged in before does not queue behind unknown credentials, and guessing is slowed for each user name alone.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use milena_client::ErrorKind;
use milena_client::admin::Admin;
use milena_security::sasl::Mechanism;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{sleep_until, timeout};

use crate::access::{Authority, Session};
use crate::failure::{Code, Failure, Result};
use crate::lock;
use crate::settings::Login;

/// A changed password or ACL takes effect after at most this time.
const SESSION_LIFETIME: Duration = Duration::from_secs(30);
/// How long wrong credentials are refused without asking the cluster again.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(5);
const MAX_SESSIONS: usize = 256;
/// The size of the other tables.
const MAX_REMEMBERED: usize = 1000;
/// For credentials that have worked before, and again for others.
const MAX_CONCURRENT_LOGINS: usize = 8;
const LOGIN_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// One user name gets one new password checked in this time.
const GUESS_INTERVAL: Duration = Duration::from_secs(1);
const MAX_GUESS_WAIT: Duration = Duration::from_secs(3);

pub(crate) struct Logins {
    login: Login,
    registry_topic: Arc<str>,
    /// The keys are hashed with a random seed before they are compared.
    attempts: Mutex<HashMap<Credentials, Arc<Attempt>>>,
    /// The mechanism with which credentials last worked.
    proven: Mutex<HashMap<Credentials, Mechanism>>,
    /// By user name.
    next_guesses: Mutex<HashMap<String, Instant>>,
    renewals: Semaphore,
    first_logins: Semaphore,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Credentials {
    Password { user: String, password: String },
    Token(String),
}

/// The outcome, and when the cluster gave it.
type Attempt = OnceCell<(Result<Arc<Session>>, Instant)>;

impl Logins {
    pub(crate) fn new(login: Login, bootstrap_servers: &str, registry_topic: &str) -> Self {
        Self {
            login: Login { client: login.client.bootstrap_servers(bootstrap_servers), ..login },
            registry_topic: registry_topic.into(),
            attempts: Mutex::default(),
            proven: Mutex::default(),
            next_guesses: Mutex::default(),
            renewals: Semaphore::new(MAX_CONCURRENT_LOGINS),
            first_logins: Semaphore::new(MAX_CONCURRENT_LOGINS),
        }
    }

    /// `authorization` is the value of that header.
    pub(crate) async fn authenticate(&self, authorization: Option<&str>) -> Result<Arc<Session>> {
        let missing = "Send the user name and password of a cluster user with HTTP basic authentication, or a bearer token";
        let credentials = authorization.and_then(Credentials::parse).ok_or_else(|| Code::Unauthenticated.because(missing))?;
        let attempt = self.attempt(&credentials);
        attempt.get_or_init(async || (self.log_in(&credentials).await, Instant::now())).await.0.clone()
    }

    /// The attempt that is in progress or still valid, or else a new one.
    fn attempt(&self, credentials: &Credentials) -> Arc<Attempt> {
        let is_current = |attempt: &Arc<Attempt>| match attempt.get() {
            None => Arc::strong_count(attempt) > 1,
            Some((Ok(_), at)) => at.elapsed() < SESSION_LIFETIME,
            Some((Err(failure), at)) => failure.code == Code::Unauthenticated && at.elapsed() < REFUSAL_LIFETIME,
        };
        let mut attempts = lock(&self.attempts);
        if let Some(attempt) = attempts.get(credentials).filter(|attempt| is_current(attempt)) {
            return Arc::clone(attempt);
        }
        attempts.retain(|_, attempt| is_current(attempt));
        let (attempt, sessions) = (Arc::<Attempt>::default(), attempts.values().filter(|it| matches!(it.get(), Some((Ok(_), _)))).count());
        if sessions < MAX_SESSIONS && attempts.len() < MAX_SESSIONS + MAX_REMEMBERED {
            attempts.insert(credentials.clone(), Arc::clone(&attempt));
        }
        attempt
    }

    async fn log_in(&self, credentials: &Credentials) -> Result<Arc<Session>> {
        let (user, proven) = (credentials.user(), lock(&self.proven).get(credentials).copied());
        let mechanisms = match (credentials, proven) {
            (_, Some(mechanism)) => vec![mechanism],
            (Credentials::Token(_), None) => vec![Mechanism::OAuthBearer],
            (Credentials::Password { .. }, None) => {
                sleep_until(self.next_guess(&user)?.into()).await;
                self.login.mechanisms.clone()
            }
        };
        let slots = if proven.is_some() { &self.renewals } else { &self.first_logins };
        let _permit = timeout(LOGIN_QUEUE_TIMEOUT, slots.acquire()).await.map_err(|_| too_many_attempts())?;
        let mut first_error = None;
        for mechanism in mechanisms {
            let admin = self.admin(credentials, mechanism).map_err(|_| Code::Unauthenticated.because("The credentials are malformed"))?;
            match admin.describe_cluster().await {
                Ok(_) => {
                    self.remember(credentials, mechanism);
                    return Ok(Arc::new(Session::new(user, Authority::Cluster(admin), Arc::clone(&self.registry_topic))));
                }
                Err(error) if error.kind() == ErrorKind::Authentication => first_error = first_error.or(Some(error.to_string())),
                Err(error) => return Err(Code::Store.because(format_args!("The cluster cannot check the login: {error}"))),
            }
        }
        lock(&self.proven).remove(credentials);
        tracing::info!(?user, error = ?first_error.unwrap_or_default(), "registry_login_failed");
        Err(Code::Unauthenticated.because(match credentials {
            Credentials::Password { .. } => "The user name or password is wrong",
            Credentials::Token(_) => "The cluster refused the token, or its listener lacks OAUTHBEARER",
        }))
    }

    /// Reserves the time at which a new password of `user` may be checked.
    fn next_guess(&self, user: &str) -> Result<Instant> {
        let (now, mut next_guesses) = (Instant::now(), lock(&self.next_guesses));
        next_guesses.retain(|_, at| *at > now);
        let at = next_guesses.get(user).copied().unwrap_or(now);
        if at > now + MAX_GUESS_WAIT {
            return Err(too_many_attempts());
        }
        next_guesses.insert(user.to_owned(), at + GUESS_INTERVAL);
        Ok(at)
    }

    fn remember(&self, credentials: &Credentials, mechanism: Mechanism) {
        let mut proven = lock(&self.proven);
        if proven.len() >= MAX_REMEMBERED {
            proven.clear();
        }
        proven.insert(credentials.clone(), mechanism);
    }

    /// Uses a JAAS entry, because `sasl.password` would be trimmed.
    fn admin(&self, credentials: &Credentials, mechanism: Mechanism) -> milena_client::Result<Admin> {
        let options = match credentials {
            Credentials::Password { user, password } => format!("username={} password={}", quoted(user), quoted(password)),
            Credentials::Token(token) => format!("accessToken={}", quoted(token)),
        };
        let entry = format!("{} required {options};", mechanism.login_module());
        Admin::new(self.login.client.clone().set("sasl.mechanism", mechanism.name())?.set("sasl.jaas.config", entry)?)
    }
}

impl Credentials {
    fn parse(authorization: &str) -> Option<Self> {
        let (scheme, text) = authorization.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            // Without a token, the client would fetch the registry's own.
            return Some(text.trim()).filter(|token| !token.is_empty()).map(|token| Self::Token(token.to_owned()));
        }
        let decoded = String::from_utf8(BASE64_STANDARD.decode(text.trim()).ok()?).ok()?;
        let (user, password) = decoded.split_once(':').filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        Some(Self::Password { user: user.to_owned(), password: password.to_owned() })
    }

    /// For messages only. The cluster derives the principal itself.
    fn user(&self) -> String {
        let subject = |token: &str| {
            let claims: serde_json::Value = serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
            Some(claims["sub"].as_str()?.to_owned())
        };
        match self {
            Self::Password { user, .. } => user.clone(),
            Self::Token(token) => subject(token).unwrap_or_else(|| "with this token".to_owned()),
        }
    }
}

fn too_many_attempts() -> Failure {
    Code::TooManyRequests.because("Too many login attempts; try again in a moment")
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r"))
}
