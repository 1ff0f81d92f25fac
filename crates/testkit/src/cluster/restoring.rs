//! Runs the steps of `milena cluster restore` and `milena cluster tier verify` against a [`TestCluster`].

use std::time::Duration;

use milena_admin::storage::restore::{self, Restored};
use milena_admin::storage::verify::CallError;
use milena_admin::storage::verify::{self, Brokers, Depth, Verification};
use milena_admin::storage::{RestoreOptions, StorageReport, StorageRequest};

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
    /// As [`restore`](Self::restore), but it does not read the records back.
    pub async fn start_restore(&self, options: RestoreOptions) -> Result<(), String> {
        let preview = Box::pin(restore::preview(self, options)).await?;
        Box::pin(restore::execute(self, preview, false)).await?;
        restore::finish(self).await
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
