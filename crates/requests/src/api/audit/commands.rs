//! The audit events of Milena's storage and link commands, which arrive in a tagged field of DescribeLogDirs.

use milena_node::runtime::refusal::Refusal;
use milena_reports::audit::{Activity, Change, Outcome, Resource};
use milena_reports::link::{LinkRequest, LinkResponse, REQUEST_PREFIX};
use milena_reports::storage::{StorageReport, StorageRequest};
use serde_json::Value;

use crate::api::context::Context;
use crate::api::storage_extension::is_read_only;

/// The members of a command that an event shows. A link's source is left out, because it has credentials.
const SHOWN: [&str; 10] =
    ["topic", "partition", "path", "selection", "topics", "exclude", "groups", "bytes_per_second", "force", "with_topics"];

/// Runs `serve` between the two halves of the event of the command `body`, unless that changes nothing.
pub(in crate::api) async fn around(
    context: &Context<'_>,
    body: &[u8],
    serve: impl Future<Output = Result<Vec<u8>, Refusal>>,
) -> Result<Vec<u8>, Refusal> {
    let is_link = body.starts_with(REQUEST_PREFIX);
    let recording = match context.is_origin().then(|| describe(context, body, is_link)).flatten() {
        Some(change) => Some(context.begin(change, true, false).await?),
        None => None,
    };
    let served = serve.await;
    if let Some(mut recording) = recording {
        recording.change.outcome = match &served {
            Ok(response) if is_link => link_outcome(response),
            Ok(response) => storage_outcome(response),
            Err(refusal) => super::outcome(refusal.error.code()),
        };
        context.finish_change(recording).await;
    }
    served
}

fn describe(context: &Context<'_>, body: &[u8], is_link: bool) -> Option<Change> {
    let command = if is_link {
        let request = serde_json::from_slice(body).ok().filter(|request| !matches!(request, LinkRequest::Status { .. }))?;
        serde_json::to_value::<LinkRequest>(request)
    } else {
        let is_change = |request: &StorageRequest| !is_read_only(request) && !matches!(request, StorageRequest::VerifyStored { .. });
        serde_json::to_value(serde_json::from_slice(body).ok().filter(is_change)?)
    };
    let Value::Object(mut members) = command.ok()? else { return None };
    let text = |name: &str| members.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let (operation, resource) = if is_link {
        (format!("link.{}", text("link")), Resource::new("Link", text("name")))
    } else {
        (format!("storage.{}", text("action")), Resource::new("Broker", context.node.id().to_string()))
    };
    let deletes_topics = members.get("with_topics") == Some(&Value::Bool(true));
    let deleted = if deletes_topics { context.node.image().linked_topics(&resource.name) } else { Vec::new() };
    members.retain(|name, _| SHOWN.contains(&name.as_str()));
    let mut resources = vec![resource.to(members.into())];
    resources.extend(deleted.iter().map(|linked| Resource::new("Topic", &*linked.topic.name)));
    Some(Change::new(operation, if deletes_topics { Activity::Delete } else { Activity::Update }, resources))
}

fn link_outcome(response: &[u8]) -> Outcome {
    match serde_json::from_slice(response) {
        Ok(LinkResponse::Links(_)) => Outcome::Success,
        Ok(LinkResponse::Coordinator(broker)) => Outcome::Failure(format!("the client was sent to broker {broker}")),
        // The message may quote the source's options.
        Ok(LinkResponse::Refused { is_temporary: false, .. }) => Outcome::Failure("refused".to_owned()),
        _ => Outcome::Unknown("not completed".to_owned()),
    }
}

/// A command with several steps may be refused after its first ones.
fn storage_outcome(response: &[u8]) -> Outcome {
    serde_json::from_slice::<StorageReport>(response).ok().and_then(|report| report.refusal).map_or(Outcome::Success, Outcome::Unknown)
}
