//! Reports the changes that the server does not send: those outside the publication, and those that DDL makes without logging rows.
//!
//! It compares each reading of the catalog with the previous one. The offset has the captured tables' part of the
//! latest reading, which the next run takes as its previous one. Without it, DDL from before the task's start is missed.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_connect_api::{Error, Result};
use milena_support::{ByInsert, CollectByInsert, lock};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::catalog::Catalog;
use super::client::error;
use super::columns::{Change, Columns};
use crate::capture::Remedy;
use crate::capture::copies::Uncovered;
use crate::capture::selection::TableColumns;
use crate::capture::settings::Settings;
use crate::capture::table::TableName;

const INTERVAL: Duration = Duration::from_secs(5);
/// With a large catalog, the pause is this many times as long as a reading.
const PAUSE_FACTOR: u32 = 100;
/// With `faithful.copy`, the catalog is read this many times as often.
const REPAIR_SPEEDUP: u32 = 5;
/// Keeps an offset well below the size limit of a record. The oldest tables that fit are stored.
const MAX_STORED_BYTES: usize = 256 * 1024;
/// A reading that is in flight when the stream sends a truncation may still show the former file.
const READINGS_PER_TRUNCATION: u8 = 2;

const REWRITE_CAUSES: &str = "as by SET UNLOGGED, ALTER TYPE with USING, or a TRUNCATE that was not sent";

/// The letters of `skipped.operations` for what the publication omits. A truncation is skipped by default.
const OMITTED: &str = "SELECT concat(CASE WHEN NOT pubinsert THEN 'c' END, CASE WHEN NOT pubupdate THEN 'u' END, \
    CASE WHEN NOT pubdelete THEN 'd' END, CASE WHEN NOT pubtruncate THEN 't' END) FROM pg_publication WHERE pubname = $1";
/// The stream has sent every visible truncation once it reaches this LSN, because a commit that removes files is always flushed.
const LOG_END: &str = "SELECT (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END)::text";
/// Each table with the one under whose name its changes are published, the ID of its entry in the publication, its [`Columns`],
/// [`Entry::missing`], [`Entry::identity`] and [`Entry::partitions`].
const TABLES: &str = "WITH published AS MATERIALIZED (SELECT c.oid FROM pg_publication_tables \
    JOIN pg_namespace n ON nspname = schemaname JOIN pg_class c ON (relnamespace, relname) = (n.oid, tablename) WHERE pubname = $1) \
    SELECT c.oid, n.nspname::text, c.relname::text, c.relkind = 'p', c.relfilenode, \
    CASE WHEN c.relpersistence <> 'p' THEN NULL WHEN c.oid IN (TABLE published) THEN c.oid WHEN c.relispartition \
    THEN (SELECT relid::oid FROM pg_partition_ancestors(c.oid) WHERE relid::oid IN (TABLE published) LIMIT 1) END, \
    (SELECT r.oid FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid WHERE prrelid = c.oid AND pubname = $1), \
    CASE WHEN c.oid IN (TABLE published) THEN json_build_object( \
        'names', ARRAY(SELECT CASE WHEN NOT attisdropped THEN attname END FROM pg_attribute \
            WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum), \
        'types', ARRAY(SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum), \
        'labels', (SELECT coalesce(json_object_agg(e.oid, enumlabel), '{}') FROM pg_attribute JOIN pg_type t ON t.oid = atttypid \
            JOIN pg_enum e ON enumtypid IN (t.oid, typelem, typbasetype) WHERE attrelid = c.oid))::text END, \
    ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND atthasmissing), \
    concat((SELECT indkey::text FROM pg_index WHERE indrelid = c.oid AND indimmediate AND c.relreplident <> 'n' \
    AND CASE c.relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END), CASE c.relreplident WHEN 'f' THEN 'f' END), \
    CASE WHEN c.relkind = 'p' THEN ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid) WHERE isleaf) END \
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' \
    AND c.oid >= 16384";

/// Shared by the stream and the loop that reads the catalog.
#[derive(Default)]
pub(super) struct Coverage {
    /// Whether each reading adds the new tables to the publication.
    pub(super) adds_tables: bool,
    /// Whether the connector had no offset. Its snapshot then has the tables of the first reading.
    pub(super) is_first_start: bool,
    latest: Mutex<Option<Reading>>,
    /// The stream has sent all transactions that commit before this LSN.
    streamed: AtomicU64,
    /// The names under which the stream has sent each table since the latest reading, by OID.
    logged: Mutex<LoggedNames>,
}

type LoggedNames = BTreeMap<u32, BTreeSet<TableName>>;

#[derive(Default, Serialize, Deserialize)]
struct Reading {
    #[serde(skip)]
    omitted: String,
    /// The highest OID of a table. It tells a new table from one that existed but is not stored.
    newest: u32,
    /// Whether it has every table that was captured. Releases before 0.7.0 did not store this.
    #[serde(default)]
    is_complete: bool,
    tables: BTreeMap<u32, Entry>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Entry {
    name: TableName,
    /// Whether the options select it.
    #[serde(skip)]
    is_selected: bool,
    /// Its name before the latest rename that was reported. The stream may still be sending changes from that time.
    #[serde(skip)]
    former_name: Option<TableName>,
    /// The OID of this table, or of its parent.
    published_as: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    membership: Option<u32>,
    file: u32,
    /// The columns that were added with a default, which the catalog keeps for the earlier rows until a rewrite (`attmissingval`).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing: Vec<String>,
    /// Its key and its replica identity. It is empty without either.
    #[serde(skip)]
    identity: String,
    /// For a partitioned table, the OIDs of the partitions that have rows.
    #[serde(skip)]
    partitions: Option<Vec<u32>>,
    /// Only a published table has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    columns: Option<Columns>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rewrite: Option<Rewrite>,
}

/// A truncation gives a table or its partitions new files, as a rewrite does. Either the stream or a reading can show it first.
#[derive(Clone, Serialize, Deserialize)]
enum Rewrite {
    /// It is reported if the stream reaches its LSN without a truncation.
    Unexplained(NewFiles),
    /// The stream has sent a truncation, which explains new files in this many further readings.
    Truncated { readings: u8 },
}

/// What a reading shows of a rewrite or truncation of a published table.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct NewFiles {
    /// The end of the log at the reading.
    lsn: u64,
    partitions: BTreeSet<String>,
    /// The added columns for which the catalog no longer shows what the earlier rows have. The records can then imply a wrong null.
    erased: BTreeSet<String>,
}

struct Finding {
    table: TableName,
    change: Change,
}

/// The LSNs that the stream and the log had reached at a reading.
#[derive(Clone, Copy)]
struct Progress {
    streamed: u64,
    log_end: u64,
}

impl Coverage {
    /// Returns only with an error.
    pub(super) async fn watch(&self, catalog: &Catalog) -> Result<Infallible> {
        let mut pause = INTERVAL;
        loop {
            tokio::time::sleep(if catalog.settings.repairs { pause / REPAIR_SPEEDUP } else { pause }).await;
            let started = Instant::now();
            self.update(catalog).await?;
            pause = INTERVAL.max(started.elapsed() * PAUSE_FACTOR);
        }
    }

    /// Logs each finding once.
    pub(super) async fn update(&self, catalog: &Catalog) -> Result<()> {
        let settings = &catalog.settings;
        let publication = settings.config.string("publication.name")?;
        let streamed_ms = settings.copies().streamed_ms;
        let logged = std::mem::take(&mut *self.logged());
        catalog.withdraw_tables().await?;
        let mut current = Reading::read(catalog, publication).await?;
        let unpublished = BTreeSet::by_insert(current.tables.iter().filter(|(_, entry)| entry.is_unpublished()).map(|(oid, _)| *oid));
        let mut refused = BTreeMap::new();
        let needs_change = |entry: &Entry| entry.is_unpublished() || entry.identity.is_empty() && current.captured_as(entry).is_some();
        if self.adds_tables && current.tables.values().any(needs_change) {
            refused = catalog.publish_new_tables().await?;
            current = Reading::read(catalog, publication).await?;
        }
        let log_end = super::parse_lsn(catalog.client.query_one(LOG_END, &[]).await.map_err(error)?.get(0))?;
        if settings.repairs {
            self.report_filled_partitions(catalog, &current).await;
        }
        // The stream runs in the same task, so it sends no truncation between here and the end.
        let latest = self.latest().take();
        let is_first = latest.is_none();
        let when = if is_first { "while the task was not running, " } else { "" };
        let mut earlier = latest.unwrap_or_else(|| {
            let stored = settings.definitions.get();
            Reading::restore(stored.as_deref().unwrap_or_default(), &current, |name| settings.captures(name))
        });
        // A table that this task has published counts as new.
        let is_published = |oid: &u32| current.tables.get(oid).is_some_and(|new| new.published_as == Some(*oid));
        earlier.tables.retain(|oid, old| !(self.adds_tables && old.is_unpublished() && is_published(oid)));
        if !current.omitted.is_empty() && current.omitted != earlier.omitted {
            let remedy = "add them to the publication's parameter publish, and copy the tables again; or \
                add them to skipped.operations";
            tracing::warn!(operations = current.omitted, publication, remedy, "operations_not_published");
        }
        for table in current.newly_unpublished(&earlier) {
            let remedy = "add it to the publication, or restart the task if that is filtered, and then copy the table with a signal; \
                a partitioned table needs publish_via_partition_root = true";
            let remedy = if self.adds_tables { "the task keeps trying, and its status has the cause" } else { remedy };
            tracing::warn!(table = ?table.to_string(), publication, remedy, "table_not_published");
        }
        let progress = Progress { streamed: self.streamed.load(Ordering::Relaxed), log_end };
        let findings = current.follow(&earlier, progress);
        for Finding { table, change } in findings.into_iter().chain(current.passing_names(&logged)) {
            settings.copies().report(&table, &format!("{when}{}", change.reason), change.remedy);
        }
        self.update_copies(settings, &current, &earlier, is_first, &unpublished);
        // Without a list, a publication of the user's own decides which tables count.
        if self.adds_tables || settings.config.get("table.include.list").is_some() {
            settings.copies().uncovered = current.uncovered(&refused);
        }
        let doubted = current.tables.values().filter(|entry| matches!(entry.rewrite, Some(Rewrite::Unexplained(_))));
        settings.copies().on_compared(streamed_ms, doubted.map(|entry| entry.name.clone()).collect_by_insert());
        current.store(settings);
        *self.latest() = Some(current);
        Ok(())
    }

    /// A table that was created, filled and attached between two readings looks like a new partition.
    async fn report_filled_partitions(&self, catalog: &Catalog, current: &Reading) {
        let stored = || {
            serde_json::from_str::<Reading>(&catalog.settings.definitions.get()?)
                .ok()
                .map(|reading| reading.tables.into_keys().collect_by_insert())
        };
        let latest = self.latest().as_ref().map(|reading| BTreeSet::by_insert(reading.tables.keys().copied()));
        let known = latest.or_else(stored).unwrap_or_default();
        for (oid, entry) in &current.tables {
            let is_new = !known.contains(oid) && entry.published_as.is_some_and(|parent| known.contains(&parent));
            if let Some(parent) = current.captured_as(entry).filter(|_| is_new)
                && catalog.was_attached_with_rows(*oid, &entry.name).await
            {
                catalog.settings.copies().report(
                    parent,
                    &format!("rows have joined it, because {} was attached", entry.name),
                    Remedy::CopyAgain,
                );
            }
        }
    }

    /// `is_first` tells that `earlier` is from the offset, which may lack tables. The publication lacked `unpublished` a moment ago.
    fn update_copies(&self, settings: &Settings, current: &Reading, earlier: &Reading, is_first: bool, unpublished: &BTreeSet<u32>) {
        let mut copies = settings.copies();
        let mut captured = BTreeSet::new();
        for (oid, new) in current.tables.iter().filter(|(oid, new)| new.is_selected && new.published_as == Some(**oid)) {
            captured.insert(&new.name);
            let old = earlier.tables.get(oid).filter(|old| old.published_as.is_some());
            let is_missing_from_offset = settings.definitions.get().is_some() && (earlier.is_complete || *oid > earlier.newest);
            let is_just_published = !self.is_first_start && unpublished.contains(oid);
            let is_known_to_be_new = old.is_none() && (!is_first || is_missing_from_offset || is_just_published);
            if self.adds_tables && is_known_to_be_new && !settings.is_signal_table(&new.name) {
                copies.on_published(&new.name, true);
            }
            if !is_first && old.is_none_or(|old| old.columns != new.columns || old.identity != new.identity) {
                copies.on_ddl(&new.name);
            }
        }
        copies.retain(|table| captured.contains(table));
    }

    /// The captured tables of the latest reading.
    pub(super) fn columns(&self) -> TableColumns {
        let latest = self.latest();
        let selected = latest.iter().flat_map(|reading| reading.tables.values()).filter(|entry| entry.is_selected);
        selected.filter_map(|entry| Some((entry.name.clone(), entry.columns.as_ref()?.names()))).collect_by_insert()
    }

    pub(super) fn on_relation(&self, oid: u32, name: &TableName) {
        self.logged().entry(oid).or_default().insert(name.clone());
    }

    pub(super) fn on_progress(&self, lsn: u64) {
        self.streamed.store(lsn, Ordering::Relaxed);
    }

    /// The offset after the truncation must have it, because the next run is not sent it again.
    pub(super) fn on_truncation(&self, settings: &Settings, oid: u32) {
        if let Some(reading) = self.latest().as_mut()
            && let Some(entry) = reading.tables.get_mut(&oid).filter(|entry| entry.is_selected)
            && !matches!(entry.rewrite, Some(Rewrite::Truncated { readings: READINGS_PER_TRUNCATION }))
        {
            entry.rewrite = Some(Rewrite::Truncated { readings: READINGS_PER_TRUNCATION });
            reading.store(settings);
        }
    }

    fn logged(&self) -> MutexGuard<'_, LoggedNames> {
        lock(&self.logged)
    }

    fn latest(&self) -> MutexGuard<'_, Option<Reading>> {
        lock(&self.latest)
    }
}

impl Reading {
    async fn read(catalog: &Catalog, publication: &str) -> Result<Self> {
        let Catalog { client, settings, .. } = catalog;
        let mut omitted: String =
            client.query_opt(OMITTED, &[&publication]).await.map_err(error)?.map(|row| row.get(0)).unwrap_or_default();
        omitted.retain(|operation| !settings.skipped.contains(operation));
        // A partitioned table counts only if an include list names it, because its partitions may be published instead.
        let has_list = settings.config.get("table.include.list").is_some();
        let mut tables = BTreeMap::new();
        for row in client.query(TABLES, &[&publication]).await.map_err(error)? {
            let name = TableName::new(row.get::<_, &str>(1), row.get::<_, &str>(2));
            let published_as: Option<u32> = row.get(5);
            let is_selected = settings.captures(&name) && (has_list || published_as.is_some() || !row.get::<_, bool>(3));
            let columns = row.get::<_, Option<&str>>(7).map(serde_json::from_str).transpose().map_err(Error::failed)?;
            tables.insert(
                row.get(0),
                Entry {
                    name,
                    is_selected,
                    former_name: None,
                    published_as,
                    membership: row.get(6),
                    file: row.get(4),
                    missing: row.get(8),
                    identity: row.get(9),
                    partitions: row.get(10),
                    columns,
                    rewrite: None,
                },
            );
        }
        Ok(Self { omitted, newest: tables.keys().next_back().copied().unwrap_or_default(), is_complete: true, tables })
    }

    fn store(&self, settings: &Settings) {
        settings.definitions.set(Some(self.to_stored(MAX_STORED_BYTES).into()));
    }

    /// The captured tables that fit in `limit_bytes`, each with all its partitions.
    fn to_stored(&self, limit_bytes: usize) -> String {
        let mut families = BTreeMap::<_, BTreeMap<u32, Entry>>::new();
        for (oid, entry) in self.tables.iter().filter(|(_, entry)| self.captured_as(entry).is_some()) {
            families.entry(entry.published_as).or_default().insert(*oid, entry.clone());
        }
        let (mut stored, mut free_bytes) = (Self { newest: self.newest, is_complete: true, ..Self::default() }, limit_bytes);
        for family in families.into_values() {
            if let Some(rest) = free_bytes.checked_sub(serde_json::to_string(&family).expect("its keys are numbers").len()) {
                free_bytes = rest;
                stored.tables.extend(family);
            } else {
                stored.is_complete = false;
            }
        }
        serde_json::to_string(&stored).expect("its keys are numbers")
    }

    /// The options may have changed since, and a table that they no longer select is not reported.
    fn restore(stored: &str, current: &Self, selects: impl Fn(&TableName) -> bool) -> Self {
        let mut earlier: Self = serde_json::from_str(stored).unwrap_or_default();
        for entry in earlier.tables.values_mut() {
            entry.is_selected = selects(&entry.name);
        }
        // A partition that existed, and is not stored with its parent, has been attached since.
        for (oid, entry) in current.tables.range(..=earlier.newest) {
            if entry.published_as.is_some_and(|parent| earlier.tables.contains_key(&parent)) {
                earlier.tables.entry(*oid).or_insert_with(|| Entry { name: entry.name.clone(), ..Entry::default() });
            }
        }
        earlier
    }

    /// The selected tables whose changes the server does not send. `refused` has the errors of publishing them.
    fn uncovered(&self, refused: &BTreeMap<TableName, String>) -> BTreeMap<TableName, Uncovered> {
        let describe = |entry: &Entry| {
            let remedy =
                refused.get(&entry.name).map_or("publish it, or exclude it; an unlogged table needs SET LOGGED first", String::as_str);
            (entry.name.clone(), Uncovered { cause: "the publication lacks it".to_owned(), remedy: remedy.to_owned() })
        };
        self.tables.values().filter(|entry| self.lacks_changes_of(entry)).map(describe).collect_by_insert()
    }

    fn newly_unpublished<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a TableName> {
        let is_new = |oid| !earlier.tables.get(oid).is_some_and(|entry| earlier.lacks_changes_of(entry));
        self.tables.iter().filter(move |(oid, entry)| self.lacks_changes_of(entry) && is_new(*oid)).map(|(_, entry)| &entry.name)
    }

    /// The changes of a partitioned table may all arrive under the names of its partitions.
    fn lacks_changes_of(&self, entry: &Entry) -> bool {
        let is_captured = |oid: &u32| self.tables.get(oid).is_some_and(|partition| self.captured_as(partition).is_some());
        entry.is_unpublished() && !entry.partitions.as_ref().is_some_and(|partitions| partitions.iter().all(is_captured))
    }

    /// Returns why the rows of captured tables may differ from their records by now, and takes over what `earlier` remembers.
    fn follow(&mut self, earlier: &Self, progress: Progress) -> Vec<Finding> {
        let mut findings = self.moves(earlier);
        let mut rewritten = self.new_files(earlier, progress.log_end);
        for (oid, new) in self.tables.iter_mut().filter(|(_, new)| new.is_selected) {
            if let Some(old) = earlier.tables.get(oid) {
                new.former_name = if old.name == new.name { old.former_name.clone() } else { Some(old.name.clone()) };
                let changes = new.follow(old, rewritten.remove(oid), progress.streamed);
                findings.extend(changes.into_iter().map(|change| Finding { table: new.name.clone(), change }));
            }
        }
        findings
    }

    /// By the OID of the published table.
    fn new_files(&self, earlier: &Self, lsn: u64) -> BTreeMap<u32, NewFiles> {
        let mut rewritten = BTreeMap::new();
        for (oid, new) in &self.tables {
            if let Some(published) = new.published_as
                && let Some(old) = earlier.tables.get(oid).filter(|old| old.published_as.is_some() && old.file != new.file)
            {
                let files = rewritten.entry(published).or_insert_with(|| NewFiles { lsn, ..NewFiles::default() });
                files.partitions.extend((published != *oid).then(|| new.name.to_string()));
                files.erased.extend(old.missing.iter().filter(|column| !new.missing.contains(column)).cloned());
            }
        }
        rewritten
    }

    /// The captured tables that have gained or lost the rows of a table or partition.
    fn moves(&self, earlier: &Self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (oid, old) in &earlier.tables {
            let new = self.tables.get(oid);
            let mut report = |table: &TableName, reason| {
                findings.push(Finding { table: table.clone(), change: Change { reason, remedy: Remedy::CopyAgain } })
            };
            let (from, to) = (earlier.captured_as(old), new.and_then(|new| self.captured_as(new)));
            match new {
                None => from.into_iter().for_each(|name| report(name, format!("rows have left it, because {} was dropped", old.name))),
                // A partition moves with its parent, which is reported.
                Some(new) if old.published_as == new.published_as && new.published_as != Some(*oid) => {}
                Some(new) if from != to => {
                    from.into_iter().for_each(|name| report(name, format!("rows have left it, because {}", old.move_to(new, *oid))));
                    to.into_iter().for_each(|name| report(name, format!("rows have joined it, because {}", old.move_to(new, *oid))));
                }
                Some(new) if old.published_as != new.published_as || old.membership != new.membership => {
                    to.into_iter().for_each(|name| report(name, "it has left the publication and joined it again".to_owned()));
                }
                Some(_) => {}
            }
        }
        findings
    }

    /// The captured tables that were changed under a name that no reading has seen, so that their topics lack those changes.
    fn passing_names(&self, logged: &LoggedNames) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (oid, names) in logged {
            let Some(entry) = self.tables.get(oid).filter(|entry| entry.is_selected && entry.published_as == Some(*oid)) else { continue };
            for name in names.iter().filter(|name| **name != entry.name && Some(*name) != entry.former_name.as_ref()) {
                let change = Change { reason: format!("it was changed while its name was {name}"), remedy: Remedy::CopyAgain };
                findings.push(Finding { table: entry.name.clone(), change });
            }
        }
        findings
    }

    /// The name under which the changes of `entry` reach a topic.
    fn captured_as(&self, entry: &Entry) -> Option<&TableName> {
        self.tables.get(&entry.published_as?).filter(|published| published.is_selected).map(|published| &published.name)
    }
}

impl Entry {
    /// Why the rows of this table, which has `oid`, reach another topic as `new`, or none.
    fn move_to(&self, new: &Self, oid: u32) -> String {
        match new.published_as {
            _ if self.name != new.name => format!("{} was renamed to {}", self.name, new.name),
            Some(published) if published == oid && self.published_as.is_some() => format!("{} was detached", self.name),
            Some(_) => format!("{} was attached or published", self.name),
            None => format!("{} was detached or is no longer published", self.name),
        }
    }

    /// The changes within a published table. `files` is set if it or a partition has a new file.
    fn follow(&mut self, old: &Self, mut files: Option<NewFiles>, streamed: u64) -> Vec<Change> {
        let (Some(columns), Some(old_columns)) = (&mut self.columns, &old.columns) else { return Vec::new() };
        let mut changes = columns.follow(old_columns);
        // Without a rewrite, another type has changed no value.
        changes.extend(columns.rezoned_since(old_columns).filter(|_| files.is_none()));
        if let Some(new) = &mut files {
            new.erased.extend(columns.added_since(old_columns).cloned());
            if let Some(retyped) = columns.retyped_since(old_columns) {
                changes.push(retyped);
                changes.extend(new.erasure());
                files = None;
            }
        }
        self.rewrite = match old.rewrite.clone() {
            None => files.map(Rewrite::Unexplained),
            Some(Rewrite::Truncated { readings }) => (readings > 1).then(|| Rewrite::Truncated { readings: readings - 1 }),
            Some(Rewrite::Unexplained(mut pending)) if streamed < pending.lsn => {
                let NewFiles { partitions, erased, .. } = files.unwrap_or_default();
                pending.partitions.extend(partitions);
                pending.erased.extend(erased);
                Some(Rewrite::Unexplained(pending))
            }
            Some(Rewrite::Unexplained(pending)) => {
                changes.push(pending.rewrite());
                changes.extend(pending.erasure());
                files.map(Rewrite::Unexplained)
            }
        };
        changes
    }

    fn is_unpublished(&self) -> bool {
        self.is_selected && self.published_as.is_none()
    }
}

impl NewFiles {
    fn rewrite(&self) -> Change {
        let place = if self.partitions.is_empty() { String::new() } else { format!(" in the partition {}", list(&self.partitions)) };
        let exception = if self.erased.is_empty() { "; VACUUM FULL and CLUSTER are harmless" } else { "" };
        Change { reason: format!("it was rewritten{place}, {REWRITE_CAUSES}{exception}"), remedy: Remedy::CopyAgain }
    }

    fn erasure(&self) -> Option<Change> {
        let reason = format!(
            "after a rewrite, the catalog does not show what the earlier rows have in the added column {}, so a copy that did not \
            have the column before the rewrite can have wrong nulls there",
            list(&self.erased)
        );
        (!self.erased.is_empty()).then_some(Change { reason, remedy: Remedy::Refill })
    }
}

fn list(names: &BTreeSet<String>) -> String {
    Vec::from_iter(names.iter().map(String::as_str)).join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(file: u32) -> Reading {
        let name = TableName::new("public", "t");
        let entry = Entry { name, is_selected: true, published_as: Some(7), file, columns: Some(Columns::default()), ..Entry::default() };
        Reading { newest: 7, tables: BTreeMap::from([(7, entry)]), ..Reading::default() }
    }

    #[test]
    fn rewrite_is_reported_once_the_stream_has_passed_it_across_restarts() {
        let mut stored = reading(1).to_stored(MAX_STORED_BYTES);
        let counts = [0, 99, 100, 101].map(|streamed| {
            let mut current = reading(2);
            let earlier = Reading::restore(&stored, &current, |_| true);
            let findings = current.follow(&earlier, Progress { streamed, log_end: 100 });
            stored = current.to_stored(MAX_STORED_BYTES);
            findings.len()
        });
        assert_eq!(counts, [0, 0, 1, 0]);
    }

    #[test]
    fn erased_default_is_reported_with_a_pending_rewrite() {
        let (mut earlier, mut remedies) = (reading(1), Vec::new());
        earlier.tables.get_mut(&7).unwrap().missing.push("status".to_owned());
        for streamed in [0, 99, 100, 101] {
            let mut current = reading(2);
            let stored = Reading::restore(&earlier.to_stored(MAX_STORED_BYTES), &current, |_| true);
            for Finding { change, .. } in current.follow(&stored, Progress { streamed, log_end: 100 }) {
                assert!(!change.reason.contains("harmless"), "{}", change.reason);
                remedies.push(change.remedy);
            }
            earlier = current;
        }
        assert_eq!(remedies, [Remedy::CopyAgain, Remedy::Refill]);
    }

    #[test]
    fn table_above_the_limit_is_not_stored() {
        assert!(Reading::restore(&reading(1).to_stored(10), &reading(1), |_| true).tables.is_empty());
    }
}
