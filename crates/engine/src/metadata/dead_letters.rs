//! Creates the dead letter topics of share groups, with `errors.deadletterqueue.auto.create.topics.enable`.

use milena_config::topic::DEAD_LETTER_GROUP_ENABLE;
use serde::{Deserialize, Serialize};

use crate::metadata::topics::MAX_PARTITIONS;
use crate::metadata::{ConfigSetting, CreateTopic, Metadata, Record, Reply, is_internal};
use crate::types::{Timestamp, TopicId};

/// Creates a topic that accepts dead letters, with the default partition count and replication factor. An existing one is left as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateDeadLetterTopic {
    pub name: String,
    pub topic_id: [u8; 16],
}

impl Metadata {
    pub(super) fn create_dead_letter_topic(&self, now: Timestamp, ask: CreateDeadLetterTopic) -> (Vec<Record>, Reply) {
        if self.image.topic(&ask.name).is_some() || is_internal(&ask.name) {
            return (Vec::new(), Reply::CreateDeadLetterTopic(Ok(())));
        }
        let topic = CreateTopic {
            name: ask.name,
            topic_id: TopicId(ask.topic_id),
            num_partitions: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: vec![ConfigSetting { name: DEAD_LETTER_GROUP_ENABLE.row.name.to_owned(), value: Some("true".to_owned()) }],
        };
        let settings = self.cluster_settings();
        let topic = self.with_default_durability(topic, &settings);
        match self.create_topic(&self.image, &topic, &settings, u64::from(ask.topic_id[0]), MAX_PARTITIONS) {
            Ok((_, records)) => {
                (records.into_iter().chain(self.start_of_growth(now, &topic)).collect(), Reply::CreateDeadLetterTopic(Ok(())))
            }
            Err(error) => (Vec::new(), Reply::CreateDeadLetterTopic(Err(error.to_string()))),
        }
    }
}
