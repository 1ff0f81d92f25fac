//! A conversion that would change a value fails its record, unless `inexact.fields` lists the field.

use std::cell::RefCell;
use std::sync::Arc;

use crate::{Config, Decimal, Error, Key, Kind, Result};

pub const INEXACT_FIELDS: Key =
    Key::optional("inexact.fields", Kind::List, "The fields whose values may be changed or lost, each as field, topic:field or *.");
/// In `inexact.fields`, a key that has no fields.
pub const WHOLE_KEY: &str = "record.key";
/// The same for a value or a header.
pub const WHOLE_VALUE: &str = "record.value";

thread_local! {
    /// Converters and transforms see only their own options, but each task has its thread.
    static ACCEPTED: RefCell<Accepted> = RefCell::default();
}

#[derive(Default)]
struct Accepted {
    entries: Vec<String>,
    /// That of the record that is being converted.
    topic: Arc<str>,
}

/// A kind of change to a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    pub change: &'static str,
    pub remedy: &'static str,
}

impl Loss {
    /// Applies the `inexact.fields` of `config`, and the `further` entries, to this thread.
    pub fn accept(config: &Config, further: &[&str]) {
        let entries = config.list(INEXACT_FIELDS.name).into_iter().chain(further.iter().copied()).map(str::to_owned).collect();
        ACCEPTED.set(Accepted { entries, topic: Arc::default() });
    }

    /// Sets the topic for the following calls of [`check`](Self::check).
    pub fn enter(topic: &Arc<str>) {
        ACCEPTED.with_borrow_mut(|accepted| {
            if !accepted.entries.is_empty() {
                accepted.topic = topic.clone();
            }
        });
    }

    pub fn is_accepted(topic: &str, field: &str) -> bool {
        ACCEPTED.with_borrow(|accepted| accepted.entries.iter().any(|entry| entry == "*") || lists_field(&accepted.entries, topic, field))
    }

    /// Fails with a data error unless the change is accepted for `field` of the current record.
    #[cold]
    pub fn check(self, field: &str) -> Result<()> {
        self.check_in(&ACCEPTED.with_borrow(|accepted| accepted.topic.clone()), field)
    }

    /// The same for a record of `topic`.
    #[cold]
    pub fn check_in(self, topic: &str, field: &str) -> Result<()> {
        if Self::is_accepted(topic, field) {
            return Ok(());
        }
        let Self { change, remedy } = self;
        let field = field.escape_debug().to_string();
        Err(Error::data(format_args!("{change}; {remedy}, or accept that by adding {field:.200} to {}", INEXACT_FIELDS.name)))
    }
}

/// Each of `entries` is `field` or `topic:field`.
pub fn lists_field(entries: &[String], topic: &str, field: &str) -> bool {
    entries.iter().any(|entry| *entry == field || entry.split_once(':') == Some((topic, field)))
}

/// Whether the nearest double prints as the number `text`, in its shortest form or with as many digits. It is true for `NaN` and infinity.
pub fn is_exact_double(text: &str) -> bool {
    // A double keeps any 15 digits.
    if text.len() <= 15 && !text.contains(['e', 'E']) {
        return true;
    }
    let (Ok(number), Ok(double)) = (text.parse::<Decimal>(), text.parse::<f64>()) else { return true };
    let is_number = |printed: String| printed.parse::<Decimal>().and_then(|it| it.with_scale(number.scale())).as_ref() == Ok(&number);
    let mantissa = text.split(['e', 'E']).next().unwrap_or(text);
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).skip_while(|digit| *digit == b'0').count();
    is_number(format!("{double:e}")) || is_number(format!("{double:.*e}", digits.clamp(1, 800) - 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::properties;

    #[test]
    fn a_double_is_exact_if_it_prints_as_the_number() {
        for text in
            ["0.1", "-12.500000000000000000", "1e300", "0.30000000000000004", "0.10000000000000001", "1152921504606846976", "NaN", "0e0"]
        {
            assert!(is_exact_double(text), "{text}");
        }
        for text in ["9007199254740993", "1234567890123456.789", "1e400", "1e-400"] {
            assert!(!is_exact_double(text), "{text}");
        }
    }

    #[test]
    fn only_a_listed_field_may_change() {
        let loss = Loss { change: "it would be cut", remedy: "widen it" };
        assert_eq!(loss.check("a").unwrap_err().to_string(), "it would be cut; widen it, or accept that by adding a to inexact.fields");
        Loss::accept(&Config::new(properties(&[("inexact.fields", "a, orders:b")]), &[]), &[]);
        Loss::enter(&"orders".into());
        assert_eq!(["a", "b", "c"].map(|field| loss.check(field).is_ok()), [true, true, false]);
        assert_eq!(["a", "b"].map(|field| loss.check_in("carts", field).is_ok()), [true, false]);
    }
}
