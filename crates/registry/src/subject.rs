//! Subject names. `:.eu:orders` is the subject `orders` in the context `.eu`.
//!
//! A context is identified by its prefix, such as `:.eu:`, which is empty for the default context. The prefix alone is the scope of
//! the context's config and mode.

use crate::failure::{Code, Result};

/// The scope whose config and mode apply to every context.
pub(crate) const GLOBAL: &str = ":.__GLOBAL:";
const MAX_SUBJECT_BYTES: usize = 1000;

/// The context's prefix and the rest.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    subject.split_at(subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |end| end + 3))
}

pub(crate) fn context_of(subject: &str) -> &str {
    split(subject).0
}

/// The prefix of the context `name`, with or without its dot and colons.
pub(crate) fn prefix_of(name: &str) -> String {
    let name = name.trim_matches(':');
    Some(name.strip_prefix('.').unwrap_or(name)).filter(|name| !name.is_empty()).map(|name| format!(":.{name}:")).unwrap_or_default()
}

/// The context's name, which is `.` for the default one.
pub(crate) fn name_of(prefix: &str) -> &str {
    if prefix.is_empty() { "." } else { prefix.trim_matches(':') }
}

/// Puts `subject` in the context `prefix`, unless it names one itself.
pub(crate) fn qualify(prefix: &str, subject: &str) -> String {
    match split(subject) {
        (":.:", rest) => rest.to_owned(),
        ("", _) if subject.starts_with(":.") => prefix_of(subject),
        ("", _) => format!("{prefix}{subject}"),
        _ => subject.to_owned(),
    }
}

/// Whether `subject` starts with `wanted`, in which `:*:` stands for every context.
pub(crate) fn has_prefix(subject: &str, wanted: &str) -> bool {
    let (context, name) = split(subject);
    match wanted.strip_prefix(":*:") {
        Some(start) => name.starts_with(start),
        None => context == context_of(wanted) && subject.starts_with(wanted),
    }
}

/// Checks a subject, or the scope of a context, before something is stored under it.
pub(crate) fn check_scope(scope: &str) -> Result<()> {
    let (context, name) = split(scope);
    let is_context_valid = context.trim_matches(':').bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    let is_reserved = ["__GLOBAL", "__EMPTY", ".", ".."].contains(&name) || name.starts_with(":*:") || name.starts_with(":.");
    if scope.len() > MAX_SUBJECT_BYTES || scope.contains(char::is_control) || !is_context_valid || is_reserved {
        let rule = format!("it must not be reserved, have control characters or exceed {MAX_SUBJECT_BYTES} bytes");
        return Err(Code::InvalidSubject.because(format_args!("The subject {scope:?} is invalid: {rule}")));
    }
    Ok(())
}

pub(crate) fn check(subject: &str) -> Result<()> {
    match split(subject) {
        (GLOBAL, _) | (_, "") => Err(Code::InvalidSubject.because(format_args!("{subject:?} is not a subject"))),
        _ => check_scope(subject),
    }
}
