//! The storage requests about the object store: verifying it, restoring from it and claiming it.

use std::time::Duration;

use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_reports::storage::{StorageReport, StorageRequest};
use milena_storage::maintenance::tiering::refusal::Refused;
use milena_storage::maintenance::tiering::restore;
use milena_storage::maintenance::tiering::{describe, inspect};
use milena_storage::replica::tier::Tier;

use crate::api::context::Context;

const NO_STORE: &str = "the broker has no object store; set remote.log.storage.system.enable=true and the store's options";

pub(super) async fn handle(context: &Context<'_>, request: StorageRequest) -> Result<StorageReport, Refusal> {
    let mut report = StorageReport::default();
    let Some(tier) = &context.replicas.tier else {
        report.refusal = Some(NO_STORE.to_owned());
        return Ok(report);
    };
    let principal = context.principal();
    let result = match request {
        StorageRequest::DescribeBackup { options } => with_retries(tier, || describe::describe(tier, &options)).await.map(Some),
        StorageRequest::Restore { options } => {
            let restored = with_retries(tier, || restore::restore(tier, &options)).await;
            // A client asks again and again while it waits for the owner to fall silent.
            if !matches!(restored, Err(Refused::Owner(_))) {
                tracing::warn!(topic = options.topic, is_rehearsal = options.is_rehearsal, %principal, "cluster_restore_requested");
            }
            restored.map(Some)
        }
        StorageRequest::UploadNow => {
            tier.hurry();
            Ok(None)
        }
        StorageRequest::FinishRestore => restore::finish(tier).await.map(|()| None),
        StorageRequest::ClaimStore { fences_live_owner } => {
            let claimed = Box::pin(restore::claim(tier, fences_live_owner)).await;
            claimed.inspect(|()| tracing::warn!(%principal, "store_claim_requested")).map(|()| None)
        }
        StorageRequest::VerifyStored { positions, reads_contents } if positions.len() <= inspect::POSITIONS_MAX => {
            report.stored = inspect::pages(context.replicas, tier, positions, reads_contents).await;
            Ok(None)
        }
        _ => return Err(Refusal::of(ErrorCode::InvalidRequest)),
    };
    match result {
        Ok(backup) => report.backup = backup,
        Err(refused) => {
            report.refusal = Some(refused.message());
            if let Refused::Owner(state) = refused {
                report.owner = Some(state);
            }
        }
    }
    Ok(report)
}

/// Repeats an operation that may be repeated after an interruption, while a request to the store fails.
async fn with_retries<T, F: Future<Output = Result<T, Refused>>>(tier: &Tier, operation: impl Fn() -> F) -> Result<T, Refused> {
    const ATTEMPTS: u32 = 6;
    const PAUSE: Duration = Duration::from_millis(250);
    let deadline = tier.node.monotonic() + Duration::from_secs(20);
    for attempt in 1..ATTEMPTS {
        match Box::pin(operation()).await {
            Err(Refused::Store(_)) if tier.node.monotonic() < deadline => tier.node.os.clock.sleep(PAUSE * attempt).await,
            result => return result,
        }
    }
    Box::pin(operation()).await
}
