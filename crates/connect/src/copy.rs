//! A capture connector and its sink in a worker of their own, as `milena copy` runs them. It is not part of the API.
//!
//! The copy `NAME` has the topics `NAME.SCHEMA.TABLE` and `NAME-offsets`, and the group `connect-NAME-target`.
//!
//! Reading order: this file; `cluster` and `schemas`; `watch`, which measures a running copy; `target`; `tracker` and `status`, which decide how current it is.

pub(crate) mod cluster;
mod schemas;
mod status;
mod target;
mod tracker;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use milena_client::ErrorCode;
pub use milena_connect_api::support::{OutdatedTable, Outlook, properties, wall_clock_ms};
pub use milena_connect_database::copy::{Address, Comparison, Databases, SourceTable, Verdict};
use tokio::time::{Instant, sleep};

use self::cluster::Cluster;
use self::schemas::Schemas;
pub use self::status::{Ending, Problem, Side, State, Status, TableStatus};
use self::target::Target;
pub(crate) use self::watch::Work;
pub use self::watch::{Finding, Watch};
use crate::migration::stages;
use crate::runtime::setup::Setup;
pub use crate::runtime::troubles::Trouble;
use crate::single;
use crate::storage::offsets::OffsetStore;
use crate::worker::Compiled;
use crate::{Error, Json, OwnedTask, Plugins, Properties, Result, Worker, json};

/// The group keeps a killed process for its session timeout.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(15);

/// The options of one copy.
#[derive(Clone)]
pub struct Plan {
    pub name: String,
    pub worker: Properties,
    pub capture: Properties,
    pub sink: Properties,
    /// How long the sink may keep records before it commits them.
    pub commit_interval: Duration,
}

/// The tables that a start copies again, besides those that the target lacks.
#[derive(Default)]
pub struct Discards {
    /// Regular expressions, each of which must match a table.
    pub patterns: Vec<String>,
    pub topics: Vec<String>,
}

/// A running copy.
pub struct Running {
    worker: Worker,
    cluster: Cluster,
    plan: Plan,
    pub admission: Admission,
    _services: Vec<OwnedTask<()>>,
}

/// What a start has found out.
#[non_exhaustive]
pub struct Admission {
    /// Whether the copy had no offset.
    pub is_new: bool,
    /// What a new copy would be refused for.
    pub warnings: Vec<String>,
}

/// The topics of the `tables` whose copies are lost, or whose names match one of `patterns`. Each pattern must match one.
fn topics_to_discard(tables: &[SourceTable], patterns: &[String]) -> Result<Vec<String>> {
    let mut chosen = Vec::from_iter(tables.iter().filter(|table| table.is_lost));
    for pattern in patterns {
        let expression = regex::Regex::new(&format!(r"(?i)^([^.]+\.)?({})$", pattern.trim())).ok();
        let count = chosen.len();
        chosen.extend(tables.iter().filter(|table| expression.as_ref().is_some_and(|it| it.is_match(&table.name))));
        if chosen.len() == count {
            return Err(Error::config(format_args!("no copied table matches {pattern:?}")));
        }
    }
    Ok(chosen.into_iter().map(|table| table.topic.clone()).collect())
}

impl Plan {
    /// `listener` is the URL for `/health` and `/metrics`.
    #[inline(never)]
    pub fn start(mut self, databases: &Databases, discards: Discards, listener: Option<String>) -> Compiled<'_, Result<Running>> {
        Box::pin(async move {
            let listeners = single::bind(listener).await?;
            let cluster = self.stopped_cluster().await?;
            let schemas = Arc::new(Schemas::default());
            let mut plugins = Plugins::builtin();
            crate::convert::register_json(&mut plugins, Some(schemas.clone()));
            let mut builder = Worker::builder(self.worker.clone()).plugins(plugins);
            builder.embedded_id = Some(format!("{}:{}", crate::rest::host_name(), std::process::id()));
            builder.is_alone = true;
            let worker = builder.distributed().await?;
            let started = async {
                for (side, options) in [("target", &self.sink), ("source", &self.capture)] {
                    let setup = Setup::new(&worker.shared, options)?;
                    if let Some(option) =
                        options.keys().find(|name| !crate::runtime::ignored::is_read(&setup, &worker.shared.plugins, name))
                    {
                        return Err(Error::config(format_args!("the {side}'s connector has no option {option}")));
                    }
                }
                let store = Setup::new(&worker.shared, &self.capture)?.offset_store(&worker.shared).await?;
                let admission = self.admit(&store, &cluster, databases, discards).await?;
                schemas.load(&store, &self.name).await?;
                // Capture changes the source, so it starts only with a valid sink.
                worker.put_connector(self.sink.clone()).await?;
                worker.put_connector(self.capture.clone()).await.map(|_| (admission, store))
            };
            let (admission, store) = match started.await {
                Ok(started) => started,
                Err(error) => {
                    worker.stop().await;
                    return Err(error);
                }
            };
            let mut services = single::serve(listeners, &worker.shared);
            services.push(OwnedTask::spawn(cluster.clone().trim()));
            services.push(OwnedTask::spawn(schemas.store_offered(store, self.name.clone())));
            Ok(Running { worker, cluster, plan: self, admission, _services: services })
        })
    }

    /// Refuses a new copy for what it cannot do. Returns the same as warnings for a copy that has an offset.
    async fn admit(&mut self, store: &OffsetStore, cluster: &Cluster, databases: &Databases, discards: Discards) -> Result<Admission> {
        let offsets = store.read(&self.capture["name"]).await?;
        let offset = offsets.get(&json!({ "server": self.name }));
        let warnings = databases.limits(&self.sink).await?;
        if offset.is_none() && !warnings.is_empty() {
            return Err(Error::config(format_args!("the copy cannot start:\n- {}", warnings.join("\n- "))));
        }
        self.request_copies(offset, cluster, databases, discards).await?;
        Ok(Admission { is_new: offset.is_none(), warnings })
    }

    /// Deletes the topics of the lost tables, with the records that the target could not take. Each table without a topic is copied again.
    async fn request_copies(&mut self, offset: Option<&Json>, cluster: &Cluster, databases: &Databases, discards: Discards) -> Result<()> {
        let mut tables = databases.survey(offset).await?;
        let mut target = Target::new(self, databases)?;
        target.survey(&mut tables).await?;
        // An Iceberg table has no ledger, so the copy's claim on it lasts as long as the copy's offset.
        let occupied = Vec::from_iter(tables.iter().filter(|table| table.has_rows && offset.is_none()).map(|table| table.name.as_str()));
        if !occupied.is_empty() {
            let remedy = "choose another target, or drop the Iceberg tables of";
            return Err(Error::config(format_args!("the copy would replace rows in the target; {remedy} {}", occupied.join(", "))));
        }
        let written = cluster.written().await?;
        let mut topics = cluster.topics().await?;
        stages::mark_abandoned(cluster, &mut tables, &topics, &written).await?;
        let lost = target.lost_topics(&written, false).await?;
        let discarded = [topics_to_discard(&tables, &discards.patterns)?, discards.topics, lost].concat();
        for topic in topics.iter().filter(|topic| discarded.contains(topic)) {
            cluster.admin.delete_topic(topic).await?;
        }
        topics.retain(|topic| !discarded.contains(topic));
        let missing = Vec::from_iter(tables.iter().filter(|table| !topics.contains(&table.topic)).map(|table| regex::escape(&table.name)));
        if !missing.is_empty() {
            let pattern = if missing.len() == tables.len() { ".*".to_owned() } else { format!("(?-i){}", missing.join("|")) };
            self.capture.insert("repair.request".to_owned(), format!("{}:{pattern}", wall_clock_ms()));
        }
        Ok(())
    }

    /// Removes what the copy keeps in the source, the brokers and the target, and passes the name of each part to `report`.
    #[inline(never)]
    pub fn remove<'a>(&'a self, databases: &'a Databases, report: fn(&str)) -> Compiled<'a, Result<usize>> {
        Box::pin(async move {
            // Without the brokers, the slot must still go. PostgreSQL refuses to drop one that is in use.
            let cluster = match self.stopped_cluster().await {
                Err(error) if error.kind() != crate::ErrorKind::Retriable => return Err(error),
                cluster => cluster,
            };
            let removed = databases.remove().await?;
            removed.iter().for_each(|part| report(part));
            let cluster = cluster.map_err(|error| error.context("the copy's topics remain"))?;
            // Only a copy has this topic. Without it, those with the prefix belong to something else.
            let has_topics = cluster.has_offsets_topic().await?;
            if has_topics {
                report(&format!("{} topics and the group {}", cluster.delete().await?, cluster.group()));
            }
            let unreached = |error: Error| error.context("the copy may still claim its tables; repeat --remove when the target allows it");
            let released = databases.release_tables().await.map_err(unreached)?;
            if released.claims > 0 {
                let exception = match released.still_indexed.join(", ") {
                    tables if tables.is_empty() => tables,
                    tables => format!(", except that on {tables}, which another session is using; drop that index yourself"),
                };
                report(&format!("the copy's entries in milena_copies, and its staging tables and search indexes{exception}"));
            }
            Ok(removed.len() + usize::from(has_topics) + usize::from(released.claims > 0))
        })
    }

    /// Fails while another process runs the copy, or if its name is the prefix of other topics.
    async fn stopped_cluster(&self) -> Result<Cluster> {
        let cluster = Cluster::new(self)?;
        let is_known = cluster.has_offsets_topic().await?;
        if let Some(topic) = cluster.topics().await?.first().filter(|_| !is_known) {
            return Err(Error::config(format_args!(
                "the topic {topic} starts with the copy's name, but belongs to no copy; choose another --name"
            )));
        }
        let deadline = Instant::now() + DEPARTURE_TIMEOUT;
        loop {
            match cluster.admin.describe_group(&cluster.group()).await {
                Ok(group) if group.members.is_empty() => return Ok(cluster),
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => return Ok(cluster),
                Err(error) => return Err(error.into()),
                Ok(_) if Instant::now() >= deadline => {
                    return Err(Error::failed(format_args!("the copy {} is running; stop it first", self.name)));
                }
                Ok(_) => sleep(DEPARTURE_TIMEOUT / 50).await,
            }
        }
    }
}

impl Running {
    pub fn watch(&self, databases: &Databases) -> Result<Watch<'_>> {
        Ok(Watch::new(self, Target::new(&self.plan, databases)?))
    }

    /// Resolves when a task has failed and is not retried any more.
    pub async fn failure(&self) -> Error {
        single::given_up(&self.worker.shared).await
    }

    /// Both connectors commit what they have.
    pub async fn stop(self) {
        self.worker.stop().await;
    }
}
