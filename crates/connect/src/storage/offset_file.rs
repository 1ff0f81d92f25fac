//! The offsets file of a standalone worker: `{"version": 1, "offsets": [[connector, partition, offset], ...]}`.
//!
//! It is replaced atomically, so it has no checksum. `<file>.lock` keeps a second worker out.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use milena_support::lock;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::Entry;
use crate::{Error, Result};
use milena_connect_api::support::canonical;

const VERSION: u32 = 1;
const JAVA_SERIALIZATION_MAGIC: [u8; 2] = [0xac, 0xed];

pub(super) struct OffsetFile {
    path: PathBuf,
    /// Holds the file lock. The mutex orders the saves of different tasks.
    lock: Mutex<File>,
}

#[derive(Serialize, Deserialize)]
struct Contents {
    version: u32,
    offsets: Vec<(String, Json, Json)>,
}

impl OffsetFile {
    /// Also returns the stored offsets.
    pub(super) fn open(path: &Path) -> Result<(Self, Vec<Entry>)> {
        let lock = File::create(path.with_added_extension("lock")).map_err(|error| Error::file(path, error))?;
        lock.try_lock().map_err(|error| Error::file(path, format_args!("another worker may be using this offsets file: {error}")))?;
        let offsets = match fs::read(path) {
            Ok(bytes) => parse(&bytes).map_err(|problem| Error::file(path, problem))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(Error::file(path, error)),
        };
        let entries = offsets.iter().map(|(connector, partition, offset)| Entry::json(canonical(&json!([connector, partition])), offset));
        Ok((Self { path: path.to_owned(), lock: Mutex::new(lock) }, entries.collect()))
    }

    /// `snapshot` is called under the lock, so that an older snapshot cannot replace a newer one.
    pub(super) fn save(&self, snapshot: impl FnOnce() -> Vec<(String, Json, Json)>) -> Result<()> {
        let _turn = lock(&self.lock);
        self.replace(&Contents { version: VERSION, offsets: snapshot() }).map_err(|error| Error::file(&self.path, error))
    }

    fn replace(&self, contents: &Contents) -> io::Result<()> {
        let temporary = self.path.with_added_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(&serde_json::to_vec(contents)?)?;
        file.sync_all()?;
        fs::rename(&temporary, &self.path)?;
        File::open(std::path::absolute(&self.path)?.parent().unwrap_or(Path::new("/")))?.sync_all()
    }
}

fn parse(bytes: &[u8]) -> Result<Vec<(String, Json, Json)>> {
    if bytes.starts_with(&JAVA_SERIALIZATION_MAGIC) {
        return Err(Error::config(
            "a Java worker wrote this file; choose another offset.storage.file.filename and copy the offsets through the REST API",
        ));
    }
    let text = milena_config::decode_text(bytes).map_err(Error::config)?;
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    match serde_json::from_str(&text).map_err(|error| Error::config(format_args!("not an offsets file: {error}")))? {
        Contents { version: VERSION, offsets } => Ok(offsets),
        Contents { version, .. } => {
            Err(Error::config(format_args!("the format version is {version}, but this worker reads only {VERSION}")))
        }
    }
}
