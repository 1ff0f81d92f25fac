//! Damages the files of a node, and asks it what it has found. Every change is durable at once.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use milena_admin::health::HealthResponse;
use milena_admin::storage::{StorageReport, StorageRequest};
use milena_control::startup::format::{self as storage, Recovery};
use milena_control::startup::lifecycle::HomeError;
use milena_os::Os;
use milena_os::disk::OpenOptions;
use milena_protocol::RawTaggedField;
use milena_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;

use super::TestCluster;
use crate::Client;

pub(crate) const EXTENSION_TAG: u32 = 10_000;

/// The contents of the files in one directory, by name.
pub type Files = BTreeMap<String, Vec<u8>>;

impl TestCluster {
    /// Copies the files directly in `folder`.
    pub fn read_files(&self, id: i32, folder: &Path) -> Files {
        let disk = self.disk(id);
        disk.peek_names(folder).into_iter().filter_map(|name| Some((name.clone(), disk.peek(&folder.join(name))?))).collect()
    }

    /// Flips one bit of the byte at `position`. Panics if the file is shorter.
    pub fn flip_bit(&self, id: i32, path: &Path, position: usize, bit: u32) {
        let byte = self.disk(id).peek(path).expect("the file exists")[position];
        self.disk(id).corrupt(path, position as u64, &[byte ^ 1 << bit]);
    }

    /// Creates or replaces a file.
    pub fn write_file(&self, id: i32, path: &Path, bytes: &[u8]) {
        let disk = &self.node(id).os.disk;
        let file = disk.open(path, OpenOptions::REPLACE).expect("the directory exists");
        file.write_all_at(0, bytes).and_then(|()| file.sync_all()).expect("the disk works");
        self.sync_parent(id, path);
    }

    /// Removes a file or a directory, if it exists.
    pub fn remove(&self, id: i32, path: &Path) {
        let disk = &self.node(id).os.disk;
        if let Ok(found) = disk.metadata(path) {
            if found.is_dir { disk.remove_dir_all(path) } else { disk.remove_file(path) }.expect("the disk works");
            self.sync_parent(id, path);
        }
    }

    /// Replaces `folder` with one that holds `files`.
    pub fn restore_folder(&self, id: i32, folder: &Path, files: &Files) {
        self.remove(id, folder);
        self.node(id).os.disk.create_dir_all(folder).expect("the disk works");
        self.sync_parent(id, folder);
        for (name, bytes) in files {
            self.write_file(id, &folder.join(name), bytes);
        }
    }

    /// Returns `None` if the broker does not respond, or refuses.
    pub async fn storage(&self, id: i32, request: &StorageRequest) -> Option<StorageReport> {
        serde_json::from_slice(&self.call_extension(id, request).await?).ok()
    }

    /// A broker's report for the health model, with its view of the `cluster` on request.
    pub async fn health(&self, id: i32, cluster: bool) -> Option<HealthResponse> {
        serde_json::from_slice(&self.call_extension(id, &StorageRequest::Health { cluster }).await?).ok()
    }

    async fn call_extension(&self, id: i32, request: &StorageRequest) -> Option<Bytes> {
        let field = RawTaggedField { tag: EXTENSION_TAG, data: serde_json::to_vec(request).ok()?.into() };
        let request = DescribeLogDirsRequest { topics: Some(Vec::new()), unknown_tagged_fields: vec![field] };
        let response = Client::connect(&self.os.net, self.address(id)).await.ok()?.call(&request, 4).await.ok()?;
        Some(response.unknown_tagged_fields.into_iter().find(|field| field.tag == EXTENSION_TAG)?.data)
    }

    /// Scrubs everything on a broker, and returns its report once no repair is in progress.
    pub async fn scrub(&self, id: i32) -> StorageReport {
        let number = self.storage(id, &StorageRequest::Scrub { topic: None }).await.expect("the scrub is accepted").scrub.requested;
        let is_done = |report: &StorageReport| report.scrub.completed >= number && report.replicas.iter().all(|it| !it.is_repairing);
        self.wait_for("the scrub", async || self.storage(id, &StorageRequest::Describe).await.filter(is_done)).await
    }

    /// Runs `milena storage recover-quorum` on a node's disk.
    pub fn recover_quorum(&self, id: i32, execute: bool) -> Result<Recovery, HomeError> {
        storage::recover_quorum(&Os { clock: self.os.clock.clone(), ..self.node(id).os.clone() }, &self.config(id), execute)
    }

    fn sync_parent(&self, id: i32, path: &Path) {
        self.node(id).os.disk.sync_dir(path.parent().expect("it is not the root")).expect("the disk works");
    }
}
