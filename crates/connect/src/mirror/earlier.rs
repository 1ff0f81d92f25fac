//! Finds the topics that a flow in the opposite direction has copied, from the offset syncs and stored offsets that it has left.
//!
//! Both name the IDs of a topic and of its copy, so the aliases of that flow do not matter.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_client::{ConsumerRecord, Uuid};
use serde_json::Value as Json;

use super::flow::{End, Flow};
use super::formats::{TopicIds, read_offset_sync};
use crate::storage::{Log, Replay, parse_json};
use crate::{ErrorKind, Result, TopicPartition};

const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads both clusters at its first use.
#[derive(Default)]
pub(super) struct EarlierFlows(Option<Copied>);

/// The partitions that have been copied, each as the source's ID, the copy's ID and the index.
#[derive(Default, Clone)]
struct Copied(BTreeSet<(Uuid, Uuid, i32)>);

impl EarlierFlows {
    /// Whether the partition of `flow`'s source is a copy of the one in its target.
    pub(super) async fn has_copied_back(&mut self, flow: &Flow, partition: &TopicPartition, ids: TopicIds) -> Result<bool> {
        let Some((source, target)) = ids.source.zip(ids.target) else { return Ok(false) };
        let copied = match &mut self.0 {
            Some(copied) => copied,
            unread => unread.insert(Box::pin(read(flow)).await?),
        };
        Ok(copied.0.contains(&(target, source, partition.partition())))
    }
}

async fn read(flow: &Flow) -> Result<Copied> {
    let mut all = Copied::default();
    for end in [End::Source, End::Target] {
        let clients = flow.clients(end);
        let topics = clients.admin.admin()?.list_topics().await?;
        for name in topics.into_iter().map(|topic| topic.name).filter(|name| name.starts_with("mm2-offset") && name.ends_with("internal")) {
            let read = async {
                let log = Log::<Copied>::open(&flow.internal_topic(name.clone(), "offset-syncs")?, &clients).await?;
                tokio::time::timeout(READ_TIMEOUT, log.read_to_end()).await.map_err(crate::Error::failed)??;
                Ok::<Copied, crate::Error>(log.read(Copied::clone))
            };
            match read.await {
                Ok(copied) => all.0.extend(copied.0),
                Err(error) if error.kind() == ErrorKind::Retriable => return Err(error),
                // It may be another team's, which this user may only describe.
                Err(error) => tracing::warn!(topic = name, %error, "earlier_mirror_not_checked"),
            }
        }
    }
    Ok(all)
}

impl Copied {
    fn add(&mut self, ids: TopicIds, index: i32) {
        self.0.extend(ids.source.zip(ids.target).map(|(source, target)| (source, target, index)));
    }
}

impl Replay for Copied {
    /// A stored offset.
    fn replay(&mut self, _: i64, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let (_, partition): (String, Json) = parse_json(key)?;
        let offset: Json = value.map_or(Ok(Json::Null), parse_json)?;
        let id = |name: &str| offset[name].as_str()?.parse().ok();
        // An empty partition has the offset -1.
        if let Some(index) = partition["partition"].as_i64().and_then(|index| i32::try_from(index).ok()).filter(|_| offset["offset"] != -1)
        {
            self.add(TopicIds { source: id("topic_id"), target: id("target_topic_id") }, index);
        }
        Ok(())
    }

    fn replay_record(&mut self, record: &ConsumerRecord) -> Result<()> {
        let key = record.key().unwrap_or_default();
        if key.starts_with(b"[") {
            return self.replay(record.offset(), key, record.value());
        }
        let (partition, _) = read_offset_sync(key, record.value().unwrap_or_default())?;
        self.add(TopicIds::of(record), partition.partition());
        Ok(())
    }
}
