//! Creates the registry's topic, and checks that it can hold the schemas safely.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use milena_admin::link::origin::{self, Origin};
use milena_admin::{deleted, extension};
use milena_client::admin::{Admin, ConfigResource, NewTopic, OffsetSpec};
use milena_client::{ClientConfig, Consumer, ConsumerRecord, ErrorCode, SeekTo, TopicPartition, Uuid};
use tokio::time::{sleep, timeout};

use crate::failure::{Code, Failure, Result};
use crate::lock;
use crate::settings::Settings;

const IDENTITY_INTERVAL: Duration = Duration::from_secs(5);
/// The brokers of a new cluster register at different moments, so too few brokers are not a problem for this long after the start.
const FORMATION_TIME: Duration = Duration::from_secs(10);
const FORMATION_PAUSE: Duration = Duration::from_millis(250);
/// The start of 2020, in seconds since 1970.
const ID_EPOCH_SECONDS: i64 = 1_577_836_800;
const ORIGIN_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_REPLICATION_FACTOR: i16 = 3;

pub(super) struct Topic {
    pub(super) name: String,
    pub(super) admin: Admin,
    replication_factor: Option<i16>,
    started_at: Instant,
    /// The ID of the topic that is being read.
    id: Mutex<Option<Uuid>>,
    checked_at: Mutex<Option<Instant>>,
    /// The origin of the topic with this ID, once it cannot change any more.
    origin: Mutex<Option<(Uuid, Origin)>>,
}

impl Topic {
    pub(super) fn new(settings: &Settings, client: ClientConfig) -> milena_client::Result<Self> {
        let (name, replication_factor) = (settings.topic.clone(), settings.replication_factor);
        let admin = Admin::new(client)?;
        Ok(Self {
            name,
            admin,
            replication_factor,
            started_at: Instant::now(),
            id: Mutex::default(),
            checked_at: Mutex::default(),
            origin: Mutex::default(),
        })
    }

    pub(super) fn partition(&self) -> TopicPartition {
        TopicPartition::new(&self.name, 0)
    }

    /// Creates the topic if necessary, and moves `consumer` to its beginning. Returns that offset.
    pub(super) async fn prepare(&self, consumer: &mut Consumer) -> Result<i64> {
        let described = match self.admin.describe_topic(&self.name).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                self.create().await?;
                self.admin.describe_topic(&self.name).await
            }
            described => described,
        }?;
        if described.partitions.len() != 1 {
            return Err(Code::Store.because(format_args!("the topic has {} partitions, and must have 1", described.partitions.len())));
        }
        self.check_compaction().await?;
        let start = self.check_start(consumer).await?;
        consumer.assign([self.partition()])?;
        consumer.seek(&self.partition(), SeekTo::Beginning)?;
        (*lock(&self.id), *lock(&self.checked_at)) = (Some(described.id), None);
        Ok(start)
    }

    /// Retention and DeleteRecords move the log's start; `rules::truncation` deals with that unless no record is left.
    async fn check_start(&self, consumer: &mut Consumer) -> Result<i64> {
        let partitions = [self.partition()];
        let start = consumer.beginning_offsets(&partitions).await?.into_values().next().unwrap_or(0);
        if start > 0 && consumer.end_offsets(&partitions).await?.into_values().all(|end| end <= start) {
            return Err(Code::Store.because("its records were deleted; restore them, or delete the topic to start with no schemas"));
        }
        Ok(start)
    }

    /// The ID above which an empty registry starts. It is 0 unless the cluster holds a deleted topic of this name, which no link has
    /// replaced.
    ///
    /// Records may still name that topic's IDs, and a held topic cannot be read. The seconds from 2020 to its deletion are far above any
    /// count of schemas, and above the IDs of the registry that began after an earlier deletion.
    pub(super) async fn id_floor(&self) -> Result<i32> {
        let held = match deleted::list(&self.admin).await {
            Ok(held) => held.topics,
            Err(extension::Error::Client(error)) if error.is_retriable() => return Err(error.into()),
            // Kafka holds no topics.
            Err(_) => return Ok(0),
        };
        let deleted_at_ms = held.iter().filter(|topic| topic.name == self.name).map(|topic| topic.deleted_at_ms).max();
        if deleted_at_ms.is_some() && self.is_copy().await {
            return Ok(0);
        }
        Ok(deleted_at_ms.and_then(|time_ms| i32::try_from(time_ms / 1000 - ID_EPOCH_SECONDS).ok()).unwrap_or(0).max(0))
    }

    /// The origin of the topic that is being read.
    pub(super) async fn origin(&self) -> Result<Origin> {
        let id = lock(&self.id).unwrap_or_default();
        if let Some((_, known)) = lock(&self.origin).clone().filter(|(known_id, _)| *known_id == id) {
            return Ok(known);
        }
        let unknown =
            |cause: &dyn std::fmt::Display| Code::Store.because(format_args!("cannot tell whether a link copies {}: {cause}", self.name));
        let described = timeout(ORIGIN_TIMEOUT, origin::describe(&self.admin, id.0)).await.map_err(|elapsed| unknown(&elapsed))?;
        let origin = match described {
            Ok(origin) => origin,
            Err(error @ extension::Error::Refused { .. }) => return Err(unknown(&error)),
            Err(extension::Error::Client(error)) if error.is_retriable() => return Err(unknown(&error)),
            // Kafka has no links.
            Err(_) => Origin::Own,
        };
        if !matches!(origin, Origin::Linked { .. }) {
            *lock(&self.origin) = Some((id, origin.clone()));
        }
        Ok(origin)
    }

    /// Whether a link has created the topic that has the name now.
    pub(super) async fn is_copy(&self) -> bool {
        origin::is_copy(&self.admin, &self.name).await
    }

    pub(super) async fn start(&self) -> Result<i64> {
        let listed = self.admin.list_offsets(&[self.partition()], OffsetSpec::Earliest).await?.into_values().next().transpose()?;
        Ok(listed.flatten().ok_or_else(|| Code::Store.because("the topic's leader reported no start offset"))?.offset)
    }

    async fn create(&self) -> Result<()> {
        let factor = match self.replication_factor {
            Some(factor) => factor,
            None => DEFAULT_REPLICATION_FACTOR.min(self.admin.describe_cluster().await?.nodes.len().try_into().unwrap_or(i16::MAX)),
        };
        let topic = NewTopic::new(&self.name).partitions(1).replication_factor(factor).config("cleanup.policy", "compact");
        let topic = topic.config("unclean.leader.election.enable", "false").config("max.message.bytes", "1048588");
        let topic = if factor >= 3 { topic.config("min.insync.replicas", "2") } else { topic };
        let topics = [topic];
        loop {
            let Some(error) = self.admin.try_create_topics(&topics).await?.into_values().find_map(std::result::Result::err) else {
                return Ok(());
            };
            match error.code() {
                Some(ErrorCode::TopicAlreadyExists) => return Ok(()),
                Some(ErrorCode::InvalidReplicationFactor) if self.started_at.elapsed() < FORMATION_TIME => sleep(FORMATION_PAUSE).await,
                Some(_) | None => return Err(error.into()),
            }
        }
    }

    async fn check_compaction(&self) -> Result<()> {
        let entries = self.admin.describe_configs(&[ConfigResource::topic(&self.name)]).await?.into_values().next().transpose()?;
        match entries.into_iter().flatten().find(|entry| entry.name == "cleanup.policy").and_then(|entry| entry.value) {
            Some(policy) if !policy.contains("delete") => Ok(()),
            _ => Err(Code::Store.because("retention would delete schemas; set the topic's cleanup.policy to compact")),
        }
    }

    /// Fails if the topic has got a retention, or was deleted and created again. The schemas in memory are still served.
    pub(super) async fn check_identity(&self, is_forced: bool) -> Result<()> {
        if !is_forced && lock(&self.checked_at).is_some_and(|at| at.elapsed() < IDENTITY_INTERVAL) {
            return Ok(());
        }
        *lock(&self.checked_at) = None;
        if self.is_replaced().await? {
            return Err(replaced());
        }
        self.check_compaction().await?;
        *lock(&self.checked_at) = Some(Instant::now());
        Ok(())
    }

    /// Whether another topic has got the name.
    pub(super) async fn is_replaced(&self) -> Result<bool> {
        let id = self.admin.describe_topic(&self.name).await?.id;
        Ok(Some(id) != *lock(&self.id))
    }

    pub(super) fn check_records(&self, records: &[ConsumerRecord]) -> Result<()> {
        let id = records.last().and_then(ConsumerRecord::topic_id);
        if id.is_some_and(|id| !id.is_zero() && Some(id) != *lock(&self.id)) { Err(replaced()) } else { Ok(()) }
    }
}

fn replaced() -> Failure {
    Code::Store.because("the topic was deleted and created again; restore its records, and restart the registry")
}
