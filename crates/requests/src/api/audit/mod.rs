//! Records the requests that change something in the audit log, if that is on, and always in the node's own `log`.
//!
//! The node that the client has reached records the request, so forwarding and its retries add no events. The files beside this one
//! describe each API: `topics`, `groups`, `security`, `cluster`, `commands` for Milena's own requests, and `moves` for
//! OffsetCommit.

mod cluster;
pub(super) mod commands;
mod groups;
mod log;
pub(super) mod moves;
mod security;
mod topics;

use std::collections::BTreeMap;

use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_reports::audit::{Change, Outcome};

pub(crate) use self::log::ChangeLog;
use super::context::Context;
use crate::audit::event::Actor;
use crate::audit::{self, Begun};

/// A request of a `changing` row of the API table.
pub(super) trait Audited {
    type Response;
    /// It may be needed to bring the audit log's topic back, or to turn the audit log off.
    const IS_REPAIR: bool = false;

    /// `None` if it changes nothing, as with `validate_only`.
    fn change(&self, context: &Context<'_>) -> Option<Change>;
    /// Copies the results in `response` into `change`.
    fn conclude(response: &Self::Response, change: &mut Change);
    /// The response if it is not performed.
    fn refused(self, version: i16, refusal: Refusal) -> Self::Response;

    /// Whether it turns the audit log on, which is then its first event.
    fn enables_audit(&self) -> bool {
        false
    }
}

/// A change whose event waits for its outcome.
#[derive(Debug)]
pub(super) struct Recording {
    /// `None` while the audit log is off.
    begun: Option<Begun>,
    pub(super) change: Change,
}

impl Context<'_> {
    pub(super) fn actor(&self) -> Actor {
        Actor::new(&self.principal().to_string(), Some(self.facts.peer.ip())).with_client_id(&self.client_id())
    }

    /// Whether the caller is a client that has reached this node, which therefore records its changes.
    fn is_origin(&self) -> bool {
        !self.caller.is_node() && !self.caller.is_forwarded()
    }

    /// Commits the event of the change that `describe` returns. After an error, the change must not be made.
    pub(super) async fn begin_change(&self, describe: impl FnOnce() -> Change, is_repair: bool) -> Result<Option<Recording>, Refusal> {
        if self.is_origin() { self.begin(describe(), is_repair, false).await.map(Some) } else { Ok(None) }
    }

    /// `is_forced`: it has an event even if the audit log is off.
    async fn begin(&self, change: Change, is_repair: bool, is_forced: bool) -> Result<Recording, Refusal> {
        let mut begun = None;
        if is_forced || audit::is_enabled(self.node) {
            begun = Some(Box::pin(audit::begin(self.node, &self.actor(), &change, is_repair)).await?);
        }
        self.caller.begin_change();
        Ok(Recording { begun, change })
    }

    fn log_change(&self, change: &Change) {
        self.broker.change_log.write(self.node.monotonic(), &self.actor(), change);
    }

    pub(super) async fn finish_change(&self, Recording { begun, mut change }: Recording) {
        if self.caller.end_change() {
            // The first attempt may have taken effect, and caused the error of the second.
            for outcome in change.resources.iter_mut().map(|resource| &mut resource.outcome).chain([&mut change.outcome]) {
                if let Outcome::Failure(reason) = outcome {
                    *outcome = Outcome::Unknown(format!("{reason}, after an attempt with an unknown result"));
                }
            }
        }
        self.log_change(&change);
        if let Some(begun) = begun {
            Box::pin(audit::finish(self.node, begun, &self.actor(), &change)).await;
        }
    }
}

/// Runs `handle` between the two halves of the request's event.
pub(super) async fn around<R: Audited, F: Future<Output = R::Response>>(
    context: &Context<'_>,
    request: R,
    handle: impl FnOnce(R) -> F,
) -> R::Response {
    let recording = match context.is_origin().then(|| request.change(context)).flatten() {
        None => None,
        Some(change) => match context.begin(change, R::IS_REPAIR, request.enables_audit()).await {
            Ok(recording) => Some(recording),
            Err(refusal) => return request.refused(context.version, refusal),
        },
    };
    let response = handle(request).await;
    if let Some(mut recording) = recording {
        R::conclude(&response, &mut recording.change);
        context.finish_change(recording).await;
    }
    response
}

/// Only the code is recorded, because a message may repeat a secret of the request.
pub(super) fn outcome(code: i16) -> Outcome {
    match ErrorCode::from_i16(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Outcome::Success,
        error @ (ErrorCode::RequestTimedOut
        | ErrorCode::UnknownServerError
        | ErrorCode::NotController
        | ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::KafkaStorageError) => Outcome::Unknown(error.name().to_owned()),
        error => Outcome::Failure(error.name().to_owned()),
    }
}

/// Gives each resource the outcome of the first error among the `results` with its name.
fn conclude_by_name<N: AsRef<str>>(change: &mut Change, results: impl IntoIterator<Item = (N, i16)>) {
    let mut errors = BTreeMap::new();
    for (name, code) in results.into_iter().filter(|(_, code)| *code != 0) {
        errors.entry(name.as_ref().to_owned()).or_insert(code);
    }
    for resource in &mut change.resources {
        resource.outcome = outcome(errors.get(&resource.name).copied().unwrap_or(0));
    }
}

/// For results in the order of the request.
fn conclude_in_order(change: &mut Change, codes: impl IntoIterator<Item = i16>) {
    change.resources.iter_mut().zip(codes).for_each(|(resource, code)| resource.outcome = outcome(code));
}

fn partition_name(topic: &str, index: i32) -> String {
    format!("{topic}-{index}")
}
