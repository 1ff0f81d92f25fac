//! Compares the rows of a SQL copy with its source.
//!
//! A scan adds the hash of each row to one of a fixed number of buckets, chosen by the row's key, so it needs neither an order nor memory
//! for the rows. A bucket is equal if both sides agree in any round, which lets a running copy catch up. A last scan names the rows of a
//! few buckets that differ.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hasher};
use std::time::Duration;

use milena_connect_api::{Error, ErrorKind, Result};

use super::Databases;
use super::forms::{Form, SqlType};
use super::inventory::{self, Listed};
use crate::sink::connection::Connection;
use crate::sink::ledger::Ledger;

const BUCKETS: usize = 1 << 18;
const ROUNDS: usize = 3;
const ROUND_PAUSE: Duration = Duration::from_secs(2);
const MAX_NAMED_ROWS: usize = 20;
const MAX_NAME_CHARS: usize = 160;

/// The result for one table.
#[derive(Debug)]
pub struct Comparison {
    pub table: String,
    pub verdict: Verdict,
    /// In the source.
    pub rows: u64,
    /// The differences, and what was not compared.
    pub details: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Equal,
    /// No difference was found, but a part could not be compared.
    Unknown,
    Different,
    /// The source no longer has the table, or it is not selected.
    OnlyInCopy,
}

/// The same columns of a table and of its copy.
struct Plan {
    columns: Vec<Compared>,
    source_query: String,
    copy_query: String,
}

struct Compared {
    name: String,
    form: Form,
    identifies: bool,
}

struct Row<'a> {
    key: u64,
    hash: u64,
    /// The hash of each value.
    columns: &'a [u64],
    values: &'a [Option<&'a [u8]>],
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Sum {
    rows: u64,
    hashes: u64,
}

/// The rows with one key.
#[derive(Default)]
struct Named {
    name: String,
    source: Sum,
    copy: Sum,
    /// For each column, the hashes of all its values on both sides, combined so that two equal ones cancel out.
    columns: Vec<u64>,
}

struct Pair {
    source: Connection,
    copy: Connection,
}

impl Databases {
    /// Calls `report` for each table. It writes to neither database.
    pub async fn verify(&self, report: &mut (dyn FnMut(Comparison) + Send)) -> Result<()> {
        let target = self.target.as_ref().ok_or_else(|| Error::config("only a copy in a database can be verified"))?;
        let source = self.source.connect().await.map_err(|error| error.context("source"))?;
        let mut pair = Pair { source, copy: target.connect().await.map_err(|error| error.context("target"))? };
        pair.source.read_whole_tables();
        pair.copy.read_whole_tables();
        let mut others = Ledger::read(&mut pair.copy).await?.0;
        let large_objects = inventory::large_objects(&mut pair.source).await?;
        let lacks_large_objects = !large_objects.is_empty() && large_objects != inventory::large_objects(&mut pair.copy).await?;
        for table in self.tables(&mut pair.source).await? {
            others.remove(&self.copy_of(&table, &pair.copy).unquoted());
            let mut comparison = Comparison { table: table.name.to_string(), verdict: Verdict::Equal, rows: 0, details: Vec::new() };
            let compared = match self.plan(&mut pair, &table, &mut comparison).await {
                Ok(Some(plan)) => plan.compare(&mut pair, &mut comparison).await,
                other => other.map(drop),
            };
            match compared {
                Err(error) if error.kind() == ErrorKind::Retriable => return Err(error.context(&table.name)),
                Err(error) => comparison.add(Verdict::Unknown, format!("it cannot be read: {error}")),
                Ok(()) => {}
            }
            if lacks_large_objects && inventory::columns(&mut pair.source, &table.target()).await?.iter().any(|it| it.type_name == "oid") {
                let remedy = "copy them with pg_dump --data-only --blobs --exclude-table='*.*'";
                comparison.add(Verdict::Unknown, format!("it may refer to large objects, and the target lacks the source's; {remedy}"));
            }
            report(comparison);
        }
        let existing = inventory::tables(&mut pair.copy).await?;
        for (table, entry) in others {
            let exists = existing.iter().any(|it| it.name.table == table || it.name.to_string() == table);
            if exists && entry.topic.split('.').next() == Some(&self.settings.prefix) {
                report(Comparison { table, verdict: Verdict::OnlyInCopy, rows: 0, details: Vec::new() });
            }
        }
        Ok(())
    }

    /// `None` if no column can be compared.
    async fn plan(&self, pair: &mut Pair, table: &Listed, comparison: &mut Comparison) -> Result<Option<Plan>> {
        let target = self.copy_of(table, &pair.copy);
        let copied = inventory::columns(&mut pair.copy, &target).await?;
        if copied.is_empty() {
            comparison.add(Verdict::Different, "the copy lacks the table".to_owned());
            return Ok(None);
        }
        let (mut columns, mut in_source, mut in_copy) = (Vec::new(), Vec::new(), Vec::new());
        let mut has_whole_key = true;
        for column in inventory::columns(&mut pair.source, &table.target()).await? {
            let name = &column.name;
            let Some(other) = copied.iter().find(|other| other.name == *name) else {
                has_whole_key &= !column.in_key;
                match column.is_generated || !self.settings.captures_column(&table.name, name) {
                    true => comparison.add(Verdict::Equal, format!("the column {name} is generated or excluded, so it is not copied")),
                    false => comparison.add(Verdict::Different, format!("the copy lacks the column {name}")),
                }
                continue;
            };
            let source = SqlType { dialect: pair.source.dialect(), name: &column.type_name };
            let copy = SqlType { dialect: pair.copy.dialect(), name: &other.type_name };
            // An application sees the difference between 19.90 and 19.9.
            let exact = (column.has_free_scale && other.has_free_scale).then_some(Form::Text);
            let Some(form) = exact.or_else(|| Form::common(source, copy)) else {
                has_whole_key &= !column.in_key;
                comparison
                    .add(Verdict::Unknown, format!("the column {name} is not compared, because {} became {}", source.name, copy.name));
                continue;
            };
            in_source.push(source.expression(&source.dialect.quote(name)?, form));
            in_copy.push(copy.expression(&copy.dialect.quote(name)?, form));
            columns.push(Compared { name: name.clone(), form, identifies: column.in_key });
        }
        if !has_whole_key || !columns.iter().any(|column| column.identifies) {
            columns.iter_mut().for_each(|column| column.identifies = true);
        }
        let only = if table.may_have_heirs { "ONLY " } else { "" };
        let source_query = format!("SELECT {} FROM {only}{}", in_source.join(", "), pair.source.dialect().table(&table.target())?);
        let copy_query = format!("SELECT {} FROM {}", in_copy.join(", "), pair.copy.dialect().table(&target)?);
        Ok((!columns.is_empty()).then_some(Plan { columns, source_query, copy_query }))
    }
}

impl Plan {
    async fn compare(&self, pair: &mut Pair, comparison: &mut Comparison) -> Result<()> {
        let first = self.sums(&mut pair.source, &self.source_query).await?;
        comparison.rows = first.iter().map(|sum| sum.rows).sum();
        let mut source = first.clone();
        let mut differing = Vec::from_iter(0..BUCKETS);
        for round in 1..=ROUNDS {
            let copy = self.sums(&mut pair.copy, &self.copy_query).await?;
            differing.retain(|bucket| copy[*bucket] != source[*bucket] && copy[*bucket] != first[*bucket]);
            if differing.is_empty() || round == ROUNDS {
                break;
            }
            source = self.sums(&mut pair.source, &self.source_query).await?;
            tokio::time::sleep(ROUND_PAUSE).await;
        }
        let (lasting, changing): (Vec<usize>, Vec<usize>) = differing.into_iter().partition(|bucket| source[*bucket] == first[*bucket]);
        if !changing.is_empty() {
            comparison.add(
                Verdict::Unknown,
                format!("about {} of its rows kept changing; verify again while they are not written", changing.len()),
            );
        }
        if lasting.is_empty() {
            return Ok(());
        }
        let named = self.name_rows(pair, &lasting[..lasting.len().min(MAX_NAMED_ROWS)]).await?;
        let more = lasting.len().max(named.len()).saturating_sub(MAX_NAMED_ROWS);
        named.into_iter().take(MAX_NAMED_ROWS).for_each(|line| comparison.add(Verdict::Different, line));
        if more > 0 {
            comparison.add(Verdict::Different, format!("at least {more} more rows differ"));
        }
        Ok(())
    }

    async fn sums(&self, connection: &mut Connection, query: &str) -> Result<Vec<Sum>> {
        let mut sums = vec![Sum::default(); BUCKETS];
        self.scan(connection, query, |row| sums[row.bucket()].add(row)).await?;
        Ok(sums)
    }

    async fn name_rows(&self, pair: &mut Pair, buckets: &[usize]) -> Result<Vec<String>> {
        let mut keys = BTreeMap::<u64, Named>::new();
        let mut add = |row: &Row<'_>, side: fn(&mut Named) -> &mut Sum| {
            if buckets.contains(&row.bucket()) {
                let new = || Named { name: self.name(row), columns: vec![0; self.columns.len()], ..Named::default() };
                let named = keys.entry(row.key).or_insert_with(new);
                named.columns.iter_mut().zip(row.columns).for_each(|(combined, hash)| *combined ^= hash);
                side(named).add(row);
            }
        };
        self.scan(&mut pair.source, &self.source_query, |row| add(row, |named| &mut named.source)).await?;
        self.scan(&mut pair.copy, &self.copy_query, |row| add(row, |named| &mut named.copy)).await?;
        let describe = |Named { name, source, copy, columns }: Named| match (source.rows, copy.rows) {
            (0, _) => format!("only in the copy: {name}"),
            (_, 0) => format!("missing in the copy: {name}"),
            (1, 1) => {
                let differing = self.columns.iter().zip(columns).filter(|(_, combined)| *combined != 0);
                format!("differs in {}: {name}", Vec::from_iter(differing.map(|(column, _)| column.name.as_str())).join(", "))
            }
            (source, copy) => format!("{source} in the source and {copy} in the copy: {name}"),
        };
        let mut lines = Vec::from_iter(keys.into_values().filter(|named| named.source != named.copy).map(describe));
        lines.sort();
        Ok(lines)
    }

    async fn scan(&self, connection: &mut Connection, query: &str, mut take: impl FnMut(&Row<'_>) + Send) -> Result<()> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let mut columns = Vec::new();
        let mut visitor = |values: &[Option<&[u8]>]| {
            let mut key = DefaultHasher::new();
            columns.clear();
            for (column, value) in self.columns.iter().zip(values) {
                let text = value.map(str::from_utf8).transpose().map_err(Error::failed)?;
                let hash = hasher.hash_one(text.map(|text| column.form.normalize(text)));
                columns.push(hash);
                if column.identifies {
                    key.write_u64(hash);
                }
            }
            take(&Row { key: key.finish(), hash: hasher.hash_one(&columns), columns: &columns, values });
            Ok(())
        };
        connection.visit(query, &mut visitor).await
    }

    fn name(&self, row: &Row<'_>) -> String {
        let key = self.columns.iter().zip(row.values).filter(|(column, _)| column.identifies);
        let parts = key.map(|(column, value)| format!("{}={}", column.name, String::from_utf8_lossy(value.unwrap_or(b"NULL"))));
        Vec::from_iter(parts).join(", ").chars().take(MAX_NAME_CHARS).collect()
    }
}

impl Comparison {
    fn add(&mut self, verdict: Verdict, detail: String) {
        self.verdict = self.verdict.max(verdict);
        self.details.push(detail);
    }
}

impl Row<'_> {
    fn bucket(&self) -> usize {
        self.key as usize % BUCKETS
    }
}

impl Sum {
    fn add(&mut self, row: &Row<'_>) {
        self.rows += 1;
        self.hashes = self.hashes.wrapping_add(row.hash);
    }
}
