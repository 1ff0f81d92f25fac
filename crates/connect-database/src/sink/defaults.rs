//! The default of a column that the sink adds. The table's earlier rows get it, as they did in the source, which logs no change for that.

use milena_connect_api::Value;
use milena_connect_api::support::{EarlierValue, Loss};

use super::operation::Cell;
use super::parameter::Parameter;
use super::sql::Dialect;
use crate::quoting;

/// A column that the table lacks.
pub(super) struct NewColumn {
    /// It has the name that the column gets.
    pub(super) cell: Cell,
    pub(super) earlier: EarlierValue,
    pub(super) may_be_renamed: bool,
}

impl NewColumn {
    /// The value of the earlier rows as a constant of `dialect`. `None` if it is null or unknown.
    ///
    /// With `in_expression`, it is a part of an expression, in which MariaDB would print a constant text without its escapes.
    pub(super) fn literal(&self, dialect: Dialect, in_expression: bool) -> Option<String> {
        let EarlierValue::Known(value) = &self.earlier else { return None };
        match (Parameter::new(dialect, &self.cell.schema, value).ok()?, dialect) {
            (Parameter::Null, _) => None,
            (parameter, Dialect::Postgres) => quoting::postgres_literal(&parameter.text()?).ok(),
            (Parameter::Integer(number), Dialect::MySql) => Some(number.to_string()),
            (Parameter::Text(text), Dialect::MySql) if in_expression => {
                Some(format!("CONVERT({} USING utf8mb4)", quoting::mysql_hexadecimal(text.as_bytes())))
            }
            (Parameter::Text(text), Dialect::MySql) => Some(format!("_utf8mb4 {}", quoting::mysql_hexadecimal(text.as_bytes()))),
            (Parameter::Bytes(bytes), Dialect::MySql) => Some(quoting::mysql_hexadecimal(&bytes)),
        }
    }

    /// How the earlier rows may differ from the source's once the column is added, with or without its default.
    pub(super) fn loss(&self, dialect: Dialect, has_default: bool) -> Option<Loss> {
        if self.earlier == EarlierValue::Known(Value::Null) {
            None
        } else if self.may_be_renamed {
            Some(EarlierValue::MAY_BE_RENAMED)
        } else {
            (!has_default || self.literal(dialect, false).is_none()).then_some(EarlierValue::UNFILLED)
        }
    }
}
