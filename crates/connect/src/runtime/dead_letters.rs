//! Copies the records that a sink cannot process to its dead-letter topic (KIP-298).

use milena_client::{ConsumerRecord, Producer, ProducerRecord};

use super::pipeline::Rejection;
use super::setup::DEAD_LETTER_TOPIC;
use crate::config::clients::Clients;
use crate::storage::Job;
use crate::storage::topics::{self, Replication};
use crate::{Config, Error, Properties, Result};

/// Leaves room for the record within the producer's size limit.
const MAX_MESSAGE_CHARS: usize = 2000;

pub(super) struct DeadLetters {
    topic: String,
    producer: Producer,
    config: Config,
}

impl DeadLetters {
    /// `None` if the connector has no dead-letter topic.
    pub(super) async fn open(config: &Config, clients: &Clients) -> Result<Option<Self>> {
        let Some(topic) = config.get(DEAD_LETTER_TOPIC) else { return Ok(None) };
        let admin = clients.admin.admin()?;
        if topics::partition_count(&admin, topic).await?.is_none() {
            let replication = Replication::new(config, "errors.deadletterqueue.topic.replication.factor")?;
            topics::create(&admin, topic, 1, &replication, &Properties::new()).await?;
        }
        Ok(Some(Self { topic: topic.to_owned(), producer: clients.producer.producer()?, config: config.clone() }))
    }

    pub(super) async fn send(&self, job: &Job, original: &ConsumerRecord, rejection: &Rejection) -> Result<()> {
        let context = [
            ("topic", original.topic().to_owned()),
            ("partition", original.partition().to_string()),
            ("offset", original.offset().to_string()),
            ("connector.name", job.connector.clone()),
            ("task.id", job.task.unwrap_or_default().to_string()),
            ("stage", rejection.stage.to_owned()),
            ("class.name", rejection.class.clone()),
            ("exception.class.name", "org.apache.kafka.connect.errors.DataException".to_owned()),
            ("exception.message", self.config.redact(&rejection.error.to_string()).chars().take(MAX_MESSAGE_CHARS).collect()),
        ];
        let mut headers: Vec<_> = original.headers().map(|(name, value)| (crate::lossy_text(name), value)).collect();
        if self.config.flag("errors.deadletterqueue.context.headers.enable") {
            headers.extend(context.iter().map(|(name, value)| (format!("__connect.errors.{name}"), Some(value.as_bytes()))));
        }
        let record = original.key().into_iter().fold(ProducerRecord::new(&self.topic), ProducerRecord::key);
        let record = original.value().into_iter().fold(record, ProducerRecord::value);
        let record = Some(original.timestamp()).filter(|millis| *millis >= 0).into_iter().fold(record, ProducerRecord::timestamp);
        let record = headers.iter().fold(record, |record, (name, value)| record.header(name, *value));
        self.producer.send(record).await.map(drop).map_err(|error| self.failure(error))
    }

    /// Fails if any record since the last flush was not stored.
    pub(super) async fn flush(&self) -> Result<()> {
        self.producer.flush().await.map_err(|error| self.failure(error))
    }

    fn failure(&self, error: milena_client::Error) -> Error {
        Error::from(error).context(format_args!("cannot write to the dead-letter topic {}", self.topic))
    }
}
