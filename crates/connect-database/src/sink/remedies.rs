//! Says how to change a table that refuses a row because the source's table has changed. Skipping the record would lose the row.

use milena_connect_api::{Error, ErrorKind};

use super::operation::{Action, Cell, Operation};
use super::parameter::Parameter;
use super::sql::COLLISION_ERROR;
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

const OVERWRITES: &str = "the row would overwrite one with another key";
const MISSING_KEY: &str = "it has no unique index on the key";

// The errors of PostgreSQL, and then those of MySQL and MariaDB.
const NO_MATCHING_INDEX: &[&str] = &["(SQLSTATE 42P10)"];
const INVALID_VALUE: &[&str] = &["(SQLSTATE 22", "ERROR 1264 ", "ERROR 1265 ", "ERROR 1292 ", "ERROR 1366 ", "ERROR 1406 ", "ERROR 3140 "];
const INVALID_CHARACTER: &[&str] = &["(SQLSTATE 22021)"];
const INVALID_TIME: &[&str] = &["(SQLSTATE 22007)", "(SQLSTATE 22008)", "(SQLSTATE 22009)"];
const NULL_VIOLATION: &[&str] = &["(SQLSTATE 23502)", "ERROR 1048 ", "ERROR 1364 "];
const CHECK_VIOLATION: &[&str] = &["(SQLSTATE 23514)", "ERROR 3819 ", "ERROR 4025 "];
const UNIQUE_VIOLATION: &[&str] = &["(SQLSTATE 23505)", "ERROR 1062 "];
const GENERATED_COLUMN: &[&str] = &["(SQLSTATE 428C9)", "ERROR 3105 ", "ERROR 1906 "];
const FOREIGN_KEY_VIOLATION: &[&str] = &["(SQLSTATE 23503)", "ERROR 1451 ", "ERROR 1452 "];

/// Adds a remedy to the database's `error` for `operation`, if there is one.
pub(super) fn explain(operation: &Operation, error: Error) -> Error {
    let message = error.to_string();
    let is = |signs: &[&str]| signs.iter().any(|sign| message.contains(sign));
    let key = Vec::from_iter(operation.key().map(|cell| &cell.column));
    let names_key = || key.iter().any(|name| ['"', '\'', '`'].iter().any(|quote| message.contains(&format!("{quote}{name}{quote}"))));
    if operation.action != Action::Insert && is(NO_MATCHING_INDEX) {
        return missing_key(operation);
    }
    if operation.may_collide && is(&[COLLISION_ERROR]) {
        return Error::data(format_args!(
            "{OVERWRITES} {key:?}, because both have the same values in a unique index; \
             resolve the duplicate, or if the source's key has changed, {CHANGED_KEY}"
        ));
    }
    if is(GENERATED_COLUMN) && error.kind() != ErrorKind::Data {
        return Error::failed(format_args!("{message}; {GENERATED}"));
    }
    let texts =
        || operation.cells.iter().filter_map(|cell| if let Parameter::Text(text) = &cell.value { Some((cell, text)) } else { None });
    let remedy = match error.kind() {
        ErrorKind::Data if is(INVALID_CHARACTER) && texts().any(|(_, text)| text.contains('\0')) => NUL_CHARACTER,
        ErrorKind::Data if is(INVALID_TIME) && texts().any(is_duration) => DURATION,
        ErrorKind::Data if is(INVALID_VALUE) && names_key() => &format!("{REPLACED_KEY}; otherwise, {CHANGED_TYPE}"),
        ErrorKind::Data if is(INVALID_VALUE) => CHANGED_TYPE,
        ErrorKind::Data if is(NULL_VIOLATION) => DROPPED_NOT_NULL,
        // An insert also collides when it is repeated.
        ErrorKind::Data if is(CHECK_VIOLATION) || is(UNIQUE_VIOLATION) && operation.action != Action::Insert => DROPPED_CONSTRAINT,
        ErrorKind::Data if is(FOREIGN_KEY_VIOLATION) => FOREIGN_KEY,
        _ => return error,
    };
    Error::data(format_args!("{message}; {remedy}"))
}

/// MySQL's `TIME` goes from -838 to 838 hours.
fn is_duration((cell, text): (&Cell, &String)) -> bool {
    let hours = text.split(':').next().and_then(|hours| hours.parse::<u32>().ok());
    cell.schema.name() == Some(names::MICRO_TIME) && hours.is_none_or(|hours| hours >= 24)
}

/// It is a data error, so that the records before it, which can have the table's key, are committed before the operator changes that.
pub(super) fn missing_key(operation: &Operation) -> Error {
    let key = Vec::from_iter(operation.key().map(|cell| &cell.column));
    Error::data(format_args!("{MISSING_KEY} {key:?}, so an upsert would add a second row; {CHANGED_KEY}; {EARLIER_KEY}")).recurring()
}

pub(super) fn is_missing_key(error: &Error) -> bool {
    error.to_string().contains(MISSING_KEY)
}

/// Whether another row has the same values in a unique index.
pub(super) fn is_collision(error: &Error) -> bool {
    let message = error.to_string();
    message.contains(OVERWRITES) || UNIQUE_VIOLATION.iter().any(|sign| message.contains(sign))
}
