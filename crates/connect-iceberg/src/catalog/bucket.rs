//! The catalog that is only files, in the layout of Iceberg's `HadoopCatalog`. A commit creates `metadata/vN.metadata.json` for the
//! next N, on the condition that it does not exist.
//!
//! Old versions are deleted, so a writer that was paused can create one of those again. Therefore the current version is the highest in
//! a listing, and a commit is certain only if a listing shows it as the highest. `version-hint.text` serves only readers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use milena_connect_api::support::wall_clock_ms;
use milena_connect_api::{Error, Json, Properties, Result, json};

use super::{Catalog, Outcome, Table, TableName};
use crate::format::malformed;
use crate::format::metadata::{Definition, Metadata, Update, list};
use crate::storage::{self, Creation, Storage};

const HINT: &str = "version-hint.text";
/// Fewer versions could all be deleted during one listing.
const MIN_KEPT_VERSIONS: u64 = 10;

pub(super) struct Bucket {
    warehouse: String,
    storage: Arc<Storage>,
    /// Whether the store has been seen to refuse a second creation.
    is_verified: AtomicBool,
}

impl Bucket {
    pub(super) fn new(properties: &Properties) -> Result<Self> {
        let warehouse = properties.get("warehouse").ok_or_else(|| Error::config("the option iceberg.catalog.warehouse is required"))?;
        let warehouse = match storage::split(warehouse)? {
            // Not every reader takes a URI for a local file.
            (None, path) => format!("/{path}"),
            (Some(_), _) => warehouse.clone(),
        };
        let storage = Arc::new(Storage::new(properties.clone()));
        Ok(Self { warehouse: warehouse.trim_end_matches('/').to_owned(), storage, is_verified: AtomicBool::new(false) })
    }

    fn location(&self, name: &TableName) -> String {
        format!("{}/{}", self.warehouse, name.as_str().replace('.', "/"))
    }

    fn file(&self, name: &TableName, version: u64) -> String {
        format!("{}/metadata/v{version}.metadata.json", self.location(name))
    }

    /// In ascending order.
    async fn versions(&self, name: &TableName) -> Result<Vec<u64>> {
        let mut versions = Vec::new();
        for file in self.storage.list(&format!("{}/metadata", self.location(name)), "v").await? {
            let Some(number) = file.name.strip_prefix('v').and_then(|rest| rest.strip_suffix(".metadata.json")) else { continue };
            if number.ends_with(".gz") {
                return Err(Error::failed("the table has compressed metadata files, which the sink does not support"));
            }
            versions.extend(number.parse::<u64>());
        }
        versions.sort_unstable();
        Ok(versions)
    }

    /// A directory may be on a file system that is not mounted yet, and must not pass for an empty one.
    fn check_warehouse(&self) -> Result<()> {
        if self.warehouse.starts_with('/') && !std::path::Path::new(&self.warehouse).is_dir() {
            return Err(Error::retriable(format_args!("the warehouse {} is not a directory; create it first", self.warehouse)));
        }
        Ok(())
    }

    /// Some stores ignore the condition of a write, and two commits would then overwrite each other.
    async fn verify_conditions(&self, name: &TableName) -> Result<()> {
        if self.is_verified.load(Ordering::Relaxed) {
            return Ok(());
        }
        let probe = format!("{}/metadata/probe-{:032x}", self.location(name), fastrand::u128(..));
        self.storage.write(&probe, Bytes::from_static(b"1")).await?;
        let second = self.storage.create(&probe, Bytes::from_static(b"2")).await;
        self.storage.delete(&probe).await?;
        if second? == Creation::Created {
            return Err(Error::failed("the store ignores If-None-Match, so commits could be lost; use a REST catalog"));
        }
        self.is_verified.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Points readers at `version`, or at a later one.
    async fn write_hint(&self, name: &TableName, mut version: u64) -> Result<()> {
        let directory = format!("{}/metadata", self.location(name));
        loop {
            if directory.starts_with('/') {
                // Hadoop keeps a checksum beside the hint, and rejects a hint that differs from it.
                self.storage.delete(&format!("{directory}/.{HINT}.crc")).await?;
            }
            self.storage.write(&format!("{directory}/{HINT}"), version.to_string().into()).await?;
            // This write may have overtaken the hint of a later commit.
            if self.storage.read_if_exists(&self.file(name, version + 1)).await?.is_none() {
                return Ok(());
            }
            version += 1;
        }
    }

    async fn delete_old_versions(&self, base: &Table, versions: &[u64]) -> Result<()> {
        // Iceberg's default is to keep them, but each repeats all snapshots, and nothing refers to one that has left the metadata log.
        let default = base.metadata.property("gc.enabled", true)?;
        if !base.metadata.property("write.metadata.delete-after-commit.enabled", default)? {
            return Ok(());
        }
        let kept = kept_versions(&base.metadata)?.max(MIN_KEPT_VERSIONS);
        let newest = versions.last().copied().unwrap_or(0);
        for version in versions.iter().filter(|version| version.saturating_add(kept) < newest) {
            self.storage.delete(&self.file(&base.name, *version)).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Catalog for Bucket {
    async fn load(&self, name: &TableName) -> Result<Option<Table>> {
        self.check_warehouse()?;
        let Some(&version) = self.versions(name).await?.last() else {
            let files = self.storage.list(&format!("{}/metadata", self.location(name)), "0").await?;
            if files.iter().any(|file| file.name.ends_with(".metadata.json") && !file.name.starts_with('v')) {
                return Err(Error::failed(format_args!("{} has a table of another catalog; use that catalog", self.location(name))));
            }
            return Ok(None);
        };
        let json: Json = serde_json::from_slice(&self.storage.read(&self.file(name, version)).await?).map_err(malformed)?;
        let metadata = Metadata::parse(&json)?;
        if storage::split(&metadata.location)? != storage::split(&self.location(name))? {
            // Maintenance would delete files that the original still needs.
            return Err(Error::failed(format_args!("the table is a copy, and its files are those of the table at {}", metadata.location)));
        }
        // A writer may have stopped between its commit and the hint.
        let hint = self.storage.read_if_exists(&format!("{}/metadata/{HINT}", self.location(name))).await?;
        if hint.and_then(|hint| str::from_utf8(&hint).ok()?.trim().parse::<u64>().ok()).is_none_or(|hinted| hinted < version) {
            self.write_hint(name, version).await?;
        }
        Ok(Some(Table { name: name.clone(), metadata, storage: self.storage.clone(), version: Some((version, json)) }))
    }

    async fn create(&self, name: &TableName, definition: &Definition) -> Result<()> {
        self.check_warehouse()?;
        self.verify_conditions(name).await?;
        let json = definition.to_json(&self.location(name), &random_uuid(), wall_clock_ms());
        self.storage.create(&self.file(name, 1), json.to_string().into()).await.map(drop)
    }

    async fn commit(&self, base: &Table, update: &Update) -> Result<Outcome> {
        self.verify_conditions(&base.name).await?;
        let (previous, mut json) = base.version.clone().expect("this catalog has loaded the table");
        update.apply(&base.metadata, &mut json);
        json["last-updated-ms"] = match update {
            Update::Snapshot(snapshot, _) | Update::Migration(_, snapshot, _) => snapshot.timestamp_ms.into(),
            _ => wall_clock_ms().max(base.metadata.last_updated_ms).into(),
        };
        let log = list(&mut json, "metadata-log");
        log.push(json!({ "timestamp-ms": base.metadata.last_updated_ms, "metadata-file": self.file(&base.name, previous) }));
        log.drain(..log.len().saturating_sub(kept_versions(&base.metadata)? as usize));
        let version = previous + 1;
        match self.storage.create(&self.file(&base.name, version), json.to_string().into()).await {
            Ok(Creation::Created) => {}
            Ok(Creation::Exists) => return Ok(Outcome::Conflict),
            Err(error) => return Ok(Outcome::Unknown(error)),
        }
        let versions = match self.versions(&base.name).await {
            Ok(versions) if versions.ends_with(&[previous, version]) => versions,
            Ok(_) => return Ok(Outcome::Unknown(Error::retriable("the table changed during the commit"))),
            Err(error) => return Ok(Outcome::Unknown(error)),
        };
        // The next load or commit makes up for these.
        if let Err(error) = self.write_hint(&base.name, version).await.and(self.delete_old_versions(base, &versions).await) {
            tracing::warn!(table = %base.name, %error, "table_commit_cleanup_failed");
        }
        Ok(Outcome::Committed)
    }
}

fn kept_versions(metadata: &Metadata) -> Result<u64> {
    metadata.property("write.metadata.previous-versions-max", 100).map(|count: u64| count.max(1))
}

/// A UUID of version 4.
fn random_uuid() -> String {
    uuid::Builder::from_random_bytes(fastrand::u128(..).to_be_bytes()).into_uuid().to_string()
}
