//! The metrics that a built-in source or sink adds to those that the worker keeps for its task.

use std::fmt;

use super::Checkpoint;

/// One series. A name that ends in `_total` is a counter, and any other a gauge.
#[derive(Debug, Clone, Copy)]
pub struct SourceSample {
    /// Without the worker's prefix.
    pub name: &'static str,
    pub help: &'static str,
    pub value: u64,
}

/// A table whose copy may differ from its source, even after the sink has caught up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutdatedTable {
    pub table: String,
    pub cause: String,
    pub outlook: Outlook,
}

/// What makes an outdated table current again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outlook {
    Planned,
    Copying,
    /// Its snapshot has failed with this error.
    Failed(String),
    /// An operator must send a signal for a snapshot.
    NeedsSignal {
        truncates: bool,
    },
    /// An operator must have it repaired.
    NeedsRepair,
    /// An operator must do this.
    Needs(String),
}

impl OutdatedTable {
    /// Whether it becomes current without an operator.
    pub fn is_being_repaired(&self) -> bool {
        matches!(self.outlook, Outlook::Planned | Outlook::Copying)
    }
}

impl fmt::Display for Outlook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Planned => f.write_str("it will be copied"),
            Self::Copying => f.write_str("it is being copied"),
            Self::Failed(error) => write!(f, "its snapshot has failed: {error}"),
            Self::NeedsSignal { truncates: true } => {
                f.write_str("empty its copies and copy it again with a signal, or list it in outdated.dismissed")
            }
            Self::NeedsSignal { truncates: false } => f.write_str("copy it again with a signal, or list it in outdated.dismissed"),
            Self::NeedsRepair => f.write_str("have it copied again"),
            Self::Needs(remedy) => f.write_str(remedy),
        }
    }
}

/// The worker reads it on each scrape, from another thread than the task's.
pub trait SourceMetrics: Send + Sync {
    fn samples(&self) -> Vec<SourceSample>;

    /// The task's status names these tables.
    fn outdated_tables(&self) -> Vec<OutdatedTable> {
        Vec::new()
    }

    /// The latest one whose records are committed. Only capture with repairs and exactly-once delivery has any.
    fn checkpoint(&self) -> Option<Checkpoint> {
        None
    }

    /// Series with the label `table`, each after its value.
    fn table_samples(&self) -> Vec<(String, SourceSample)> {
        Vec::new()
    }
}
