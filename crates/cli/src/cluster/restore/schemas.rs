//! Keeps the schema registry from giving the ID of a lost schema to another one. Restored records and clients' caches may still use it.

use milena_client::{ConsumerRecord, ProducerRecord};
use serde_json::json;

use super::state_topics::{Purpose, StateTopics, json};

/// More schemas than this are not registered between two uploads.
const ID_MARGIN: i64 = 100_000;
/// The registry's own record for IDs that may have been in use. The key's members are in the order in which it writes them.
const TRUNCATION_KEY: &str = r#"{"keytype":"NOOP","subject":"__milena.truncation","magic":0}"#;
const TRUNCATION_SUBJECT: &str = "__milena.truncation";

pub(super) async fn skip_lost_ids(topics: &mut StateTopics) -> anyhow::Result<()> {
    for topic in topics.named(Purpose::Schemas) {
        let (mut highest, mut accepted_start) = (0, 0);
        let take = |record: ConsumerRecord| {
            let value = json(record.value());
            highest = ["id", "highestId"].iter().filter_map(|name| value.get(name)?.as_i64()).fold(highest, i64::max);
            if json(record.key())["subject"] == TRUNCATION_SUBJECT {
                accepted_start = value["start"].as_i64().unwrap_or(accepted_start);
            }
        };
        topics.read_all(&topic, take).await?;
        let reserved = highest.saturating_add(ID_MARGIN).min(i64::from(i32::MAX) - 1);
        let value = json!({ "start": accepted_start, "highestId": reserved }).to_string();
        topics.append(ProducerRecord::new(&topic).partition(0).key(TRUNCATION_KEY).value(&value)).await?;
        println!("Schema registry ({topic}): new schemas get IDs above {reserved}, because the latest registrations may be lost.");
    }
    Ok(())
}
