//! Finds topics whose rows overwrite or delete each other, because their names lead to one table.
//!
//! Names that are equal may be meant to merge shards, and are only reported. Names that differ in case fail the task.

use std::collections::BTreeMap;

use milena_connect_api::{Error, Result};

use super::naming::Target;
use super::operation::{Action, Operation};

const REMEDY: &str = "unless their keys are distinct, give each topic its own table with the name format";

/// By the name that a table has in the database.
#[derive(Default)]
pub(super) struct Sharing(BTreeMap<Target, Writer>);

/// The first topic that wrote to a table.
struct Writer {
    topic: String,
    requested: Target,
    is_reported: bool,
}

impl Sharing {
    /// Whether another topic than `topic` has been seen to write `table`.
    pub(super) fn has_other_writer(&self, table: &Target, topic: &str) -> bool {
        self.0.get(table).is_some_and(|first| first.is_reported || first.topic != topic)
    }

    /// `requested` is the name that the format gave for the record. `operation` has the name that its table has in the database.
    ///
    /// Returns the table's first topic, if that is another one.
    pub(super) fn observe(&mut self, topic: &str, requested: Target, operation: &Operation) -> Result<Option<String>> {
        if operation.action == Action::Insert {
            return Ok(None);
        }
        let Some(first) = self.0.get_mut(&operation.target) else {
            self.0.insert(operation.target.clone(), Writer { topic: topic.to_owned(), requested, is_reported: false });
            return Ok(None);
        };
        if first.requested != requested {
            return Err(Error::failed(format_args!(
                "the names {} and {requested} both lead to the table {}, where their rows would overwrite each other; \
                 quote identifiers to give each its own table, or give both one name with the transform RegexRouter",
                first.requested, operation.target
            )));
        }
        if first.topic != topic && !first.is_reported {
            first.is_reported = true;
            let topics = [first.topic.as_str(), topic];
            tracing::warn!(table = %operation.target, ?topics, remedy = REMEDY, "sink_table_shared");
        }
        Ok((first.topic != topic).then(|| first.topic.clone()))
    }
}
