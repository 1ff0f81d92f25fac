//! What a copy keeps in the brokers: its topics, its offsets and the group of its sink.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{ConsumerRecord, ErrorCode, SeekTo};
use milena_connect_api::support::{Assignment, RepairMark};
use milena_support::ByInsert;
use tokio::time::{Instant, sleep, timeout};

use super::Plan;
use crate::config::clients::ClientProperties;
use crate::single::START_TIMEOUT;
use crate::{Config, Error, Result, TopicPartition};

const TRIM_INTERVAL: Duration = Duration::from_secs(60);
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(crate) struct Cluster {
    name: String,
    client: ClientProperties,
    pub(super) admin: Admin,
}

impl Cluster {
    pub(super) fn new(plan: &Plan) -> Result<Self> {
        let servers = plan.worker.get("bootstrap.servers").map_or("", String::as_str);
        let client = ClientProperties::connection(&Config::new(plan.worker.clone(), &[])).set("bootstrap.servers", servers);
        Ok(Self { name: plan.name.clone(), admin: client.admin()?, client })
    }

    pub(super) fn offsets_topic(&self) -> String {
        format!("{}-offsets", self.name)
    }

    pub(super) async fn has_offsets_topic(&self) -> Result<bool> {
        let servers = self.client.get("bootstrap.servers").unwrap_or_default();
        let late = |_| Error::retriable(format_args!("no broker answers at {servers}; start `milena server`, or set --bootstrap-server"));
        let topics = timeout(START_TIMEOUT, self.admin.list_topics()).await.map_err(late)??;
        Ok(topics.iter().any(|topic| topic.name == self.offsets_topic()))
    }

    pub(super) fn group(&self) -> String {
        format!("connect-{}-target", self.name)
    }

    pub(super) async fn topics(&self) -> Result<Vec<String>> {
        let prefix = format!("{}.", self.name);
        Ok(self.admin.list_topics().await?.into_iter().map(|topic| topic.name).filter(|name| name.starts_with(&prefix)).collect())
    }

    /// The partitions of which the sink has committed records.
    pub(super) async fn written(&self) -> Result<Vec<Assignment>> {
        let group = self.group();
        let mut offsets = self.admin.list_group_offsets(&group).await?;
        offsets.retain(|_, committed| committed.offset > 0);
        Ok(offsets.into_iter().map(|(partition, committed)| crate::runtime::stamp::assignment(&group, partition, &committed)).collect())
    }

    /// Whether the records of `topic` that follow those in `written` include the end of a repair.
    pub(crate) async fn has_end_marker(&self, topic: &str, written: &[Assignment]) -> Result<bool> {
        let committed = written.iter().find(|assignment| assignment.partition.topic() == topic).and_then(|assignment| assignment.committed);
        let is_marker =
            |record: &ConsumerRecord| record.headers().any(|(name, value)| RepairMark::is_ending(name, value.unwrap_or_default()));
        self.has_record(topic, committed.map_or(SeekTo::Beginning, SeekTo::Offset), is_marker).await
    }

    /// Reads the only partition of `topic` to its end. Uncommitted records count, so that it waits for no transaction of a killed process.
    async fn has_record(&self, topic: &str, start: SeekTo, is_wanted: impl Fn(&ConsumerRecord) -> bool) -> Result<bool> {
        let partition = TopicPartition::new(topic, 0);
        let mut end = 0;
        for (_, listed) in self.admin.list_offsets(std::slice::from_ref(&partition), OffsetSpec::Latest).await? {
            end = listed?.map_or(0, |listed| listed.offset);
        }
        let options = self.client.clone().set("isolation.level", "read_uncommitted").set("auto.offset.reset", "earliest");
        let mut consumer = options.set("enable.auto.commit", "false").consumer()?;
        consumer.assign([partition.clone()])?;
        consumer.seek(&partition, start)?;
        let mut deadline = Instant::now() + START_TIMEOUT;
        while consumer.position(&partition).await? < end {
            let records = consumer.poll(POLL_TIMEOUT).await?;
            if records.iter().any(&is_wanted) {
                return Ok(true);
            }
            if !records.is_empty() {
                deadline = Instant::now() + START_TIMEOUT;
            }
            if Instant::now() >= deadline {
                return Err(Error::retriable(format_args!("the brokers have sent no record of {topic} for {START_TIMEOUT:?}")));
            }
        }
        Ok(false)
    }

    /// Returns the number of topics. That of the offsets goes last, because it shows that the others are the copy's.
    pub(super) async fn delete(&self) -> Result<usize> {
        let topics = self.topics().await?;
        for topic in &topics {
            self.admin.delete_topic(topic).await?;
        }
        match self.admin.delete_group(&self.group()).await {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
            deleted => deleted?,
        }
        self.admin.delete_topic(&self.offsets_topic()).await?;
        Ok(topics.len() + 1)
    }

    /// The topics have no retention, which could delete a change before the target has it. This deletes the changes that it has.
    pub(super) async fn trim(self) {
        let mut trimmed = BTreeMap::new();
        loop {
            sleep(TRIM_INTERVAL).await;
            let round = async {
                let committed = self.admin.list_group_offsets(&self.group()).await?;
                let mut due = BTreeMap::by_insert(committed.into_iter().map(|(partition, committed)| (partition, committed.offset)));
                due.retain(|partition, offset| trimmed.get(partition) != Some(&*offset));
                self.admin.try_delete_records(&due).await?.all()?;
                Ok::<_, Error>(due)
            };
            match round.await {
                Ok(due) => trimmed.extend(due),
                Err(error) => tracing::warn!(%error, "copy_topics_not_trimmed"),
            }
        }
    }
}
