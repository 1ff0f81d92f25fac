//! Recognizes an outbox table whose key says nothing about the order of its events.

use milena_connect_api::Config;

use super::mapping::{Mapping, names};
use super::table::Column;

/// Whether an `EventRouter` of the connector routes a table with `columns`, and its key may be random.
pub(super) fn has_random_key(config: &Config, columns: &[Column]) -> bool {
    let is_routed = |alias: &str| {
        let option = |name: &str| config.get(&format!("transforms.{alias}.{name}"));
        let has_column = |name: &str| columns.iter().any(|column| column.name == name);
        option("type").is_some_and(|class| class.ends_with("EventRouter"))
            && has_column(option("route.by.field").unwrap_or("aggregatetype"))
            && has_column(option("table.field.event.payload").unwrap_or("payload"))
    };
    let may_be_random = |column: &Column| matches!(column.mapping, Mapping::Named(names::UUID) | Mapping::String | Mapping::Bytes);
    config.list("transforms").into_iter().any(is_routed) && columns.iter().find(|column| column.in_key).is_some_and(may_be_random)
}
