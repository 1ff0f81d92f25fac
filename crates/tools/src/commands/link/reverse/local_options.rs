//! Gives the source's new topics the options of its deleted ones that no link copies, such as those of tiering.
//!
//! From before the deletion until the end of the reversal, a topic of the source holds those options for a repeated command. Each of
//! its records has a topic's name as its key, and a JSON object of that topic's options.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use milena_admin::deleted;
use milena_admin::link::{LinkStatus, is_local_option};
use milena_client::admin::{Admin, ConfigChange, ConfigResource, ConfigSource, NewTopic};
use milena_client::{ConsumerRecord, ErrorCode, Producer, ProducerRecord};
use milena_support::CollectByInsert;

use super::obstacles::Described;
use crate::arguments::join;
use crate::commands::link::reader::{Reader, read_all};
use crate::connect::Settings;
use crate::context::{Context, Mode};
use crate::failure::{Result, rejected};

/// How long the new link may take to create the topics.
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

type Options = BTreeMap<String, String>;

pub(super) struct LocalOptions {
    /// The topic of the source that holds them.
    store: String,
    by_topic: BTreeMap<String, Options>,
}

impl LocalOptions {
    /// The options that an interrupted command has saved.
    pub(super) async fn saved(ended: &LinkStatus, source: &Admin, settings: &Settings, context: &mut Context) -> Self {
        let store = format!("__milena_link_options.{}", ended.name);
        let parse =
            |record: &ConsumerRecord| Some((str::from_utf8(record.key()?).ok()?.to_owned(), serde_json::from_slice(record.value()?).ok()?));
        let mut by_topic = BTreeMap::new();
        let read = async { read_all(source, &mut Reader::of(settings)?, &store, |record| by_topic.extend(parse(record))).await };
        if let Err(failure) = read.await {
            context.warn(format_args!("cannot read the options that an earlier run has saved in the source's topic {store}: {failure}"));
        }
        Self { store, by_topic }
    }

    /// Takes the options of the topics that still exist. Throttles name replicas, which the new topics do not keep.
    pub(super) fn add(&mut self, topics: &Described) {
        let is_kept = |name: &str| is_local_option(name) && !name.ends_with(".throttled.replicas");
        for (topic, entries) in topics {
            let kept = entries.iter().filter(|entry| entry.source == ConfigSource::Topic && is_kept(&entry.name));
            let options: Options = kept.filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?))).collect_by_insert();
            if !options.is_empty() || self.by_topic.contains_key(topic) {
                self.by_topic.insert(topic.clone(), options);
            }
        }
    }

    pub(super) fn has(&self, topic: &str) -> bool {
        self.by_topic.get(topic).is_some_and(|options| !options.is_empty())
    }

    pub(super) fn print(&self, context: &mut Context) {
        outln!(context, "");
        for (topic, options) in self.by_topic.iter().filter(|(topic, _)| self.has(topic)) {
            outln!(context, "Topic {topic} keeps {} in the source.", listed(options));
        }
    }

    /// A failure does not stop the reversal, because only a repeated command needs the records.
    pub(super) async fn save(&self, source: &Admin, settings: &Settings, context: &mut Context) {
        if !self.by_topic.is_empty()
            && let Err(failure) = self.write(source, settings).await
        {
            context.warn(format_args!(
                "the topics' options were not saved in the source's topic {}: {failure}. If this command is interrupted, set them by hand",
                self.store
            ));
            self.print(context);
        }
    }

    async fn write(&self, source: &Admin, settings: &Settings) -> Result<()> {
        let topic = NewTopic::new(&self.store).partitions(1).config("cleanup.policy", "compact");
        match source.try_create_topics(&[topic]).await?.all() {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => return Err(error.into()),
            _ => {}
        }
        let mut settings = settings.clone();
        settings.remove("group.id");
        let producer = Producer::new(settings.configure_quietly(Mode::Milena)?.0)?;
        for (topic, options) in &self.by_topic {
            let value = serde_json::to_string(options).expect("its keys are strings");
            drop(producer.send(ProducerRecord::new(&self.store).partition(0).key(topic.as_bytes()).value(value.as_bytes())).await?);
        }
        Ok(producer.flush().await?)
    }

    /// Waits for the new topics, and sets their options. Returns a message for each topic whose options the source refuses for good.
    pub(super) async fn restore(&self, source: &Admin, own: &Admin) -> Result<Vec<String>> {
        let mut refused = Vec::new();
        let mut deadline = Instant::now() + CREATION_TIMEOUT;
        // A topic that was deleted here is not created again.
        for topic in own.list_topics().await?.into_iter().map(|topic| topic.name).filter(|topic| self.has(topic)) {
            let options = &self.by_topic[&topic];
            let changes: Vec<_> = options.iter().map(|(name, value)| ConfigChange::set(name, value)).collect();
            while let Err(error) = source.alter_configs(&ConfigResource::topic(&topic), &changes).await {
                if matches!(error.code(), Some(ErrorCode::InvalidConfig | ErrorCode::PolicyViolation)) {
                    refused.push(format!("{topic} ({}): {error}", listed(options)));
                    break;
                }
                if Instant::now() > deadline {
                    return rejected(format!(
                        "the source's new topic {topic} lacks its options ({}): {error}; check `milena link status` in the source, and \
                         run this command again",
                        listed(options)
                    ));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            deadline = Instant::now() + CREATION_TIMEOUT;
        }
        Ok(refused)
    }

    /// Removes the saved options.
    pub(super) async fn forget(&self, source: &Admin, context: &mut Context) {
        let listed = source.list_topics().await.unwrap_or_default();
        let Some(topic) = listed.iter().find(|topic| topic.name == self.store) else { return };
        match source.delete_topic(&self.store).await {
            // It fails if the source holds no deleted topics.
            Ok(()) => drop(deleted::purge(source, topic.id.0).await),
            Err(error) => context.warn(format_args!("delete the source's topic {}, which is no longer needed: {error}", self.store)),
        }
    }
}

fn listed(options: &Options) -> String {
    join(options.iter().map(|(name, value)| format!("{name}={value}")), ", ")
}
