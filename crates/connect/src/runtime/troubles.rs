//! The failures of a job as values. A command that embeds a worker reads these, and not the text of a status.

use std::fmt;

use crate::{Error, TopicPartition};

/// One failure of a connector or task.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(not(feature = "copy"), expect(unreachable_pub, reason = "only the module `copy` exports this type"))]
pub struct Trouble {
    /// Without secrets.
    pub error: Error,
    /// The one partition that it has stopped. Otherwise it holds up the whole job.
    pub partition: Option<TopicPartition>,
    /// Whether `errors.restart.max.attempts` is used up.
    pub is_given_up: bool,
    /// When it last happened.
    pub time_ms: i64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Troubles {
    /// The last failure of the job, until it has got further.
    pub(super) failure: Option<Trouble>,
    /// What its producer or consumer keeps retrying.
    pub(super) stall: Option<Trouble>,
    pub(super) halts: Vec<Trouble>,
}

impl Trouble {
    pub(super) fn new(error: Error) -> Self {
        Self { error, partition: None, is_given_up: false, time_ms: crate::wall_clock_ms() }
    }
}

impl Troubles {
    #[cfg(feature = "iceberg")]
    pub(super) fn into_list(self) -> Vec<Trouble> {
        self.failure.into_iter().chain(self.stall).chain(self.halts).collect()
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.partition.iter().try_for_each(|partition| write!(f, "{partition} is stopped: "))?;
        self.error.fmt(f)
    }
}
