//! Keeps the values that providers have supplied out of messages.

use std::collections::BTreeMap;

use crate::value::Secret;

const HIDDEN: &str = "[hidden]";
/// Shorter secrets are not removed from messages, where they would match unrelated text.
const MIN_REDACTED_BYTES: usize = 4;

/// The values that providers have supplied, by the option that contains them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Secrets(BTreeMap<String, Vec<Secret>>);

impl Secrets {
    /// The options that contain a resolved value.
    pub fn options(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The resolved values.
    pub fn values(&self) -> impl Iterator<Item = &str> {
        self.0.values().flatten().map(Secret::reveal)
    }

    /// Removes the values from `message`, also where a parser has split them into list elements or changed their case.
    pub fn redact(&self, message: &str) -> String {
        let parts = self.values().flat_map(|value| value.split([',', ';']).chain([value]));
        let forms: Vec<String> = parts.flat_map(|part| [part.to_owned(), part.to_lowercase(), part.to_uppercase()]).collect();
        redact(message, forms.iter().map(String::as_str))
    }

    pub(super) fn insert(&mut self, option: &str, value: String) {
        self.0.entry(option.to_owned()).or_default().push(Secret::new(value));
    }
}

/// Replaces each of `secrets` in `message` with `[hidden]`, also where it has been escaped for a quoted string.
pub fn redact<'a>(message: &str, secrets: impl IntoIterator<Item = &'a str>) -> String {
    let quoted = |text: &str| format!("{text:?}").strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text).to_owned();
    let secrets = secrets.into_iter().map(str::trim).filter(|secret| secret.len() >= MIN_REDACTED_BYTES);
    let mut forms: Vec<String> =
        secrets.flat_map(|secret| [secret.to_owned(), quoted(secret), secret.escape_debug().to_string()]).collect();
    // A secret that contains another goes first, or the rest of it would stay.
    forms.sort_by_key(|form| std::cmp::Reverse(form.len()));
    forms.iter().fold(message.to_owned(), |message, form| message.replace(form, HIDDEN))
}
