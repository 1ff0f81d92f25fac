//! Names the right tool for a group that was given to the tool of another group type. The brokers report such a group as unknown.

use std::time::Duration;

use milena_client::admin::Admin;

use crate::connect::Settings;
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupType {
    Consumer,
    Share,
    Streams,
}

/// Advice if `group` exists with another type than `expected`. There is none under Kafka's names, or if the lookup fails.
pub(super) async fn mismatch(admin: &Admin, group: &str, expected: GroupType, mode: Mode) -> Option<String> {
    if mode == Mode::Kafka {
        return None;
    }
    let lookup = async {
        if expected != GroupType::Share && admin.describe_share_group(group).await.is_ok() {
            Some("a share group; use 'milena share-consume' to read with it, and 'milena share-groups' to manage it")
        } else if expected != GroupType::Streams && admin.describe_streams_group(group).await.is_ok() {
            Some("a streams group; use 'milena streams-groups' to manage it")
        } else if expected != GroupType::Consumer && admin.describe_group(group).await.is_ok_and(|it| it.state != "Dead") {
            Some("a consumer group; use 'milena consume' to read with it, and 'milena consumer-groups' to manage it")
        } else {
            None
        }
    };
    Some(format!("'{group}' is {}", tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok()??))
}

/// Prints the advice for each of `groups` if a broker's error caused `result`.
pub(super) async fn explain(result: &Result<()>, admin: &Admin, groups: &[String], expected: GroupType, context: &mut Context) {
    if matches!(result, Err(Failure::Partial(_))) || matches!(result, Err(Failure::Client(error)) if error.code().is_some()) {
        for group in groups {
            mismatch(admin, group, expected, context.mode).await.into_iter().for_each(|advice| context.error(advice));
        }
    }
}

/// Like [`explain`], for the group of a consumer.
pub(super) async fn explain_to_member(result: &Result<()>, settings: &Settings, expected: GroupType, context: &mut Context) {
    if let (Err(Failure::Client(_)), Some(group), Mode::Milena) = (result, settings.get("group.id"), context.mode)
        && let Ok(admin) = settings.quiet_admin(context.mode)
    {
        explain(result, &admin, &[group.to_owned()], expected, context).await;
    }
}
