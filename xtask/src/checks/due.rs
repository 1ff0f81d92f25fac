//! Decides which parts of the release check must run, and reports that.
//!
//! A pass counts if it is from the record's candidate commit or a later one. Changes after a pass do not outdate it. The report counts
//! them, so that the maintainer can decide to name a later candidate.

use std::fmt;
use std::path::Path;

use anyhow::Result;

use super::history;
use super::record::{self, Binary, Grade, Record, Row, Tree};
use super::table::{Part, Table};

const SHORT_HASH_DIGITS: usize = 8;

/// Why a part must run.
#[derive(Debug, PartialEq, Eq)]
enum Reason {
    NeverRan,
    DidNotPass,
    DirtyTree,
    GivenBinary,
    NoCandidate,
    MissingCommit,
    BeforeCandidate,
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NeverRan => "it has never run",
            Self::DidNotPass => "its last run did not pass",
            Self::DirtyTree => "it passed with uncommitted changes",
            Self::GivenBinary => "it passed with --milena",
            Self::NoCandidate => "the record names no candidate",
            Self::MissingCommit => "this clone lacks the candidate or the commit of the pass",
            Self::BeforeCandidate => "its pass is not from the candidate or a later commit",
        })
    }
}

/// Stores `name` as the record's candidate commit.
pub fn name_candidate(root: &Path, name: &str) -> Result<()> {
    let commit = history::resolve(root, name)?;
    let mut record = Record::read(root)?;
    println!("passes now count from {commit:.SHORT_HASH_DIGITS$} on; commit {}", record::FILE);
    record.candidate = Some(commit);
    record.write(root)
}

/// Prints the recorded result of each part, and whether it counts.
pub fn release_report(root: &Path) -> Result<()> {
    println!("{}", report(root, &Table::read(root)?)?.join("\n"));
    Ok(())
}

/// The parts without a pass that counts.
pub(super) fn parts<'a>(root: &Path, table: &'a Table) -> Result<Vec<Part<'a>>> {
    let record = Record::read(root)?;
    Ok(table.parts().into_iter().filter(|part| reason_to_run(root, &record, &part.name).is_some()).collect())
}

pub(super) fn report(root: &Path, table: &Table) -> Result<Vec<String>> {
    let record = Record::read(root)?;
    let mut lines = vec![format!("{:30} {:9} {:8} {:>7} {:>7}  {}", "check", "verdict", "commit", "seconds", "CPU-s", "state")];
    let mut valid_checks = 0;
    for check in &table.release_checks {
        let mut is_valid = true;
        for Part { name, .. } in check.parts() {
            let reason = reason_to_run(root, &record, &name);
            is_valid &= reason.is_none();
            lines.push(match record.row(&name) {
                Some(row) => format!("{name:30} {}", describe(root, row, reason)?),
                None => format!("{name:30} never"),
            });
        }
        valid_checks += usize::from(is_valid);
    }
    let candidate = match &record.candidate {
        Some(commit) => format!("the candidate is {commit:.SHORT_HASH_DIGITS$}"),
        None => "name a candidate with `release-check --candidate COMMIT`".to_owned(),
    };
    lines.push(format!("{valid_checks} of {} checks have a valid pass; {candidate}", table.release_checks.len()));
    Ok(lines)
}

fn describe(root: &Path, row: &Row, reason: Option<Reason>) -> Result<String> {
    let state = match reason {
        Some(reason) => format!("due: {reason}"),
        None => format!("valid; source files changed since: {}", changed_sources(root, &row.commit)?),
    };
    let cpu_seconds = row.cpu_seconds.map_or("unknown".to_owned(), |seconds| seconds.to_string());
    Ok(format!("{:9} {:.SHORT_HASH_DIGITS$} {:>7} {cpu_seconds:>7}  {state}", row.grade.name(), row.commit, row.seconds))
}

/// Every file but a document is a source.
fn changed_sources(root: &Path, commit: &str) -> Result<usize> {
    let is_document = |path: &Path| path.starts_with("docs") || path.extension().is_some_and(|extension| extension == "md");
    Ok(history::changed_since(root, commit)?.iter().filter(|path| !is_document(Path::new(path))).count())
}

/// `None` if the part's recorded pass counts.
fn reason_to_run(root: &Path, record: &Record, name: &str) -> Option<Reason> {
    let Some(row) = record.row(name) else { return Some(Reason::NeverRan) };
    if row.grade != Grade::Passed {
        return Some(Reason::DidNotPass);
    }
    if row.binary == Binary::Given {
        return Some(Reason::GivenBinary);
    }
    if row.tree == Tree::Dirty {
        return Some(Reason::DirtyTree);
    }
    let Some(candidate) = &record.candidate else { return Some(Reason::NoCandidate) };
    if history::is_at_or_after(root, &row.commit, candidate) {
        return None;
    }
    let has_both = [&row.commit, candidate].into_iter().all(|commit| history::resolve(root, commit).is_ok());
    Some(if has_both { Reason::BeforeCandidate } else { Reason::MissingCommit })
}
