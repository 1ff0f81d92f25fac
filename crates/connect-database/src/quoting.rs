//! Quotes SQL identifiers (D5).

use milena_connect_api::{Error, Result};

/// The server truncates longer names, which could then name another object.
const MAX_NAME_BYTES: usize = 63;
const MAX_NAME_CHARS: usize = 64;

pub(crate) fn postgres(name: &str) -> Result<String> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains('\0') {
        return Err(Error::data(format_args!("the name {name:.80?} must have 1 to {MAX_NAME_BYTES} bytes and no NUL")));
    }
    Ok(format!("\"{}\"", name.replace('"', "\"\"")))
}

pub(crate) fn mysql(name: &str) -> Result<String> {
    if name.is_empty() || name.chars().count() > MAX_NAME_CHARS || name.contains('\0') {
        return Err(Error::data(format_args!("the name {name:?} must have 1 to {MAX_NAME_CHARS} characters and no NUL")));
    }
    Ok(format!("`{}`", name.replace('`', "``")))
}
