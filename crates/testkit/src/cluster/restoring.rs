//! Runs the steps of `milena cluster restore` and `milena cluster tier verify` against a [`TestCluster`].

use std::time::Duration;

use milena_admin::storage::restore::{self, Restored};
use milena_admin::storage::verify::{self, Brokers, CallError, Depth, Verification};
use milena_admin::storage::{BackupTopic, OwnerState, RestoreOptions, StorageReport, StorageRequest};

use super::{Status, TestCluster};

impl Brokers for TestCluster {
    async fn live(&self) -> Result<Vec<i32>, String> {
        Ok(self.broker_ids().into_iter().filter(|id| self.status(*id) == Status::Running).collect())
    }

    async fn call(&self, broker: i32, request: &StorageRequest) -> Result<StorageReport, CallError> {
        self.storage(broker, request).await.ok_or_else(|| CallError { message: "no response".to_owned(), is_denied: false })
    }

    async fn sleep(&self, duration: Duration) {
        self.os.clock.sleep(duration).await;
    }

    fn show_progress(&self, _: &str) {}
}

impl TestCluster {
    /// Restores the metadata with the broker's requests alone. It neither verifies the store nor waits for the partitions.
    pub async fn start_restore(&self, mut options: RestoreOptions) -> Result<(), String> {
        let backup = verify::describe(self, &options).await?;
        let may_expire = |topic: &BackupTopic| topic.has_records && (topic.retention_ms.is_some() || topic.retention_bytes.is_some());
        options.paused_topics = backup.topics.into_iter().filter(may_expire).map(|topic| topic.name).collect();
        let request = StorageRequest::Restore { options };
        loop {
            let report = self.call(self.broker_ids()[0], &request).await?;
            match (report.owner, report.refusal) {
                (Some(OwnerState::Undecided { .. }), _) => self.os.clock.sleep(Duration::from_millis(500)).await,
                (_, Some(refusal)) => return Err(refusal),
                (_, None) => return restore::finish(self).await,
            }
        }
    }

    /// Restores the metadata and the records, and reads the records back. Groups, schemas and connectors are not reconciled.
    pub async fn restore(&self, options: RestoreOptions, allows_incomplete: bool) -> Result<Restored, String> {
        let preview = Box::pin(restore::preview(self, options)).await?;
        let mut restored = Box::pin(restore::execute(self, preview, allows_incomplete)).await?;
        restore::finish(self).await?;
        Box::pin(restore::read_back(self, &mut restored)).await?;
        Ok(restored)
    }

    /// What a restore of the latest backup would return.
    pub async fn verify_store(&self, depth: Depth) -> Result<Verification, String> {
        Box::pin(verify::verify(self, verify::describe(self, &RestoreOptions::default()).await?, depth)).await
    }
}
