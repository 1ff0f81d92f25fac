//! What capture knows about the copies of its tables: which are out of date, and with `faithful.copy`, when to copy them again.
//!
//! With that option, the changes of an outdated table are not sent. Its repair begins with a truncation that has the table's definition,
//! so a sink never gets a record that does not fit its copy (D6). The exception is a *stale* table, which lacks some changes but has kept
//! its columns: its other changes go on. This file reads no clock and does no I/O besides logging; `output::repair` reads and sends.

mod outdated;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_support::{ByInsert, CollectByInsert};
use regex::Regex;
use serde::{Deserialize, Serialize};

use self::outdated::{Damage, Outdated, StoredOutdated};
pub(crate) use self::status::Uncovered;
use super::Remedy;
use super::outline::{Fit, Outline};
use super::table::{Table, TableName};

/// Under DDL that never pauses, a table waits this many times `repair.delay.ms`.
const MAX_DELAYS: u32 = 12;
const NEW: &str = "it has no copy yet";
const CHANGED: &str = "its columns, its key or the form of its values have changed";

#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// The time since the task's start, which the caller sets before each use.
    pub(super) now: Duration,
    /// `repair.delay.ms`, with `faithful.copy`.
    delay: Option<Duration>,
    outlines: BTreeMap<TableName, Outline>,
    outdated: BTreeMap<TableName, Outdated>,
    /// The ID of the last `repair.request` or `outdated.dismissed` that was applied.
    request: Option<String>,
    /// The tables whose changes the log lacks for a lasting reason. Each start finds them again.
    pub(crate) uncovered: BTreeMap<TableName, Uncovered>,
    /// The tables whose definitions have to be compared with their outlines.
    suspects: BTreeSet<TableName>,
    /// Without repairs, the new tables whose earlier rows have to be sent.
    pub(super) published: BTreeSet<TableName>,
    /// The tables without a key that the current snapshot is for.
    pub(super) keyless: BTreeSet<TableName>,
    pub(super) is_listed: bool,
    last_ddl: Option<Duration>,
    /// The tables whose truncations have announced an end marker that has not been sent.
    staged: BTreeSet<TableName>,
    /// When each table that has been copied in this run may be copied again for being stale.
    rests_until: BTreeMap<TableName, Duration>,
    /// Whether the earlier runs have followed MySQL's cascades. Otherwise the copies of the children are stale.
    pub(crate) has_followed_cascades: bool,
    /// The stream has passed every change that the source had committed at this time.
    pub(crate) streamed_ms: Option<i64>,
    /// The same, and a reading of the catalog that began afterwards has been compared.
    compared_ms: Option<i64>,
    /// The tables that this reading could not decide.
    doubted: BTreeSet<TableName>,
    /// Whether the offset lacks a change.
    pub(super) is_dirty: bool,
}

/// The part that the offset has.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredCopies {
    pub(crate) outlines: Vec<(TableName, Outline)>,
    outdated: Vec<(TableName, StoredOutdated)>,
    published: BTreeSet<TableName>,
    request: Option<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    staged: BTreeSet<TableName>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_followed_cascades: bool,
    /// Releases before 0.12.0 show that only by their outlines.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_repairs: bool,
}

impl StoredCopies {
    #[cfg(all(feature = "mysql", feature = "postgres"))]
    pub(super) fn into_staged(self) -> BTreeSet<TableName> {
        self.staged
    }

    /// Whether the task that stored it had repairs.
    pub(super) fn has_repairs(&self) -> bool {
        self.has_repairs || !self.outlines.is_empty()
    }

    /// The tables that have a copy.
    pub(super) fn tables(&self) -> impl Iterator<Item = &TableName> {
        self.outlines.iter().map(|(table, _)| table)
    }
}

impl Copies {
    /// Without `delay`, it repairs nothing.
    pub(super) fn restore(stored: StoredCopies, delay: Option<Duration>) -> Self {
        let StoredCopies { outlines, outdated, published, request, staged, has_followed_cascades, .. } = stored;
        let outlines = BTreeMap::by_insert(outlines.into_iter().filter(|_| delay.is_some()));
        let suspects = outlines.keys().cloned().collect_by_insert();
        let outdated = outdated.into_iter().map(|(table, stored)| (table, Outdated::restore(stored))).collect_by_insert();
        let has_followed_cascades = has_followed_cascades && delay.is_some();
        Self { delay, outlines, outdated, published, request, suspects, staged, has_followed_cascades, ..Self::default() }
    }

    pub(super) fn store(&self) -> Option<StoredCopies> {
        let stored = StoredCopies {
            outlines: self.outlines.clone().into_iter().collect(),
            outdated: self.outdated.iter().map(|(table, outdated)| (table.clone(), outdated.store())).collect(),
            published: self.published.clone(),
            request: self.request.clone(),
            staged: self.staged.clone(),
            has_followed_cascades: self.has_followed_cascades,
            has_repairs: self.delay.is_some(),
        };
        (stored != StoredCopies::default()).then_some(stored)
    }

    /// After a gap in the log, no copy counts. A sink that is staging rows still needs its end marker.
    pub(super) fn start_over(&mut self) {
        let Self { delay, staged, has_followed_cascades, .. } = std::mem::take(self);
        *self = Self { delay, staged, has_followed_cascades, ..Self::default() };
    }

    /// For DDL that adds, removes or changes rows of a captured table, which the server does not log.
    pub(crate) fn report(&mut self, table: &TableName, reason: &str, remedy: Remedy) {
        if self.delay.is_none() {
            tracing::warn!(table = ?table.to_string(), reason, remedy = remedy.text(), "table_changed_outside_log");
        }
        self.on_ddl(table);
        self.outdate(table, reason, matches!(remedy, Remedy::CopyAgain | Remedy::Recreate));
    }

    /// The definition of `table` may have changed, or it may have been created or dropped.
    pub(crate) fn on_ddl(&mut self, table: &TableName) {
        self.last_ddl = Some(self.now);
        self.is_listed = false;
        self.suspect(table);
    }

    /// The log has the changes of `table` from now on. With `sends_rows`, capture also sends its earlier rows.
    pub(crate) fn on_published(&mut self, table: &TableName, sends_rows: bool) {
        self.is_listed = false;
        self.outdate(table, NEW, false);
        if sends_rows && self.delay.is_none() {
            self.published.insert(table.clone());
        }
    }

    pub(super) fn suspect(&mut self, table: &TableName) {
        if self.outlines.contains_key(table) {
            self.suspects.insert(table.clone());
        }
    }

    /// The copies of `table` may no longer fit its changes. A running snapshot starts again.
    pub(super) fn outdate(&mut self, table: &TableName, reason: &str, needs_truncation: bool) {
        self.is_dirty = true;
        let needs_truncation = needs_truncation || self.outdated.get(table).is_some_and(Outdated::needs_truncation);
        let damage = if needs_truncation { Damage::Wrong } else { Damage::Incomplete };
        match self.outdated.get_mut(table).filter(|outdated| outdated.holds_changes()) {
            Some(waiting) => waiting.set_damage(damage),
            None => self.plan(table, reason, damage),
        }
    }

    /// The topic of `table` lacks a change of its rows. A running snapshot goes on, and another follows it.
    pub(crate) fn on_missed_change(&mut self, table: &TableName, reason: &str) {
        let Some(outdated) = self.outdated.get_mut(table) else {
            if self.delay.is_none() {
                tracing::warn!(table = ?table.to_string(), reason, remedy = Remedy::CopyAgain.text(), "table_changed_outside_log");
            }
            let damage = if self.outlines.contains_key(table) { Damage::Stale } else { Damage::Wrong };
            return self.plan(table, reason, damage);
        };
        self.is_dirty |= outdated.on_missed_change(reason);
        if self.delay.is_none() && !outdated.needs_truncation() {
            outdated.set_damage(Damage::Wrong);
            self.is_dirty = true;
        }
    }

    /// A change cannot be read. Without `table`, it may belong to any.
    pub(super) fn on_unreadable(&mut self, table: Option<&TableName>, reason: &str) {
        for name in table.map_or_else(|| Vec::from_iter(self.outlines.keys().cloned()), |table| vec![table.clone()]) {
            self.on_missed_change(&name, reason);
        }
        if let Some(outdated) = table.and_then(|table| self.outdated.get_mut(table)) {
            outdated.require_trial();
        }
    }

    fn plan(&mut self, table: &TableName, reason: &str, damage: Damage) {
        if self.delay.is_some() {
            tracing::info!(table = ?table.to_string(), reason, "table_repair_planned");
        }
        let overdue_at = self.now + self.delay.unwrap_or_default() * MAX_DELAYS;
        self.outdated.insert(table.clone(), Outdated::new(reason, damage, overdue_at));
        self.is_dirty = true;
    }

    /// Applies `repair.request` once, or without repairs, `outdated.dismissed`.
    pub(super) fn apply_request(&mut self, request: &str, pattern: &Regex) {
        let id = request.split(':').next().unwrap_or_default();
        if self.request.replace(id.to_owned()).as_deref() == Some(id) {
            return;
        }
        self.is_dirty = true;
        if self.delay.is_none() {
            return self.outdated.retain(|table, _| !pattern.is_match(&table.to_string()));
        }
        let tables = Vec::from_iter(self.outlines.keys().filter(|table| pattern.is_match(&table.to_string())).cloned());
        tables.iter().for_each(|table| self.outdate(table, "a new copy was requested", true));
    }

    /// A copy cannot tell a repeated change of a table without a key from a new one.
    pub(super) fn on_repeats(&mut self) {
        let keyless = Vec::from_iter(self.outlines.iter().filter(|(_, outline)| !outline.has_key).map(|(table, _)| table.clone()));
        keyless.iter().for_each(|table| self.outdate(table, "it has no key, and the restart may repeat its changes", true));
    }

    /// Forgets the tables that are gone. Their copies stay as they are.
    pub(crate) fn retain(&mut self, exists: impl Fn(&TableName) -> bool) {
        for table in self.outlines.keys().filter(|table| !exists(table)) {
            let remedy = "drop its copies if you no longer need them";
            tracing::warn!(table = ?table.to_string(), remedy, "table_no_longer_captured");
        }
        let count = self.outlines.len() + self.outdated.len();
        self.outlines.retain(|table, _| exists(table));
        self.outdated.retain(|table, _| exists(table));
        self.suspects.retain(&exists);
        self.rests_until.retain(|table, _| exists(table));
        self.is_dirty |= count != self.outlines.len() + self.outdated.len();
    }

    /// `tables` are the captured tables that exist now.
    pub(super) fn on_listing(&mut self, tables: &BTreeSet<TableName>) {
        self.retain(|table| tables.contains(table));
        for table in tables {
            if !self.outlines.contains_key(table) && !self.outdated.contains_key(table) {
                self.outdate(table, NEW, true);
            }
        }
    }

    /// Compares `table` with its copies. After `Changed`, it is out of date.
    pub(super) fn compare(&mut self, table: &Table) -> Fit {
        if self.is_waiting(&table.name) {
            return Fit::Changed;
        }
        let known = self.outlines.get(&table.name).map(|outline| outline.fit(&table.outline, &table.columns));
        if known == Some(Fit::Changed) {
            self.last_ddl = Some(self.now);
        }
        let fit = known.unwrap_or(Fit::Changed);
        if fit == Fit::Same && self.outlines[&table.name].kept_forms.is_none() {
            self.on_columns_sent(table);
        }
        if fit == Fit::Changed {
            self.is_listed = false;
            self.outdate(&table.name, if known.is_some() { CHANGED } else { NEW }, true);
        }
        fit
    }

    /// A record with the columns of `table` has been added.
    pub(super) fn on_columns_sent(&mut self, table: &Table) {
        self.outlines.insert(table.name.clone(), table.outline.clone());
        self.is_dirty = true;
    }

    /// The repair of `table` is about to be queued. Returns whether all its rows are first to be read on trial.
    ///
    /// The changes during a snapshot reach only the staged rows, so a stale table would lose them if that snapshot failed.
    pub(super) fn on_due(&mut self, table: &TableName) -> bool {
        // A restart or a signal has ended its snapshot.
        if self.is_copying(table) {
            self.outdate(table, "its snapshot was interrupted", true);
        }
        self.outdated.get(table).is_some_and(Outdated::needs_trial)
    }

    /// A repair is about to read rows of `table`.
    pub(super) fn on_reading(&mut self, table: &TableName) {
        if let Some(outdated) = self.outdated.get_mut(table) {
            outdated.on_reading(self.now);
        }
    }

    /// A truncation with the columns of `table` is about to be sent.
    pub(super) fn on_truncating(&mut self, table: &Table) {
        let is_stale = self.outdated.get(&table.name).is_some_and(|outdated| outdated.is_stale() && !outdated.is_copying());
        if !is_stale || self.outlines.get(&table.name) != Some(&table.outline) {
            self.outdate(&table.name, "a new copy was requested", true);
        }
    }

    /// A snapshot of all rows begins.
    pub(super) fn on_begun(&mut self, table: &TableName, is_truncated: bool) {
        let is_enough = is_truncated || self.delay.is_none();
        if let Some(outdated) = self.outdated.get_mut(table).filter(|_| is_enough) {
            outdated.on_begun(self.now, self.streamed_ms);
            self.is_dirty = true;
        }
    }

    /// The truncation of `table` has announced an end marker.
    pub(super) fn on_staged(&mut self, table: &TableName) {
        assert!(self.is_copying(table), "only a snapshot is staged");
        self.staged.insert(table.clone());
    }

    /// Returns whether the staged rows are to be published.
    pub(super) fn on_completed(&mut self, table: &TableName) -> bool {
        if !self.is_copying(table) {
            return false;
        }
        let copied = self.outdated.remove(table).expect("it is being copied");
        self.is_dirty = true;
        self.rests_until.insert(table.clone(), self.now + copied.rest(self.now).max(self.delay.unwrap_or_default()));
        if let Some(reason) = copied.next_reason() {
            self.on_missed_change(table, reason);
            self.outdated.get_mut(table).expect("it has missed a change").follow(&copied);
        }
        self.staged.remove(table)
    }

    /// `is_unreadable` tells that a row was the cause.
    pub(super) fn on_failed(&mut self, table: &TableName, error: String, is_unreadable: bool) {
        self.is_listed = false;
        let Some(outdated) = self.outdated.get_mut(table) else { return };
        // The stream stands still during the snapshot of a table without a key, so its staged copy has taken no change.
        let has_sent_no_change = self.keyless.contains(table) && self.staged.contains(table);
        if outdated.is_stale() && outdated.is_copying() && !has_sent_no_change {
            outdated.set_damage(Damage::Wrong);
        }
        if is_unreadable {
            outdated.on_unreadable_row(self.now, error);
        } else {
            outdated.on_failed(self.now, error);
        }
        self.is_dirty = true;
    }

    /// The tables whose staged rows will never be complete. The caller sends their end markers.
    pub(super) fn take_abandoned(&mut self) -> Vec<TableName> {
        let is_abandoned = |table: &TableName| !self.outdated.get(table).is_some_and(Outdated::is_copying);
        let abandoned = Vec::from_iter(self.staged.extract_if(.., is_abandoned));
        self.is_dirty |= !abandoned.is_empty();
        abandoned
    }

    /// Whether the changes of `table` are held back until its repair.
    pub(super) fn is_waiting(&self, table: &TableName) -> bool {
        self.outdated.get(table).is_some_and(Outdated::holds_changes)
    }

    #[cfg(feature = "mysql")]
    pub(crate) fn has_copy(&self, table: &TableName) -> bool {
        self.outlines.contains_key(table)
    }

    pub(super) fn is_copying(&self, table: &TableName) -> bool {
        self.outdated.get(table).is_some_and(Outdated::is_copying)
    }

    pub(super) fn take_suspects(&mut self) -> BTreeSet<TableName> {
        std::mem::take(&mut self.suspects)
    }

    /// The outdated tables whose migrations seem to have ended, and which have had their rest.
    pub(super) fn due(&self) -> Vec<TableName> {
        let Some(delay) = self.delay else { return Vec::new() };
        let is_quiet = self.last_ddl.is_none_or(|at| self.now >= at + delay);
        let is_due = |table: &TableName, outdated: &Outdated| {
            let has_waited = is_quiet || outdated.is_overdue(self.now);
            // A table whose changes are held back must not wait for a multiple of its first copy's time.
            let has_rested = !outdated.is_stale() || self.rests_until.get(table).is_none_or(|until| self.now >= *until);
            has_waited && has_rested && outdated.may_retry(self.now)
        };
        self.outdated.iter().filter(|(table, outdated)| is_due(table, outdated)).map(|(table, _)| table.clone()).collect()
    }
}
