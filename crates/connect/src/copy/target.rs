//! Checks that the target still has what the sink has written, whichever kind it is.

use std::time::Duration;

use milena_connect_api::support::Assignment;
use milena_connect_database::copy::{Databases, SourceTable, SqlTarget};
use milena_connect_iceberg::Tables;

use super::Plan;
use crate::Result;

pub(super) enum Target {
    Sql(Box<SqlTarget>),
    Iceberg {
        tables: Box<Tables>,
        /// What precedes a table's name in that of its topic.
        prefix: String,
    },
}

impl Target {
    pub(super) fn new(plan: &Plan, databases: &Databases) -> Result<Self> {
        Ok(match databases.sql_target() {
            Some(target) => Self::Sql(Box::new(target)),
            None => Self::Iceberg { tables: Box::new(Tables::new(plan.sink.clone())?), prefix: format!("{}.", plan.name) },
        })
    }

    /// The pause between two checks. A SQL target takes two queries, and Iceberg several requests for each table.
    pub(super) fn interval(&self, is_failing: bool) -> Duration {
        match self {
            Self::Sql(_) => Duration::ZERO,
            Self::Iceberg { .. } => Duration::from_secs(if is_failing { 5 } else { 60 }),
        }
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(if matches!(self, Self::Sql(_)) { 15 } else { 600 })
    }

    /// The survey of the databases has done this for a SQL target.
    pub(super) async fn survey(&self, sources: &mut [SourceTable]) -> Result<()> {
        let Self::Iceberg { tables, prefix } = self else { return Ok(()) };
        for source in sources {
            let inspection = tables.inspect(source.topic.strip_prefix(prefix).unwrap_or_default()).await?;
            source.is_lost = inspection.is_none();
            source.has_rows = inspection.as_ref().is_some_and(|inspection| inspection.has_rows);
            source.has_stage = inspection.is_some_and(|inspection| inspection.has_stage);
        }
        Ok(())
    }

    /// The topics among `written` whose tables were dropped, or restored from a backup.
    pub(super) async fn lost_topics(&mut self, written: &[Assignment], is_failing: bool) -> Result<Vec<String>> {
        let (tables, prefix) = match self {
            Self::Sql(target) => return target.lost_topics(written, is_failing).await,
            Self::Iceberg { tables, prefix } => (tables, prefix),
        };
        let mut lost = Vec::new();
        for assignment in written {
            let topic = assignment.partition.topic();
            if tables.is_lost(topic.strip_prefix(&**prefix).unwrap_or_default(), assignment.clone()).await? {
                lost.push(topic.to_owned());
            }
        }
        Ok(lost)
    }
}
