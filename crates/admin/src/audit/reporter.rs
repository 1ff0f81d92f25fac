//! Submits the events of the schema registry or of Connect to the cluster's audit log.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_client::admin::Admin;
use milena_support::lock;
use tokio::time::Instant;

use super::{Change, Step, Submission, User};
use crate::extension::{Error, Request, Response, call};

/// How long a request waits for a cluster that it does not need otherwise.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long denials are not submitted after the cluster has said that it keeps no audit log.
const OFF_FOR: Duration = Duration::from_secs(5);

/// One service's access to the audit log. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Reporter(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    admin: Admin,
    service: &'static str,
    works_alone: bool,
    /// The cluster's latest response has shown that it keeps an audit log.
    is_on: AtomicBool,
    off_until: Mutex<Option<Instant>>,
}

/// A change whose event waits for its outcome. If this is dropped, the outcome is recorded as unknown.
#[derive(Debug)]
#[must_use]
pub struct Pending {
    reporter: Reporter,
    user: User,
    token: Option<[u8; 16]>,
    /// Set its outcome before [`Pending::finish`].
    pub change: Change,
}

impl Reporter {
    /// `works_alone`: the service can make its changes while the brokers are down, as a standalone worker does.
    pub fn new(admin: Admin, service: &'static str, works_alone: bool) -> Self {
        Self(Arc::new(Shared { admin, service, works_alone, is_on: AtomicBool::new(false), off_until: Mutex::new(None) }))
    }

    /// Records a change that is about to be made. After an error, the service must refuse the change.
    pub async fn begin(&self, user: User, change: Change) -> Result<Pending, Error> {
        let token = if self.is_cut_off(&user).await { None } else { self.submit(&user, Step::Begin(change.clone())).await? };
        Ok(Pending { reporter: self.clone(), user, token, change })
    }

    /// Whether a service that works without its brokers cannot reach them, and has never seen an audit log there.
    async fn is_cut_off(&self, user: &User) -> bool {
        if !self.0.works_alone || self.0.is_on.load(Ordering::Relaxed) {
            return false;
        }
        matches!(tokio::time::timeout(PROBE_TIMEOUT, self.submit(user, Step::Probe)).await, Err(_) | Ok(Err(Error::Client(_))))
    }

    /// Records a denial or a failed login, which the broker samples. A failure is ignored, since the request is refused anyway.
    pub async fn note(&self, user: User, step: Step) {
        let off_until = *lock(&self.0.off_until);
        if off_until.is_none_or(|until| Instant::now() >= until) {
            drop(tokio::time::timeout(PROBE_TIMEOUT, self.submit(&user, step)).await);
        }
    }

    /// Returns the token of an event that was begun.
    async fn submit(&self, user: &User, step: Step) -> Result<Option<[u8; 16]>, Error> {
        let submission = Submission { service: self.0.service.to_owned(), user: user.clone(), step };
        let response = call(&self.0.admin, &Request::Audit(submission)).await;
        let is_off = matches!(response, Ok(Response::AuditIsOff) | Err(Error::Unsupported));
        if !matches!(response, Err(Error::Client(_))) {
            self.0.is_on.store(!is_off, Ordering::Relaxed);
            *lock(&self.0.off_until) = is_off.then(|| Instant::now() + OFF_FOR);
        }
        match response {
            Ok(Response::Begun(token)) => Ok(Some(token)),
            Ok(_) | Err(Error::Unsupported) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Pending {
    /// Records the outcome. After an error, the event says that the outcome is unknown.
    pub async fn finish(self) -> Result<(), Error> {
        let Some(token) = self.token else { return Ok(()) };
        self.reporter.submit(&self.user, Step::Finish { token, change: self.change }).await.map(drop)
    }
}
