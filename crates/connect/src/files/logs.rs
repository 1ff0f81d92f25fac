//! `LogFileSource`: sends the lines of all files that match glob patterns, and follows them through rotation and truncation.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use milena_support::CollectByInsert;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use super::followed::{FileId, Followed, Progress};
use super::lines::{Budget, LineReader, Lines, LongLines};
use super::{BATCH_SIZE, IDLE_PAUSE, LINE_LIMIT, TOPIC};
use crate::{
    Config, Connector, Data, Error, Key, Kind, Problem, Record, Result, Schema, Source, SourceBatch, SourceConnector, SourceOffsets,
    TaskContext, Type,
};

const OPTIONS: &[Key] = &[
    Key::required("paths", Kind::List, "Glob patterns, such as /var/log/app/*.log."),
    TOPIC,
    BATCH_SIZE,
    Key::with_default("max.line.bytes", LINE_LIMIT, "131072", "A longer line is sent as several records."),
    Key::with_default("scan.interval.ms", Kind::NON_NEGATIVE, "1000", "How often the patterns are matched."),
    Key::with_default("rotate.wait.ms", Kind::NON_NEGATIVE, "30000", "How long an idle file stays open after it has stopped matching."),
    Key::with_default("max.open.files", Kind::POSITIVE, "500", "The task fails if it would follow more files."),
];
const COMPRESSED: &[&str] = &["gz", "bz2", "xz", "zst", "lz4", "zip"];

type Listing = BTreeMap<FileId, (PathBuf, Metadata)>;

pub(super) struct LogFileSource;

struct Task {
    config: Config,
    reader: LineReader,
    topic: Arc<str>,
    schema: Schema,
    /// Of the files that had the same name, the older ones come first.
    files: Vec<Followed>,
    scan_at: Instant,
    /// Files that could not be opened, so that each is logged once.
    unreadable: BTreeSet<FileId>,
    batch: SourceBatch,
}

#[async_trait]
impl Connector for LogFileSource {
    fn options(&self) -> &[Key] {
        OPTIONS
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        let errors = config.list("paths").into_iter().filter_map(|pattern| glob::Pattern::new(pattern).err());
        errors.map(|error| Problem::new("paths", config.invalid("paths", format_args!("glob patterns ({error})")))).collect()
    }
}

#[async_trait]
impl SourceConnector for LogFileSource {
    async fn start(&self, TaskContext { config, .. }: TaskContext, offsets: SourceOffsets) -> Result<Box<dyn Source>> {
        let mut task = Task {
            reader: LineReader::new(config.number("max.line.bytes")?, LongLines::Split),
            topic: config.string("topic")?.into(),
            schema: Schema::new(Type::String),
            config,
            files: Vec::new(),
            scan_at: Instant::now(),
            unreadable: BTreeSet::new(),
            batch: SourceBatch::default(),
        };
        task.resume(offsets.iter().map(|(partition, offset)| parse_offset(partition, offset)).collect::<Result<_>>()?)?;
        Ok(Box::new(task))
    }

    fn supports_exactly_once(&self, _: &Config) -> bool {
        true
    }

    fn check_offset(&self, _: &Config, partition: &Json, offset: &Json) -> Result<()> {
        parse_offset(partition, offset).map(drop)
    }
}

#[async_trait]
impl Source for Task {
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch> {
        if Instant::now() >= self.scan_at {
            self.scan()?;
            self.scan_at = Instant::now() + self.config.millis("scan.interval.ms")?;
        }
        self.read_all()?;
        if self.batch.offsets.is_empty() {
            tokio::time::sleep(IDLE_PAUSE.min(timeout)).await;
        }
        Ok(std::mem::take(&mut self.batch))
    }
}

impl Task {
    /// Finds the files of stored offsets by their inodes, also if they were renamed within their directory meanwhile.
    fn resume(&mut self, stored: Vec<(FileId, Progress)>) -> Result<()> {
        let mut listing = self.matches()?;
        let matched: BTreeSet<FileId> = listing.keys().copied().collect_by_insert();
        let directories: BTreeSet<_> = stored.iter().map(|(_, progress)| directory(&progress.path)).collect_by_insert();
        listing.extend(directories.into_iter().flat_map(list_directory));
        for (id, progress) in &stored {
            // Device numbers can change across reboots.
            let renumbered =
                || listing.iter().find(|(other, _)| other.inode == id.inode && stored.iter().all(|(known, _)| known != *other));
            let open = |(_, (path, _)): (_, &(PathBuf, _))| reopen(path, progress, &matched).map_err(|error| Error::file(path, error));
            let found = listing.get_key_value(id).or_else(renumbered).map(open).transpose()?.flatten();
            // A missing directory may be a file system that is not mounted yet.
            if found.as_ref().is_none_or(|followed| followed.id != *id) && directory(&progress.path).exists() {
                self.batch.offsets.set(json!(id), Json::Null);
            }
            if let Some(followed) = found {
                self.follow(self.files.len(), followed)?;
            }
        }
        self.files.sort_by_cached_key(|followed| followed.file.metadata().and_then(|metadata| metadata.modified()).ok());
        Ok(())
    }

    fn scan(&mut self) -> Result<()> {
        let mut listing = self.matches()?;
        // Before new files are followed, because one of them may be the copy of a truncated file.
        for index in (0..self.files.len()).rev() {
            if !self.files[index].is_intact().map_err(|error| failure(&self.files[index], error))? {
                self.on_truncation(index)?;
            }
        }
        for followed in &mut self.files {
            let matched = listing.remove(&followed.id).is_some();
            followed.orphaned_since = if matched { None } else { followed.orphaned_since.or_else(|| Some(Instant::now())) };
        }
        self.unreadable.retain(|id| listing.contains_key(id));
        let mut new: Vec<_> = listing.into_iter().collect();
        new.sort_by_key(|(_, (_, metadata))| metadata.modified().ok());
        for (id, (path, _)) in new {
            match Followed::open(&path, Progress::start(path.display().to_string())) {
                // Another inode means that the file was rotated just now, which the next scan sorts out.
                Ok(followed) if followed.id == id => self.follow(self.files.len(), followed)?,
                Err(error) if self.unreadable.insert(id) => tracing::warn!(path = %path.display(), %error, "log_file_unreadable"),
                _ => {}
            }
        }
        Ok(())
    }

    fn follow(&mut self, index: usize, followed: Followed) -> Result<()> {
        let limit: usize = self.config.number("max.open.files")?;
        if self.files.len() >= limit {
            return Err(Error::config(format_args!("paths matches more than max.open.files ({limit}) files")));
        }
        self.batch.offsets.set(json!(followed.id), json!(followed.progress));
        self.files.insert(index, followed);
        Ok(())
    }

    /// Starts the file over. If it was copied first, as by logrotate's `copytruncate`, the lines not yet read come from the copy.
    fn on_truncation(&mut self, index: usize) -> Result<()> {
        let followed = &mut self.files[index];
        let start = Progress::start(followed.progress.path.clone());
        let old = std::mem::replace(&mut followed.progress, start);
        followed.drained_at = None;
        self.batch.offsets.set(json!(followed.id), json!(followed.progress));
        let is_candidate = |(id, (path, _)): &(FileId, (PathBuf, Metadata))| {
            is_rotated_name(path, &old.path) && self.files.iter().all(|known| known.id != *id)
        };
        let candidates = list_directory(directory(&old.path)).into_iter().filter(is_candidate);
        let mut copies = candidates.filter_map(|(_, (path, _))| Followed::open(&path, old.clone()).ok());
        let copy = copies.find(|copy| old.fingerprint.is_some() && copy.is_intact().unwrap_or(false));
        tracing::info!(path = old.path, position = old.position, copy_found = copy.is_some(), "file_truncated");
        copy.map_or(Ok(()), |copy| self.follow(index, copy))
    }

    fn read_all(&mut self) -> Result<()> {
        let size = |followed: &Followed| followed.file.metadata().map(|metadata| metadata.len()).map_err(|error| failure(followed, error));
        let sizes = self.files.iter().map(size).collect::<Result<Vec<u64>>>()?;
        let active = self.files.iter().zip(&sizes).filter(|(followed, size)| followed.drained_at != Some(**size)).count().max(1);
        let whole = Budget::new(self.config.number("batch.size")?);
        let share = Budget { lines: whole.lines.div_ceil(active), bytes: whole.bytes.div_ceil(active as u64), ..whole };
        let rotate_wait = self.config.millis("rotate.wait.ms")?;
        let (mut behind, mut finished) = (BTreeSet::new(), BTreeSet::new());
        for (index, size) in sizes.into_iter().enumerate() {
            let followed = &self.files[index];
            let idle = followed.drained_at == Some(size);
            let to_the_end = idle && followed.orphaned_since.is_some_and(|since| since.elapsed() >= rotate_wait);
            // A file waits for its rotated predecessors, so that the lines of one name stay in order.
            if idle && !to_the_end || behind.contains(&followed.progress.path) {
                continue;
            }
            if !self.read(index, size, Budget { to_the_end, ..share }).map_err(|error| failure(&self.files[index], error))? {
                self.on_truncation(index)?;
                break;
            }
            let followed = &self.files[index];
            if followed.drained_at.is_none() {
                behind.insert(followed.progress.path.clone());
            } else if to_the_end {
                self.batch.offsets.set(json!(followed.id), Json::Null);
                finished.insert(followed.id);
            }
        }
        self.files.retain(|followed| !finished.contains(&followed.id));
        Ok(())
    }

    /// Returns `false`, and reads nothing, if the file has been truncated.
    fn read(&mut self, index: usize, size: u64, budget: Budget) -> io::Result<bool> {
        let followed = &mut self.files[index];
        let read = match self.reader.read(&followed.file, followed.progress.position, budget) {
            // One such file must not hold up the others.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                if !std::mem::replace(&mut followed.rejected, true) {
                    tracing::error!(path = followed.progress.path, %error, "log_file_unreadable");
                }
                Lines { lines: Vec::new(), position: followed.progress.position, drained: true }
            }
            read => read?,
        };
        // Checked after the read, which may otherwise have returned the middle of a rewritten file.
        let (Some(fingerprint), true) = (followed.fingerprint(read.position)?, followed.is_intact()?) else { return Ok(false) };
        followed.drained_at = read.drained.then_some(size);
        followed.orphaned_since = followed.orphaned_since.map(|_| Instant::now());
        if read.position != followed.progress.position {
            (followed.progress.position, followed.progress.fingerprint) = (read.position, Some(fingerprint));
            self.batch.offsets.set(json!(followed.id), json!(followed.progress));
        }
        let text = |text: String| Data::new(self.schema.clone(), text);
        let record = |line| Record::new(self.topic.clone(), text(line)).with_key(text(followed.progress.path.clone()));
        self.batch.records.extend(read.lines.into_iter().map(record));
        Ok(true)
    }

    fn matches(&self) -> Result<Listing> {
        let mut listing = Listing::new();
        for pattern in self.config.list("paths") {
            listing.extend(glob::glob(pattern).map_err(Error::config)?.flatten().filter_map(text_file));
        }
        Ok(listing)
    }
}

/// `None` if the log was deleted and `path` is an unrelated file that has reused its inode.
fn reopen(path: &Path, progress: &Progress, matched: &BTreeSet<FileId>) -> io::Result<Option<Followed>> {
    let is_related = is_rotated_name(path, &progress.path);
    let followed = match Followed::open(path, progress.clone()) {
        Err(error) if !is_related && matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            tracing::warn!(path = %path.display(), %error, "log_file_unreadable");
            return Ok(None);
        }
        opened => opened?,
    };
    let is_same = match progress.fingerprint {
        Some(_) => followed.is_intact()?,
        None => is_related || matched.contains(&followed.id),
    };
    // Other content under the same name is a truncation, whose copy may have unread lines.
    Ok((is_same || path == Path::new(&progress.path)).then_some(followed))
}

/// Whether rotation may have given the log `original` the name of `path`.
fn is_rotated_name(path: &Path, original: &str) -> bool {
    let stem = Path::new(original).file_stem().unwrap_or_default().as_encoded_bytes();
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(stem))
}

fn parse_offset(partition: &Json, offset: &Json) -> Result<(FileId, Progress)> {
    let parsed = FileId::deserialize(partition).and_then(|id| Ok((id, Progress::deserialize(offset)?)));
    parsed
        .map_err(|error| Error::config(format_args!("a partition needs device and inode, and an offset needs path and position: {error}")))
}

fn directory(path: &str) -> &Path {
    Path::new(path).parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}

fn list_directory(directory: &Path) -> Listing {
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(|entry| text_file(entry.path())).collect_by_insert()
}

fn text_file(path: PathBuf) -> Option<(FileId, (PathBuf, Metadata))> {
    let is_compressed = path.extension().is_some_and(|extension| COMPRESSED.iter().any(|known| extension == *known));
    let metadata = fs::metadata(&path).ok().filter(|metadata| metadata.is_file() && !is_compressed)?;
    Some((FileId::of(&metadata), (path, metadata)))
}

fn failure(followed: &Followed, error: io::Error) -> Error {
    Error::file(followed.progress.path.as_ref(), error)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::config::properties;

    struct Fixture {
        directory: tempfile::TempDir,
        pattern: &'static str,
        offsets: SourceOffsets,
        task: Option<Box<dyn Source>>,
    }

    impl Fixture {
        fn new(pattern: &'static str) -> Self {
            Self { directory: tempfile::tempdir().unwrap(), pattern, offsets: SourceOffsets::default(), task: None }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.directory.path().join(name)
        }

        fn append(&self, name: &str, text: &str) {
            fs::File::options().append(true).create(true).open(self.path(name)).unwrap().write_all(text.as_bytes()).unwrap();
        }

        /// The new lines, joined by spaces. It starts a task from the stored offsets if none is running.
        async fn lines(&mut self) -> String {
            if self.task.is_none() {
                let paths = self.path(self.pattern).display().to_string();
                let options = [("paths", &*paths), ("topic", "t"), ("batch.size", "2"), ("scan.interval.ms", "0"), ("rotate.wait.ms", "0")];
                let context = TaskContext::new("c", 0, Config::new(properties(&options), OPTIONS));
                let mut stored = SourceOffsets::default();
                self.offsets.iter().filter(|(_, offset)| !offset.is_null()).for_each(|(id, offset)| stored.set(id.clone(), offset.clone()));
                self.task = Some(LogFileSource.start(context, stored).await.unwrap());
            }
            let mut lines = Vec::new();
            for _ in 0..10 {
                let batch = self.task.as_mut().unwrap().poll(Duration::ZERO).await.unwrap();
                lines.extend(batch.records.iter().map(|record| record.value.value.to_string()));
                self.offsets.merge(batch.offsets);
            }
            lines.join(" ")
        }
    }

    #[tokio::test]
    async fn every_line_is_read_once_and_in_order_through_rotations() {
        for (pattern, restart) in [("app.log", false), ("app.log", true), ("app.log*", false), ("app.log*", true)] {
            let mut logs = Fixture::new(pattern);
            logs.append("app.log", "1\n2\n3");
            logs.append("app.log.9.gz", "binary\n");
            assert_eq!(logs.lines().await, "1 2");

            logs.task.take_if(|_| restart);
            logs.append("app.log", "\n4\n5\n");
            fs::rename(logs.path("app.log"), logs.path("app.log.1")).unwrap();
            logs.append("app.log", "6\n");
            assert_eq!(logs.lines().await, "3 4 5 6", "{pattern} {restart}");

            // The truncated file grows beyond the old position before it is looked at again.
            logs.task.take_if(|_| restart);
            logs.append("app.log", "7\n");
            fs::copy(logs.path("app.log"), logs.path("app.log.2")).unwrap();
            fs::write(logs.path("app.log"), "8\n9\n10\n").unwrap();
            assert_eq!(logs.lines().await, "7 8 9 10", "{pattern} {restart}");

            logs.task.take_if(|_| restart);
            assert_eq!(logs.lines().await, "");
        }
    }

    #[tokio::test]
    async fn an_unrelated_file_that_reuses_the_inode_of_a_log_is_not_read() {
        for (content, expected) in [("1\n", "1"), ("", "")] {
            let mut logs = Fixture::new("*.log");
            logs.append("app.log", content);
            assert_eq!(logs.lines().await, expected);
            logs.task = None;
            fs::rename(logs.path("app.log"), logs.path("passwords")).unwrap();
            fs::write(logs.path("passwords"), "hunter2\n").unwrap();
            assert_eq!(logs.lines().await, "");
            assert!(logs.offsets.iter().all(|(_, offset)| offset.is_null()));
        }
    }

    #[tokio::test]
    async fn a_utf16_file_does_not_hold_up_the_others() {
        let mut logs = Fixture::new("*.log");
        fs::write(logs.path("a.log"), b"\xff\xfe1\0\n\0").unwrap();
        logs.append("b.log", "2\n");
        assert_eq!(logs.lines().await, "2");
    }

    #[tokio::test]
    async fn a_deleted_file_is_read_to_its_last_byte_and_forgotten() {
        let mut logs = Fixture::new("*.log");
        logs.append("a.log", "1\n");
        assert_eq!(logs.lines().await, "1");
        logs.append("a.log", "2\nno line end");
        fs::remove_file(logs.path("a.log")).unwrap();
        assert_eq!(logs.lines().await, "2 no line end");
        assert!(logs.offsets.iter().all(|(_, offset)| offset.is_null()));
    }
}
