//! Logins and permissions. The cluster decides both: the registry logs in with the user's password, and asks on that connection what
//! the user may do with the topic that a subject belongs to.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_client::ErrorKind;
use milena_client::admin::{AclOperation, Admin};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::failure::{Code, Result};
use crate::settings::Login;
use crate::{lock, subject};

/// A changed password or ACL takes effect after at most this time.
const SESSION_LIFETIME: Duration = Duration::from_secs(30);
const MAX_SESSIONS: usize = 256;
/// With `FAILED_LOGIN_DELAY`, this limits the rate at which passwords can be guessed.
const MAX_CONCURRENT_LOGINS: usize = 8;
const FAILED_LOGIN_DELAY: Duration = Duration::from_secs(1);
const LOGIN_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CACHED_TOPICS: usize = 10_000;
const TOPICS_PER_REQUEST: usize = 1000;
const MAX_TOPIC_BYTES: usize = 249;

pub(crate) struct Logins {
    login: Login,
    registry_topic: Arc<str>,
    /// By user name and password. The keys are hashed with a random seed before they are compared.
    sessions: Mutex<HashMap<String, Arc<Session>>>,
    attempts: Arc<Semaphore>,
}

pub(crate) struct Session {
    pub(crate) user: String,
    admin: Admin,
    began: Instant,
    registry_topic: Arc<str>,
    operations: Mutex<HashMap<String, Vec<AclOperation>>>,
}

impl Logins {
    pub(crate) fn new(login: Login, bootstrap_servers: &str, registry_topic: &str) -> Self {
        let login = Login { client: login.client.bootstrap_servers(bootstrap_servers), ..login };
        Self {
            login,
            registry_topic: registry_topic.into(),
            sessions: Mutex::default(),
            attempts: Arc::new(Semaphore::new(MAX_CONCURRENT_LOGINS)),
        }
    }

    /// `authorization` is the value of that header.
    pub(crate) async fn authenticate(&self, authorization: Option<&str>) -> Result<Arc<Session>> {
        let missing = || Code::Unauthenticated.because("Send the user name and password of a cluster user with HTTP basic authentication");
        let encoded = authorization.and_then(|value| value.split_once(' ')).filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
        let credentials =
            encoded.and_then(|(_, text)| String::from_utf8(BASE64_STANDARD.decode(text.trim()).ok()?).ok()).ok_or_else(missing)?;
        let (user, password) = credentials.split_once(':').ok_or_else(missing)?;
        let current = || lock(&self.sessions).get(&credentials).filter(|session| session.began.elapsed() < SESSION_LIFETIME).cloned();
        if let Some(session) = current() {
            return Ok(session);
        }
        let permit = timeout(LOGIN_QUEUE_TIMEOUT, Arc::clone(&self.attempts).acquire_owned()).await;
        let permit = permit.map_err(|_| Code::TooManyRequests.because("Too many login attempts; try again in a moment"))?;
        if let Some(session) = current() {
            return Ok(session);
        }
        let session = Arc::new(self.session(user, password).map_err(|_| Code::Unauthenticated.because("The credentials are malformed"))?);
        let attempt = Arc::clone(&session);
        // A task of its own keeps the permit even if the client disconnects.
        let attempt = tokio::spawn(async move {
            let _permit = permit;
            attempt.log_in().await
        });
        attempt.await.map_err(|error| Code::Internal.because(error))??;
        let mut sessions = lock(&self.sessions);
        sessions.retain(|_, session| session.began.elapsed() < SESSION_LIFETIME);
        if sessions.len() < MAX_SESSIONS {
            sessions.insert(credentials.clone(), Arc::clone(&session));
        }
        Ok(session)
    }

    /// Uses a JAAS entry, because `sasl.password` would be trimmed.
    fn session(&self, user: &str, password: &str) -> milena_client::Result<Session> {
        let entry = format!("{} required username={} password={};", self.login.mechanism.login_module(), quoted(user), quoted(password));
        let admin = Admin::new(self.login.client.clone().set("sasl.jaas.config", entry)?)?;
        Ok(Session {
            user: user.to_owned(),
            admin,
            began: Instant::now(),
            registry_topic: Arc::clone(&self.registry_topic),
            operations: Mutex::default(),
        })
    }
}

impl Session {
    async fn log_in(&self) -> Result<()> {
        match self.admin.describe_cluster().await {
            Ok(_) => Ok(()),
            Err(error) if error.kind() == ErrorKind::Authentication => {
                tracing::info!(user = ?self.user, error = ?error.to_string(), "registry_login_failed");
                sleep(FAILED_LOGIN_DELAY).await;
                Err(Code::Unauthenticated.because("The user name or password is wrong"))
            }
            Err(error) => Err(Code::Store.because(format_args!("The cluster cannot check the login: {error}"))),
        }
    }

    /// Fails unless the user has `operation` on the topic of `scope`, which is a subject or a context.
    pub(crate) async fn require(&self, operation: AclOperation, scope: &str) -> Result<()> {
        if !self.allowed(operation, &[scope.to_owned()]).await?.is_empty() {
            return Ok(());
        }
        let (user, topic) = (&self.user, topic_of(scope, &self.registry_topic));
        tracing::info!(?user, ?operation, topic, "registry_access_denied");
        Err(Code::Forbidden.because(format_args!("User {user} is denied: this request needs {operation:?} on the topic {topic}")))
    }

    /// Those of `scopes` on whose topic the user has `operation`.
    pub(crate) async fn allowed(&self, operation: AclOperation, scopes: &[String]) -> Result<HashSet<String>> {
        let topics: Vec<String> = scopes.iter().map(|scope| topic_of(scope, &self.registry_topic)).collect();
        let (mut granted, mut unknown) = (HashSet::new(), Vec::new());
        for topic in topics.iter().collect::<BTreeSet<_>>() {
            match lock(&self.operations).get(topic) {
                Some(operations) => granted.extend(operations.contains(&operation).then(|| topic.clone())),
                None => unknown.push(topic.clone()),
            }
        }
        for names in unknown.chunks(TOPICS_PER_REQUEST) {
            let found = self.admin.topic_operations(names).await?;
            granted.extend(found.iter().filter(|(_, operations)| operations.contains(&operation)).map(|(topic, _)| topic.clone()));
            let mut cached = lock(&self.operations);
            if cached.len() < MAX_CACHED_TOPICS {
                cached.extend(found);
            }
        }
        Ok(scopes.iter().zip(topics).filter(|(_, topic)| granted.contains(topic)).map(|(scope, _)| scope.clone()).collect())
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r"))
}

/// The topic whose ACLs apply to a subject or a context. It need not exist.
fn topic_of(scope: &str, registry_topic: &str) -> String {
    let (context, name) = subject::split(scope);
    if name.is_empty() {
        return registry_topic.to_owned();
    }
    let stem =
        name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).filter(|stem| !["", ".", ".."].contains(stem)).unwrap_or(name);
    let qualified = if context.is_empty() { stem.to_owned() } else { format!("{}.{stem}", subject::name_of(context)) };
    qualified.chars().map(|it| if it.is_ascii_alphanumeric() || ".-".contains(it) { it } else { '_' }).take(MAX_TOPIC_BYTES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_belongs_to_a_topic() {
        let topics =
            ["orders-value", "orders-key", "m/money.proto", ":.eu:orders-value", ":.eu:", ""].map(|scope| topic_of(scope, "_schemas"));
        assert_eq!(topics, ["orders", "orders", "m_money.proto", ".eu.orders", "_schemas", "_schemas"]);
    }
}
