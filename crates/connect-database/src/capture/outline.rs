//! The columns and the key that a table's copies have, and whether a later description of the table still fits them.

use std::collections::BTreeSet;

use milena_connect_api::support::{EarlierValue, stable_hash};
use milena_connect_api::{Schema, Type};
use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};

use super::table::Column;

/// It is part of the offset, so it has only hashes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outline {
    /// One for the name, the type and the role of each column.
    columns: BTreeSet<u32>,
    pub(super) has_key: bool,
    /// Those of `columns` whose values keep the source's own form. `None` from release 0.7.0, until the table is first compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept_forms: Option<BTreeSet<u32>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    Same,
    /// The table has further columns, whose values in the earlier rows are known. One row adds them to a copy.
    Extended,
    Changed,
}

impl Outline {
    pub(super) fn of(columns: &[Column]) -> Self {
        let copied = || columns.iter().filter(|column| column.in_value);
        Self {
            columns: copied().map(hash).collect_by_insert(),
            has_key: columns.iter().any(|column| column.in_key),
            kept_forms: Some(copied().filter(|column| column.keeps_form).map(hash).collect_by_insert()),
        }
    }

    /// `later` is the outline of `columns`.
    pub(super) fn fit(&self, later: &Self, columns: &[Column]) -> Fit {
        let later_forms = later.kept_forms.iter().flatten().filter(|column| self.columns.contains(column));
        if self.kept_forms.as_ref().is_some_and(|forms| !forms.iter().eq(later_forms)) {
            return Fit::Changed;
        }
        if self.columns == later.columns && self.has_key == later.has_key {
            return Fit::Same;
        }
        let mut added = columns.iter().filter(|column| column.in_value && !self.columns.contains(&hash(column)));
        let are_known = added.all(|column| !column.is_in_record_key() && column.earlier != Some(EarlierValue::Unknown));
        if self.has_key && later.has_key && self.columns.is_subset(&later.columns) && are_known { Fit::Extended } else { Fit::Changed }
    }
}

fn hash(column: &Column) -> u32 {
    let flags = [u8::from(column.is_in_record_key()), u8::from(column.is_jsonb)];
    let hash = stable_hash([column.name.as_bytes(), type_name(&column.mapping.schema()).as_bytes(), &flags]);
    (hash ^ (hash >> 32)) as u32
}

/// It leaves out what no copy depends on, such as the labels of an enum.
fn type_name(schema: &Schema) -> String {
    if let Type::Array(item) = schema.kind() {
        return format!("{}[]", type_name(item));
    }
    let size = ["scale", "length"].iter().find_map(|name| schema.parameters().get(*name));
    format!("{} {}", schema.name().unwrap_or(schema.kind().name()), size.map_or("", String::as_str))
}
