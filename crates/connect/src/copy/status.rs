//! The status of a copy, from which the command renders every message.

use std::collections::BTreeSet;

use milena_connect_api::support::{OutdatedTable, Violation};
use milena_support::ByInsert;

use crate::runtime::troubles::Trouble;
use crate::{Error, ErrorKind};

#[derive(Debug, Clone, PartialEq)]
pub struct Status {
    pub state: State,
    /// The target has committed every change that the source had committed at this time.
    pub as_of_ms: Option<i64>,
    pub tables: Vec<TableStatus>,
    pub problems: Vec<Problem>,
    /// The records that this run has read from the source.
    pub read: u64,
    /// About how many of them the target lacks.
    pub backlog: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct TableStatus {
    pub name: String,
    pub topic: String,
    pub as_of_ms: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// Capture has not yet reached the position that the source had at the start.
    Starting,
    /// These tables are out of date until their copies are published.
    Copying(Vec<String>),
    /// These tables are not known to be current as of a recent time.
    Behind(Vec<String>),
    UpToDate,
    /// It has problems.
    Stuck,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Problem {
    /// No repair is on its way.
    Table(Side, OutdatedTable),
    Task(Side, Trouble),
    /// The brokers or the target could not be asked.
    Unmeasured(Error),
}

/// How far a run has come that is to end once the copy is current as of some time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    Reached,
    Pending,
    /// Only problems are left, which hold up these tables.
    Blocked {
        tables: Vec<String>,
        is_outage: bool,
    },
}

impl Status {
    pub fn ending(&self, goal_ms: i64) -> Ending {
        if self.as_of_ms >= Some(goal_ms) {
            return Ending::Reached;
        }
        let mut blocked = BTreeSet::new();
        let mut blocks_all = false;
        for problem in &self.problems {
            match problem {
                // A lock ends without an operator, as a long transaction of the source does.
                Problem::Task(_, trouble) if trouble.error.violation() == Some(Violation::Lock) => return Ending::Pending,
                Problem::Table(Side::Source, outdated) => blocked.extend([&outdated.table]),
                Problem::Task(_, Trouble { partition: Some(partition), .. }) => {
                    blocked.extend(self.tables.iter().filter(|table| table.topic == partition.topic()).map(|table| &table.name));
                }
                Problem::Table(Side::Target, _) | Problem::Task(..) | Problem::Unmeasured(_) => blocks_all = true,
            }
        }
        let behind = BTreeSet::by_insert(self.tables.iter().filter(|table| table.as_of_ms < Some(goal_ms)).map(|table| &table.name));
        if !blocks_all && (behind.is_empty() || !behind.is_subset(&blocked)) {
            return Ending::Pending;
        }
        Ending::Blocked { tables: behind.into_iter().cloned().collect(), is_outage: self.problems.iter().any(Problem::is_outage) }
    }
}

impl Problem {
    fn is_outage(&self) -> bool {
        match self {
            Self::Table(..) => false,
            Self::Task(_, Trouble { error, .. }) | Self::Unmeasured(error) => error.kind() == ErrorKind::Retriable,
        }
    }
}
