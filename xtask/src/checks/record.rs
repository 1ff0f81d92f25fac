//! Reads and writes `tests/release-record.tsv`, which has the candidate commit and the last result of each part of a release check.
//!
//! The file is committed, so a result outlives the machine that produced it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::report::{Outcome, Verdict};
use super::table::Part;

pub(super) const FILE: &str = "tests/release-record.tsv";
const HEADER: &str = "# The last result of each release check. `cargo xtask release-check` writes this file; commit it.\n\
    # A pass counts if it is from the candidate commit or a later one.\n\
    # check\tverdict\tcommit\tseconds\tCPU seconds\tbinary\ttree\n";
/// Begins the line that names the candidate. A check's name has no colon.
const CANDIDATE: &str = "candidate: ";
const UNMEASURED: &str = "unknown";

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// The full hash of the commit from which passes count.
    pub(super) candidate: Option<String>,
    rows: BTreeMap<String, Row>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) grade: Grade,
    /// The full hash of the commit that was checked out when the run began.
    pub(super) commit: String,
    /// The elapsed time.
    pub(super) seconds: u64,
    pub(super) cpu_seconds: Option<u64>,
    pub(super) binary: Binary,
    pub(super) tree: Tree,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Grade {
    Passed,
    /// The check skipped a part, and passed the others.
    Partial,
    Failed,
    TimedOut,
}

/// Where the binary of a run came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Binary {
    /// A plain release build of the checkout.
    Plain,
    /// The output of `cargo xtask release`.
    Shipped,
    /// The argument of `--milena`, whose sources are unknown.
    Given,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tree {
    Clean,
    /// A file differed from the commit when the check began or ended.
    Dirty,
}

impl Record {
    /// A missing file is an empty record.
    pub(super) fn read(root: &Path) -> Result<Self> {
        match std::fs::read_to_string(root.join(FILE)) {
            Ok(text) => Self::parse(&text),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).context(FILE),
        }
    }

    fn parse(text: &str) -> Result<Self> {
        let mut candidate = None;
        let mut rows = BTreeMap::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(commit) = line.strip_prefix(CANDIDATE) {
                let commit = full_hash(commit).with_context(|| format!("{FILE}: the candidate"))?;
                ensure!(candidate.replace(commit).is_none(), "{FILE} names two candidates; keep the later one");
                continue;
            }
            let (name, cells) = line.split_once('\t').unwrap_or((line, ""));
            let row = Row::parse(cells).with_context(|| format!("{FILE}: the row of {name}"))?;
            ensure!(rows.insert(name.to_owned(), row).is_none(), "{FILE}: {name} has two rows; keep the later result");
        }
        Ok(Self { candidate, rows })
    }

    pub(super) fn write(&self, root: &Path) -> Result<()> {
        let mut text = HEADER.to_owned();
        if let Some(commit) = &self.candidate {
            writeln!(text, "{CANDIDATE}{commit}")?;
        }
        for (name, row) in &self.rows {
            let cpu_seconds = row.cpu_seconds.map_or(UNMEASURED.to_owned(), |seconds| seconds.to_string());
            let cells = [name, row.grade.name(), &row.commit, &row.seconds.to_string(), &cpu_seconds, row.binary.name(), row.tree.name()];
            writeln!(text, "{}", cells.join("\t"))?;
        }
        std::fs::write(root.join(FILE), text).context(FILE)
    }

    pub(super) fn row(&self, name: &str) -> Option<&Row> {
        self.rows.get(name)
    }

    /// Removes the rows of checks that no longer exist.
    pub(super) fn keep_only(&mut self, parts: &[Part<'_>]) {
        self.rows.retain(|name, _| parts.iter().any(|part| part.name == *name));
    }

    /// Replaces the check's row, except that a pass which does not count leaves one which does. Any failure replaces a pass.
    pub(super) fn note(&mut self, name: &str, row: Row) {
        let proves_nothing = row.grade == Grade::Passed && !row.counts();
        if !(proves_nothing && self.row(name).is_some_and(Row::counts)) {
            self.rows.insert(name.to_owned(), row);
        }
    }
}

impl Row {
    /// Whether the row proves that the check passes at its commit.
    fn counts(&self) -> bool {
        self.grade == Grade::Passed && self.binary != Binary::Given && self.tree == Tree::Clean
    }

    fn parse(cells: &str) -> Result<Self> {
        let cells: Vec<&str> = cells.split('\t').collect();
        let [grade, commit, seconds, cpu_seconds, binary, tree] = cells[..] else {
            bail!("it has {} cells after the name instead of 6", cells.len());
        };
        Ok(Self {
            grade: named(&[Grade::Passed, Grade::Partial, Grade::Failed, Grade::TimedOut], Grade::name, grade)?,
            commit: full_hash(commit)?,
            seconds: seconds.parse().context("its elapsed seconds")?,
            cpu_seconds: if cpu_seconds == UNMEASURED { None } else { Some(cpu_seconds.parse().context("its CPU seconds")?) },
            binary: named(&[Binary::Plain, Binary::Shipped, Binary::Given], Binary::name, binary)?,
            tree: named(&[Tree::Clean, Tree::Dirty], Tree::name, tree)?,
        })
    }
}

fn full_hash(cell: &str) -> Result<String> {
    ensure!(cell.len() >= 40 && cell.bytes().all(|byte| byte.is_ascii_hexdigit()), "`{cell}` is not the full hash of a commit");
    Ok(cell.to_owned())
}

fn named<T: Copy>(values: &[T], name: fn(T) -> &'static str, cell: &str) -> Result<T> {
    let names: Vec<&str> = values.iter().copied().map(name).collect();
    values.iter().copied().find(|value| name(*value) == cell).with_context(|| format!("`{cell}` is none of {}", names.join(", ")))
}

impl Grade {
    /// `None` if the check did not run.
    pub(super) fn of(outcome: &Outcome) -> Option<Self> {
        match outcome.verdict {
            Verdict::Passed if outcome.is_clean() => Some(Self::Passed),
            Verdict::Passed => Some(Self::Partial),
            Verdict::Failed(_) => Some(Self::Failed),
            Verdict::TimedOut => Some(Self::TimedOut),
            Verdict::PassedBefore(_) | Verdict::NotRun => None,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Partial => "partial",
            Self::Failed => "failed",
            Self::TimedOut => "timed-out",
        }
    }
}

impl Binary {
    fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Shipped => "shipped",
            Self::Given => "given",
        }
    }
}

impl Tree {
    fn name(self) -> &'static str {
        match self {
            Self::Clean => "clean",
            Self::Dirty => "dirty",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_record_is_valid() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        assert!(std::fs::read_to_string(root.join(FILE)).unwrap().starts_with(HEADER));
        Record::read(root).unwrap();
    }

    #[test]
    fn a_skipped_part_is_no_pass() {
        let outcome = Outcome { skipped_parts: vec!["b".to_owned()], ..Outcome::new("a", Verdict::Passed) };
        assert_eq!(Grade::of(&outcome), Some(Grade::Partial));
    }

    #[test]
    fn a_damaged_row_is_an_error() {
        let commit = "a".repeat(40);
        let row = format!("a\tpassed\t{commit}\t9\t3\tplain\tclean\n");
        assert!(Record::parse(&row).unwrap().row("a").unwrap().counts());
        for (text, reason) in [
            (row.replace("passed", "pased"), "`pased` is none of passed, partial"),
            (row.replace(&commit, "HEAD"), "not the full hash"),
            (row.replace("\tclean", ""), "5 cells"),
            (row.replace("\t3", "\t"), "CPU seconds"),
            (row.repeat(2), "two rows"),
            ("candidate: HEAD\n".to_owned(), "the candidate: `HEAD` is not the full hash"),
            (format!("candidate: {commit}\n").repeat(2), "two candidates"),
            ("<<<<<<< HEAD\n".to_owned(), "the row of <<<<<<< HEAD"),
        ] {
            let error = format!("{:#}", Record::parse(&text).unwrap_err());
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
