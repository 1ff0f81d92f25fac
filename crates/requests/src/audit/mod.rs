//! The audit log, as one node writes it.
//!
//! Every event first goes into the outbox in the metadata (`engine/metadata/audit`). A change waits for that, and is refused if it fails.
//! Logins and denials never wait: `sampler` collects them, and `flush` commits them every second. `drain` copies the outbox to the topic.
//!
//! Not here: what each request changes (`api/audit`).

pub mod drain;
pub mod event;
pub mod sampler;

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_config::broker::AUDIT_ENABLE;
use milena_control::cluster::NodeContext;
use milena_coordinator::OFFSETS_TOPIC;
use milena_engine::metadata::{AuditError, AuditRequest, AuditStep};
use milena_engine::types::Monotonic;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_reports::audit::Change;
use milena_support::lock;
use tokio::sync::Notify;

use self::event::{Actor, Stamp};
use self::sampler::{Sample, Sampler};

const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
const STALL: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a change tries to commit its event. It outlasts the election of a controller.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// One node's part of the audit log.
#[derive(Debug, Default)]
pub struct Audit {
    sampler: Mutex<Sampler>,
    sampled: Notify,
    /// The first event in the outbox, and since when it has been the first.
    first_waiting: Mutex<Option<(u64, Monotonic)>>,
}

/// The event of a change in progress.
#[derive(Debug)]
pub(crate) struct Begun {
    pub(crate) token: [u8; 16],
}

pub(crate) fn is_enabled(node: &NodeContext) -> bool {
    node.options.config().settings.get(AUDIT_ENABLE)
}

/// Commits the event of a change that is about to be made. `is_repair`: the change may be needed to bring the topic back.
pub(crate) async fn begin(node: &NodeContext, actor: &Actor, change: &Change, is_repair: bool) -> Result<Begun, Refusal> {
    let token = node.os.entropy.uuid();
    let events = event::of_unfinished(&Stamp::now(node, token), actor, change);
    match commit(node, token, AuditStep::Begin { events, is_repair }).await {
        Ok(()) => Ok(Begun { token }),
        Err(refusal) => {
            let reason = refusal.message.unwrap_or_default();
            tracing::warn!(operation = change.operation, principal = actor.principal, reason, "change_not_audited");
            Err(Refusal::because(refusal.error, &format_args!("nothing was changed, because the audit log cannot record it: {reason}")))
        }
    }
}

/// Adds the outcome to the event. If that fails, the controller publishes the event without it.
pub(crate) async fn finish(node: &NodeContext, Begun { token }: Begun, actor: &Actor, change: &Change) {
    let events = event::of_finished(&Stamp::now(node, token), actor, change);
    if let Err(refusal) = commit(node, token, AuditStep::Finish { events }).await {
        tracing::warn!(operation = change.operation, principal = actor.principal, reason = refusal.message, "audit_outcome_lost");
    }
}

/// Repeats the request until the controller decides it, or [`COMMIT_TIMEOUT`] has passed.
async fn commit(node: &NodeContext, token: [u8; 16], step: AuditStep) -> Result<(), Refusal> {
    let replication_factor = node.cluster.topic_on_first_use(OFFSETS_TOPIC).replication_factor;
    let (request, deadline) = (AuditRequest { token, replication_factor, step }, node.monotonic() + COMMIT_TIMEOUT);
    loop {
        match Box::pin(node.cluster.call_extension(request.clone())).await {
            Ok(result) => return result.map_err(|error: AuditError| Refusal::because(ErrorCode::PolicyViolation, &error)),
            Err(error) if !error.is_temporary() => return Err(Refusal::because(ErrorCode::PolicyViolation, &error)),
            Err(error) if node.monotonic() >= deadline => return Err(Refusal::because(ErrorCode::RequestTimedOut, &error)),
            Err(_) => node.os.clock.sleep(RETRY_PAUSE).await,
        }
    }
}

impl Audit {
    fn sampler(&self) -> MutexGuard<'_, Sampler> {
        lock(&self.sampler)
    }

    /// Records a login or a denial, if the audit log is on. It never waits.
    pub fn note(&self, node: &NodeContext, sample: impl FnOnce() -> Sample) {
        if is_enabled(node) {
            self.sampler().add(node.now(), sample());
            self.sampled.notify_one();
        }
    }

    /// Commits the samples. Runs until it is dropped.
    pub async fn flush(&self, node: &NodeContext) {
        loop {
            if self.sampler().is_idle() {
                self.sampled.notified().await;
            }
            node.os.clock.sleep(FLUSH_INTERVAL).await;
            let due = self.sampler().take(node.now());
            if due.is_empty() {
                continue;
            }
            let events: Vec<String> = due.iter().map(|it| event::of_sample(&Stamp::now(node, node.os.entropy.uuid()), it)).collect();
            // Meanwhile the sampler fills up, and counts what it drops.
            let token = node.os.entropy.uuid();
            while commit(node, token, AuditStep::Report { events: events.clone() }).await.is_err() {
                node.os.clock.sleep(FLUSH_INTERVAL).await;
            }
        }
    }

    /// Whether the outbox has made no progress for [`STALL`]. Only brokers know.
    pub(crate) fn is_stalled(&self, node: &NodeContext) -> bool {
        let first = *lock(&self.first_waiting);
        first.is_some_and(|(_, since)| node.monotonic() - since >= STALL)
    }
}
