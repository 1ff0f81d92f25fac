//! Reports the values that a conversion changes by design, so that none changes silently.

use std::cell::RefCell;
use std::collections::HashSet;
use std::time::{Duration, Instant};

use super::stable_hash;
use crate::{Decimal, Field, Schema, Value};

/// Each report is repeated after this time, if values still change.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3600);
/// The most reports within that time.
const MAX_REPORTS: usize = 1000;

thread_local! {
    /// The hashes of the reports since the given time. Most conversions have no state of their own, but each task has its thread.
    static REPORTED: RefCell<Option<(Instant, HashSet<u64>)>> = const { RefCell::new(None) };
}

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

    /// Logs `value_altered` for `field` of the struct named `schema`, unless this task has done that recently.
    #[cold]
    pub fn report(self, schema: Option<&str>, field: &str) {
        let hash = stable_hash([schema.unwrap_or_default(), field, self.change, self.remedy].map(str::as_bytes));
        let is_new = REPORTED.with_borrow_mut(|reported| {
            reported.take_if(|(since, _)| since.elapsed() >= REPEAT_INTERVAL);
            let (_, hashes) = reported.get_or_insert_with(|| (Instant::now(), HashSet::new()));
            hashes.len() < MAX_REPORTS && hashes.insert(hash)
        });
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

/// Whether the nearest double prints as the number `text`. It is true for `NaN` and infinity.
pub fn is_exact_double(text: &str) -> bool {
    // A double keeps any 15 digits.
    if text.len() <= 15 && !text.contains(['e', 'E']) {
        return true;
    }
    let (Ok(number), Ok(double)) = (text.parse::<Decimal>(), text.parse::<f64>()) else { return true };
    let is_number = |printed: String| printed.parse::<Decimal>().and_then(|it| it.with_scale(number.scale())).as_ref() == Ok(&number);
    is_number(format!("{double:e}")) || double.fract() == 0.0 && is_number(format!("{double:.0}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_double_is_exact_if_it_prints_as_the_number() {
        for text in ["0.1", "-12.500000000000000000", "1e300", "0.30000000000000004", "1152921504606846976", "NaN", "0e0"] {
            assert!(is_exact_double(text), "{text}");
        }
        for text in ["9007199254740993", "1234567890123456.789", "1e400", "1e-400"] {
            assert!(!is_exact_double(text), "{text}");
        }
    }
}
