//! Says how to change a table that refuses a row because the source's table has changed. Skipping the record would lose the row.

use milena_connect_api::support::Violation;
use milena_connect_api::{Error, ErrorKind};

use super::operation::{Action, Cell, Operation};
use super::parameter::Parameter;
use crate::capture::mapping::names;

/// For a key column that cannot hold the key. With only another type, it would keep each row under its former key too.
pub(super) const REPLACED_KEY: &str =
    "if the source's rows have got new keys, drop the table and copy the source's table again with a snapshot";
const CHANGED_KEY: &str = "make exactly those columns the table's primary key and allow nulls in the former ones, or if its rows lack \
    their values, drop the table and copy the source's table again with a snapshot";
/// The old key's records have no value for the new one, so neither key can be the primary key until they are applied.
const EARLIER_KEY: &str = "if the table already has a newer key than the record, instead replace the primary key with one unique \
    index for each of the two keys, and allow nulls in their columns, until the sink has caught up";
const CHANGED_TYPE: &str = "if the source's column has a new type, give the table's column that type too";
const NUL_CHARACTER: &str = "PostgreSQL cannot store the character NUL; remove it in the source, or exclude the column";
const DURATION: &str = "a time below 0 or above 24 hours needs a column of the type interval";
const DROPPED_NOT_NULL: &str = "if the source has dropped the column or allows nulls in it, allow nulls in the table's column too";
const DROPPED_CONSTRAINT: &str = "if the source does not have that constraint, drop it from the table";
const FOREIGN_KEY: &str = "if the rows of the other table come from another topic, turn foreign keys off in connection.url";
const GENERATED: &str = "make the table's column an ordinary one, or an identity BY DEFAULT; or leave it out with field.exclude.list";

/// Interprets a SQLSTATE of PostgreSQL.
#[cfg(feature = "postgres")]
pub(super) fn postgres_violation(code: &str) -> Option<Violation> {
    Some(match code {
        "42P10" => Violation::MissingKey,
        "22021" => Violation::Character,
        "22007" | "22008" | "22009" => Violation::Time,
        "23502" => Violation::NotNull,
        "23503" => Violation::ForeignKey,
        "23505" => Violation::Unique,
        "23514" => Violation::Check,
        "42501" => Violation::Privilege,
        "428C9" => Violation::GeneratedColumn,
        _ if code.starts_with("22") => Violation::Value,
        _ => return None,
    })
}

/// Interprets an error number of MySQL or MariaDB.
#[cfg(feature = "mysql")]
pub(super) fn mysql_violation(code: u16) -> Option<Violation> {
    Some(match code {
        1264 | 1265 | 1292 | 1366 | 1406 | 3140 => Violation::Value,
        1690 => Violation::Overflow,
        1048 | 1364 => Violation::NotNull,
        1451 | 1452 => Violation::ForeignKey,
        1062 => Violation::Unique,
        3819 | 4025 => Violation::Check,
        1044 | 1142 => Violation::Privilege,
        1906 | 3105 => Violation::GeneratedColumn,
        _ => return None,
    })
}

/// Adds a remedy to the database's `error` for `operation`, if there is one.
pub(super) fn explain(operation: &Operation, error: Error) -> Error {
    let Some(violation) = error.violation() else { return error };
    let key = Vec::from_iter(operation.key().map(|cell| &cell.column));
    let is_about_key = error.field_path().first().is_some_and(|column| key.contains(&column));
    let is_insert = operation.action == Action::Insert;
    let texts =
        || operation.cells.iter().filter_map(|cell| if let Parameter::Text(text) = &cell.value { Some((cell, text)) } else { None });
    let remedy = match violation {
        Violation::MissingKey if !is_insert => return missing_key(operation),
        Violation::Overflow if operation.may_collide => {
            let collision = Error::data(format_args!(
                "the row would overwrite one with another key {key:?}, because both have the same values in a unique index; \
                 resolve the duplicate, or if the source's key has changed, {CHANGED_KEY}"
            ));
            return collision.with_violation(Violation::Unique);
        }
        Violation::GeneratedColumn => return Error::failed(format_args!("{error}; {GENERATED}")),
        _ if error.kind() != ErrorKind::Data => return error,
        Violation::Character if texts().any(|(_, text)| text.contains('\0')) => NUL_CHARACTER,
        Violation::Time if texts().any(is_duration) => DURATION,
        Violation::Value | Violation::Character | Violation::Time if is_about_key => &format!("{REPLACED_KEY}; otherwise, {CHANGED_TYPE}"),
        Violation::Value | Violation::Character | Violation::Time => CHANGED_TYPE,
        Violation::NotNull => DROPPED_NOT_NULL,
        // An insert also collides when it is repeated.
        Violation::Unique if is_insert => return error,
        Violation::Check | Violation::Unique => DROPPED_CONSTRAINT,
        Violation::ForeignKey => FOREIGN_KEY,
        Violation::MissingKey | Violation::Overflow | Violation::ListValue | Violation::Privilege | Violation::Lock => return error,
    };
    Error::data(format_args!("{error}; {remedy}")).with_violation(violation)
}

/// MySQL's `TIME` goes from -838 to 838 hours.
fn is_duration((cell, text): (&Cell, &String)) -> bool {
    let hours = text.split(':').next().and_then(|hours| hours.parse::<u32>().ok());
    cell.schema.name() == Some(names::MICRO_TIME) && hours.is_none_or(|hours| hours >= 24)
}

/// It is a data error, so that the records before it, which can have the table's key, are committed before the operator changes that.
pub(super) fn missing_key(operation: &Operation) -> Error {
    let key = Vec::from_iter(operation.key().map(|cell| &cell.column));
    let message = format!("it has no unique index on the key {key:?}, so an upsert would add a second row; {CHANGED_KEY}; {EARLIER_KEY}");
    Error::data(message).recurring().with_violation(Violation::MissingKey)
}

/// For an update, delete or truncation that no option has asked for, in a table whose rows it cannot be sure to identify.
pub(super) fn keyless_change(cause: &str) -> Error {
    let remedy = "set insert.mode=insert to keep appending events, or give both tables a primary key, or set faithful.copy=true";
    Error::data(format_args!("{cause}, so the sink does not update or delete rows; {remedy}"))
        .recurring()
        .with_violation(Violation::MissingKey)
}

pub(super) fn is_missing_key(error: &Error) -> bool {
    error.violation() == Some(Violation::MissingKey)
}

pub(super) fn is_denied(error: &Error) -> bool {
    error.violation() == Some(Violation::Privilege)
}

/// Whether another row has the same values in a unique index.
pub(super) fn is_collision(error: &Error) -> bool {
    error.violation() == Some(Violation::Unique)
}
