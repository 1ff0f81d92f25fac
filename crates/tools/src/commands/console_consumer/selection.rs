//! Finds the partitions that `--topic`, `--include` and `--partition` select.

use milena_client::admin::Admin;
use milena_client::{ErrorCode, TopicPartition};
use regex::Regex;

use super::Arguments;
use crate::arguments::regex_problem;
use crate::connect::Settings;
use crate::context::Mode;
use crate::failure::{Failure, Result};

pub(super) struct Selection {
    pub(super) admin: Admin,
    topics: Vec<String>,
    pattern: Option<Regex>,
    matches_internal: bool,
    partition: Option<i32>,
}

/// The selected partitions that exist at one moment.
#[derive(Default)]
pub(super) struct Found {
    pub(super) led: Vec<TopicPartition>,
    pub(super) leaderless: Vec<TopicPartition>,
}

impl Selection {
    pub(super) fn new(arguments: &Arguments, settings: &Settings) -> Result<Self> {
        let pattern = arguments.include.as_ref().map(|text| Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$"))));
        Ok(Self {
            admin: settings.quiet_admin(Mode::Milena)?,
            topics: arguments.topic.clone(),
            pattern: pattern.transpose().map_err(|error| Failure::Usage(format!("--include: {}", regex_problem(&error))))?,
            matches_internal: settings.get("exclude.internal.topics").is_some_and(|excluded| excluded.eq_ignore_ascii_case("false")),
            partition: arguments.partition,
        })
    }

    pub(super) fn has_pattern(&self) -> bool {
        self.pattern.is_some()
    }

    /// A topic that does not exist has no partitions.
    pub(super) async fn find(&self) -> milena_client::Result<Found> {
        let mut names = self.topics.clone();
        if let Some(pattern) = &self.pattern {
            let listed = self.admin.list_topics().await?.into_iter();
            names.extend(listed.filter(|it| (self.matches_internal || !it.internal) && pattern.is_match(&it.name)).map(|it| it.name));
        }
        let mut found = Found::default();
        for described in self.admin.describe_topics(&names).await?.into_values() {
            let topic = match described {
                Err(error) if is_unknown(&error) => continue,
                described => described?,
            };
            for state in topic.partitions.iter().filter(|state| self.partition.is_none_or(|only| only == state.index)) {
                let list = if state.leader.is_some() { &mut found.led } else { &mut found.leaderless };
                list.push(TopicPartition::new(topic.name.as_str(), state.index));
            }
        }
        Ok(found)
    }
}

pub(super) fn is_unknown(error: &milena_client::Error) -> bool {
    error.code() == Some(ErrorCode::UnknownTopicOrPartition)
}
