//! Reports topics whose rows overwrite or delete each other, because their names lead to one table.

use std::collections::BTreeMap;

use super::LOG_TARGET;
use super::naming::Target;
use super::operation::{Action, Operation};

const REMEDY: &str = "unless their keys are distinct, give each topic its own table with the name format or the option for quoting";

/// The first topic of each table, or `None` once the table has been reported.
#[derive(Default)]
pub(super) struct Sharing(BTreeMap<Target, Option<String>>);

impl Sharing {
    /// `operation` has the name that its table has in the database.
    pub(super) fn observe(&mut self, topic: &str, operation: &Operation) {
        if operation.action == Action::Insert {
            return;
        }
        let Some(first) = self.0.get_mut(&operation.target) else {
            self.0.insert(operation.target.clone(), Some(topic.to_owned()));
            return;
        };
        if let Some(first) = first.take_if(|first| first.as_str() != topic) {
            let topics = [first.as_str(), topic];
            tracing::warn!(target: LOG_TARGET, table = %operation.target, ?topics, remedy = REMEDY, "sink_table_shared");
        }
    }
}
