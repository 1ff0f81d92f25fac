//! Command-line pieces that several tools share.

use std::fmt::Display;
use std::str::FromStr;

use clap::{ArgGroup, Command};
use regex::Regex;

use crate::context::Context;
use crate::failure::{Failure, Result, usage};

/// The flag of each action, and the options that it uses.
pub(crate) type ActionTable = &'static [(&'static str, &'static [&'static str])];

pub(crate) trait Actions {
    /// Requires exactly one action. An option that the table mentions is rejected with the actions that do not list it.
    fn actions(self, table: ActionTable) -> Self;
}

impl Actions for Command {
    fn actions(self, table: ActionTable) -> Self {
        let mut options: Vec<&str> = table.iter().flat_map(|(_, options)| options.iter().copied()).collect();
        options.sort_unstable();
        options.dedup();
        let command = self.group(ArgGroup::new("action").required(true).args(table.iter().map(|(action, _)| *action)));
        table.iter().fold(command, |command, (action, used)| {
            command.mut_arg(action, |flag| flag.conflicts_with_all(options.iter().filter(|option| !used.contains(option)).copied()))
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    #[value(alias = "table")]
    Text,
    Json,
}

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Output {
    /// The output format [default: text].
    #[arg(long, value_name = "FORMAT")]
    output: Option<Format>,
}

impl Output {
    pub(crate) fn is_json(&self) -> bool {
        self.output == Some(Format::Json)
    }

    pub(crate) fn is_given(&self) -> bool {
        self.output.is_some()
    }
}

/// The value of an option that has an older spelling. `names` are the current flag and the old one.
pub(crate) fn renamed<T: Default + PartialEq>(context: &mut Context, names: [&str; 2], current: T, old: T) -> Result<T> {
    let [current_name, old_name] = names;
    if old == T::default() {
        return Ok(current);
    }
    if current != T::default() {
        return usage(format!("{old_name} is the old name of {current_name}; use only one of them"));
    }
    context.warn(format!("{old_name} is deprecated; use {current_name}"));
    Ok(old)
}

/// Splits `name=value` at the first `=`.
pub(crate) fn pair(text: &str) -> std::result::Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.to_owned())),
        _ => Err(format!("expected NAME=VALUE, found '{text}'")),
    }
}

/// Removes a boolean property from `options`.
pub(crate) fn take_flag(options: &mut std::collections::BTreeMap<String, String>, name: &str, default: bool) -> Result<bool> {
    let Some(text) = options.remove(name) else { return Ok(default) };
    text.trim().to_lowercase().parse().or_else(|_| usage(format!("{name} must be true or false, not '{text}'")))
}

/// Parses the comma-separated integers of `option`.
pub(crate) fn integers<T: FromStr>(option: &str, text: &str) -> Result<Vec<T>> {
    let parse = |item: &str| item.trim().parse().map_err(|_| Failure::Usage(format!("{option}: '{}' is not a valid integer", item.trim())));
    text.split(',').map(parse).collect()
}

/// A regular expression that must match a whole topic name. As in Kafka, commas separate alternatives, and spaces and
/// surrounding quotes are ignored.
pub(crate) fn topic_pattern(text: &str) -> Result<Regex> {
    let pattern = text.replace(',', "|").replace(' ', "");
    let pattern = pattern.trim_matches(['"', '\'']);
    // Checked alone first: `a)|(b` is valid only inside the anchoring group.
    Regex::new(pattern)
        .and_then(|_| Regex::new(&format!("^(?:{pattern})$")))
        .map_err(|error| Failure::Rejected(format!("'{text}' is not a valid regular expression: {}", regex_problem(&error))))
}

/// The last line of a syntax error, without the excerpt of the pattern.
pub(crate) fn regex_problem(error: &regex::Error) -> String {
    error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
}

pub(crate) fn join<T: Display>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// The prefix of a subject's context, such as `:.eu:`. Each context has its own schema IDs.
pub(crate) fn context_of(subject: &str) -> &str {
    &subject[..subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |end| end + 3)]
}

/// `s` unless `count` is 1.
pub(crate) fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Such as "1 of 1 group was" or "2 of 3 groups were".
pub(crate) fn part_was<N: Display + PartialEq + From<u8>>(part: N, total: N, noun: &str) -> String {
    let (ending, verb) = (if total == N::from(1) { "" } else { "s" }, if part == N::from(1) { "was" } else { "were" });
    format!("{part} of {total} {noun}{ending} {verb}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_pattern_matches_whole_names() {
        let pattern = topic_pattern("'a, b.*'").unwrap();
        assert_eq!(["a", "ab", "b", "bc", "cb"].map(|name| pattern.is_match(name)), [true, false, true, true, false]);
        assert!(topic_pattern("a)|(b").is_err());
    }
}
