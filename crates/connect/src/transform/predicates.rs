//! The standard predicates.

use regex::Regex;

use super::{PACKAGE, Predicate};
use crate::{Key, Kind, Plugins, Record, Value};

enum Standard {
    HasHeaderKey(String),
    RecordIsTombstone,
    TopicNameMatches(Regex),
}

impl Predicate for Standard {
    fn test(&mut self, record: &Record) -> bool {
        match self {
            Self::HasHeaderKey(name) => record.headers.iter().any(|header| header.name == *name),
            Self::RecordIsTombstone => record.value.value == Value::Null,
            Self::TopicNameMatches(pattern) => pattern.is_match(&record.topic),
        }
    }
}

pub(super) fn register(plugins: &mut Plugins) {
    const NAME: &[Key] = &[Key::required("name", Kind::String, "The header's name.")];
    const PATTERN: &[Key] = &[Key::required("pattern", Kind::Pattern, "The regular expression that the whole topic name must match.")];
    let class = |name| format!("{PACKAGE}.predicates.{name}");
    plugins.add_predicate(&class("HasHeaderKey"), NAME, |config| Ok(Standard::HasHeaderKey(config.string("name")?.to_owned())));
    plugins.add_predicate(&class("RecordIsTombstone"), &[], |_| Ok(Standard::RecordIsTombstone));
    plugins.add_predicate(&class("TopicNameMatches"), PATTERN, |config| Ok(Standard::TopicNameMatches(config.pattern("pattern")?)));
}
