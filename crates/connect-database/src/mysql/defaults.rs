//! Reads a column's default from `information_schema`. Debezium puts it in the schema, and so in the bytes of a key.

use milena_connect_api::Value;
use mysql_async::Value as Sql;

use super::charset::Charset;
use super::values::{SqlType, convert};
use crate::capture::mapping::Mapping;
use crate::capture::table::Column;
pub(super) use crate::quoting::mysql_literals as literals;

/// The catalog rounds a float to this many digits.
const SHOWN_FLOAT_DIGITS: usize = 6;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Declared {
    Literal(String),
    CurrentTimestamp,
}

impl Declared {
    /// `None` for null and for other expressions. MariaDB quotes text, and MySQL marks expressions in `extra`.
    pub(super) fn parse(is_mariadb: bool, text: &str, extra: &str) -> Option<Self> {
        let is_quoted = is_mariadb && text.starts_with('\'');
        let is_expression = match is_mariadb {
            true => !is_quoted && !text.starts_with("b'") && text.parse::<f64>().is_err(),
            false => extra.contains("DEFAULT_GENERATED"),
        };
        match () {
            () if is_expression => text.to_ascii_lowercase().starts_with("current_timestamp").then_some(Self::CurrentTimestamp),
            () if is_quoted => literals(text).into_iter().next().map(Self::Literal),
            () => Some(Self::Literal(text.to_owned())),
        }
    }

    pub(super) fn value(&self, sql_type: &SqlType, column: &Column) -> Option<Value> {
        let text = match (self, sql_type) {
            (Self::CurrentTimestamp, SqlType::Timestamp { .. }) if !column.required => return None,
            (Self::CurrentTimestamp, _) => return Some(column.mapping.zero()),
            (Self::Literal(text), _) => text,
        };
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let numbers = || whole.trim_start_matches('-').split(['-', ' ', ':']).map(|part| part.parse().ok()).collect::<Option<Vec<u16>>>();
        let (micros, byte) = (|| format!("{fraction:0<6}").parse().ok(), |number: u16| u8::try_from(number).ok());
        let value = match sql_type {
            SqlType::Date | SqlType::DateTime { .. } | SqlType::Timestamp { .. } => {
                let numbers = numbers()?;
                let part = |index| byte(numbers.get(index).copied().unwrap_or(0));
                Sql::Date(*numbers.first()?, part(1)?, part(2)?, part(3)?, part(4)?, part(5)?, micros()?)
            }
            SqlType::Time => {
                let [hours, minutes, seconds] = numbers()?.try_into().ok()?;
                Sql::Time(text.starts_with('-'), (hours / 24).into(), byte(hours % 24)?, byte(minutes)?, byte(seconds)?, micros()?)
            }
            SqlType::Bit { length } => {
                let bits = u64::from_str_radix(text.trim_matches(['b', '\'']), 2).ok()?.to_be_bytes();
                Sql::Bytes(bits.get(bits.len().checked_sub(length.div_ceil(8).into())?..)?.to_vec())
            }
            SqlType::String(Charset::Binary) if text.starts_with("0x") => Sql::Bytes(hex::decode(&text[2..]).ok()?),
            SqlType::Uuid if column.mapping != Mapping::Bytes => return Some(text.as_str().into()),
            _ => text.into(),
        };
        convert(column, value).ok().filter(|value| *value != Value::Null)
    }
}

/// Whether the catalog's `text` certainly has the value that the default gives a row.
pub(super) fn is_exact(sql_type: &SqlType, text: &str) -> bool {
    match sql_type {
        // MySQL shows it in the time zone of the session that set it.
        SqlType::Timestamp { .. } => false,
        // It is cut at the first zero byte.
        SqlType::String(Charset::Binary) => text.is_empty(),
        SqlType::Float { .. } => text.bytes().filter(u8::is_ascii_digit).count() < SHOWN_FLOAT_DIGITS,
        // A character such as an emoji is shown as a question mark, or makes the text hexadecimal.
        _ => !text.contains('?') && !text.starts_with("0x"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_are_unescaped() {
        assert_eq!(literals(r"enum('a,b','','it''s','\\\n')"), ["a,b", "", "it's", "\\\n"]);
    }

    #[test]
    fn literals_are_told_from_expressions() {
        let literal = |text: &str| Some(Declared::Literal(text.to_owned()));
        let mariadb = ["'NULL'", "NULL", "-1.5", "uuid()", "current_timestamp(6)"].map(|text| Declared::parse(true, text, ""));
        assert_eq!(mariadb, [literal("NULL"), None, literal("-1.5"), None, Some(Declared::CurrentTimestamp)]);
        assert_eq!(["", "DEFAULT_GENERATED"].map(|extra| Declared::parse(false, "uuid()", extra)), [literal("uuid()"), None]);
    }
}
