//! Reports the values that a conversion changes by design, so that none changes silently.

use milena_support::{Counts, Limiter};

use crate::{Decimal, Field, Schema, Value};

thread_local! {
    /// A report is repeated each hour while values change. Most conversions have no state of their own, but each task has its thread.
    static REPORTS: Limiter<3600> = Limiter::default();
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
        if let Some(Counts { total, .. }) = REPORTS.with(|reports| reports.admit((schema, field, self.change, self.remedy))) {
            self.log(schema, field, (total > 1).then_some(total));
        }
    }

    /// Logs `value_altered` for a change to a whole `table`. Each needs its own repair, so none is left out.
    #[cold]
    pub fn report_each(self, table: &str, field: &str) {
        self.log(Some(table), field, None);
    }

    fn log(self, schema: Option<&str>, field: &str, total: Option<u64>) {
        let Self { change, remedy } = self;
        tracing::warn!(schema, field, change, remedy, total, "value_altered");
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
