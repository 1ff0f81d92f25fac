//! Reports the values that a conversion changes by design, so that none changes silently.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::stable_hash;
use crate::{Field, Schema, Value};

/// Each report is repeated after this time, if values still change.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3600);
/// The most reports within that time.
const MAX_REPORTS: usize = 1000;

/// The hashes of the reports since the given time. The process shares them, because most conversions have no state of their own.
static REPORTED: Mutex<Option<(Instant, HashSet<u64>)>> = Mutex::new(None);

/// A kind of change to a value.
#[derive(Debug, Clone, Copy)]
pub struct Alteration {
    pub change: &'static str,
    pub remedy: &'static str,
}

impl Alteration {
    pub const fn null_to_default(remedy: &'static str) -> Self {
        Self { change: "a null was replaced by the field's default", remedy }
    }

    /// Logs `value_altered` for `field` of the struct named `schema`, unless that was done recently.
    #[cold]
    pub fn report(self, schema: Option<&str>, field: &str) {
        let hash = stable_hash([schema.unwrap_or_default(), field, self.remedy].map(str::as_bytes));
        let mut reported = REPORTED.lock().unwrap_or_else(PoisonError::into_inner);
        reported.take_if(|(since, _)| since.elapsed() >= REPEAT_INTERVAL);
        let (_, hashes) = reported.get_or_insert_with(|| (Instant::now(), HashSet::new()));
        let is_new = hashes.len() < MAX_REPORTS && hashes.insert(hash);
        drop(reported);
        if is_new {
            tracing::warn!(target: "milena_connect::convert", schema, field, change = self.change, remedy = self.remedy, "value_altered");
        }
    }

    /// `value`, or if it is null, the default of `field`. A replacement is reported if the field of `row` could have stayed null.
    #[inline]
    pub fn or_default<'a>(self, row: &Schema, field: &'a Field, value: &'a Value) -> &'a Value {
        let (Value::Null, Some(default)) = (value, field.schema.default_value()) else { return value };
        if field.schema.is_optional() && *default != Value::Null {
            self.report(row.name(), &field.name);
        }
        default
    }
}
