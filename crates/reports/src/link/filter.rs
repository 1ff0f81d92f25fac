//! Decides which of the source's topics a link selects.

use regex::{Regex, RegexBuilder};

const REGEX_BYTES_MAX: usize = 1 << 20;
/// The starts of the names of topics that a provider's own services write, and that mean nothing in another cluster.
const PROVIDER_TOPICS: [&str; 17] = [
    "__milena_link_",
    "__amazon_msk_canary",
    "__remote_log_metadata",
    "__strimzi_canary",
    "__strimzi_store_topic",
    "__strimzi-topic-operator-",
    "strimzi.cruisecontrol.",
    "__CruiseControlMetrics",
    "__KafkaCruiseControl",
    "_confluent-metrics",
    "_confluent-telemetry-metrics",
    "_confluent-link-metadata",
    "_confluent-tier-state",
    "_confluent_balancer_",
    "_redpanda.audit_log",
    "_redpanda.transform_logs",
    "_redpanda_e2e_probe",
];

/// Compiles a regular expression that must match a whole name.
pub fn whole_names(text: &str) -> Result<Regex, String> {
    let build = |text: &str| RegexBuilder::new(text).dot_matches_new_line(true).size_limit(REGEX_BYTES_MAX).build();
    // Alone first, because `a)(b` would be valid inside the group.
    build(text).and_then(|_| build(&format!("^(?:{text})$"))).map_err(|error| {
        let remedy = if text.contains("(?!") { "; leave topics out with --exclude" } else { "" };
        format!("{text:?} is not a valid regular expression: {}{remedy}", error.to_string().lines().last().unwrap_or_default())
    })
}

/// A link's `--topics` and `--exclude`.
#[derive(Debug, Clone)]
pub struct TopicFilter {
    topics: Regex,
    exclude: Regex,
}

impl TopicFilter {
    pub fn new(topics: &str, exclude: &str) -> Result<Self, String> {
        Ok(Self { topics: whole_names(topics)?, exclude: whole_names(exclude)? })
    }

    /// Whether the two expressions admit `name`.
    pub fn admits(&self, name: &str) -> bool {
        self.topics.is_match(name) && !self.exclude.is_match(name)
    }

    /// Whether a link starts to copy the topic. A provider's own topic must be spelled out in `--topics`.
    pub fn selects(&self, name: &str) -> bool {
        let is_of_provider = PROVIDER_TOPICS.iter().any(|start| name.starts_with(start));
        let is_spelled_out = || self.topics.as_str().replace('\\', "").contains(name);
        self.admits(name) && (!is_of_provider || is_spelled_out())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exclusions_and_the_topics_of_providers_are_left_out() {
        let cases = [
            (".*", "", "orders", true),
            (".*", "ord.*", "orders", false),
            (".*", "ord", "orders", true),
            (".*", "", "_schemas", true),
            (".*", "", "__amazon_msk_canary_state", false),
            (".*", "", "__milena_link_reverse", false),
            (".*", "", "__milena_link_options.dr", false),
            (".*|__amazon_msk_canary", "", "__amazon_msk_canary", true),
            (r"_redpanda\.audit_log", "", "_redpanda.audit_log", true),
        ];
        for (topics, exclude, name, expected) in cases {
            assert_eq!(TopicFilter::new(topics, exclude).unwrap().selects(name), expected, "{topics} without {exclude}: {name}");
        }
        assert!(TopicFilter::new("(?!a).*", "").unwrap_err().contains("--exclude"));
    }
}
