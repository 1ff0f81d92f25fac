//! Quotes SQL identifiers (D5), and reads the quoted texts of MySQL's catalog.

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

/// The quoted texts in `enum('a','it''s')`.
pub(crate) fn mysql_literals(declaration: &str) -> Vec<String> {
    let (mut literals, mut characters) = (Vec::new(), declaration.chars().peekable());
    while characters.any(|character| character == '\'') {
        let mut literal = String::new();
        while let Some(character) = characters.next() {
            match character {
                '\'' if characters.next_if_eq(&'\'').is_none() => break,
                '\\' => literal.extend(characters.next().map(|escaped| match escaped {
                    '0' => '\0',
                    'n' => '\n',
                    'r' => '\r',
                    other => other,
                })),
                _ => literal.push(character),
            }
        }
        literals.push(literal);
    }
    literals
}

/// A constant that means `text` whatever `standard_conforming_strings` is.
pub(crate) fn postgres_literal(text: &str) -> Result<String> {
    if text.contains('\0') {
        return Err(Error::data("PostgreSQL's text cannot have a NUL"));
    }
    Ok(format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''")))
}

/// A constant that means `bytes` whatever `sql_mode` is.
pub(crate) fn mysql_hexadecimal(bytes: &[u8]) -> String {
    format!("X'{}'", hex::encode(bytes))
}
