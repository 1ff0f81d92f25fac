//! The topics of `server --topics` and `KAFKA_CREATE_TOPICS`. Startup only creates missing ones; `milena apply` changes the others.

use std::path::Path;
use std::time::Duration;

use milena_broker::server::{InitialTopic, Server};
use milena_client::ClientConfig;
use milena_client::admin::Admin;
use milena_config::BrokerConfig;
use milena_engine::metadata::{ConfigKind, ConfigResource, ConfigSetting, CreateTopic, Image};
use milena_engine::types::TopicId;
use milena_os::clock::Clock;
use milena_protocol::ErrorCode;
use milena_tools::DeclaredTopic;

use crate::embedded;

pub(crate) const VARIABLE: &str = "KAFKA_CREATE_TOPICS";
pub(crate) const SEPARATOR_VARIABLE: &str = "KAFKA_CREATE_TOPICS_SEPARATOR";
/// How long a node of a cluster waits for enough brokers to place the replicas.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Default)]
pub(crate) struct StartupTopics(Vec<DeclaredTopic>);

impl StartupTopics {
    /// The variable never stops a node, because earlier releases started with any value. Its faults are added to `warnings`.
    pub(crate) fn load(file: Option<&Path>, config: &BrokerConfig, warnings: &mut Vec<String>) -> anyhow::Result<Self> {
        if !embedded::is_broker(config) {
            anyhow::ensure!(file.is_none(), "--topics needs a broker, and this node is only a controller");
            warnings.extend(std::env::var_os(VARIABLE).map(|_| format!("ignoring {VARIABLE}: this node is only a controller")));
            return Ok(Self::default());
        }
        let mut topics = file.map(DeclaredTopic::read_file).transpose()?.unwrap_or_default();
        let list = std::env::var_os(VARIABLE).unwrap_or_default().to_string_lossy().into_owned();
        let separators = match std::env::var(SEPARATOR_VARIABLE).unwrap_or_default() {
            unset if unset.is_empty() => ",".to_owned(),
            // Compose files write a line end as the shell does.
            given => given.replace("$'\\n'", ""),
        };
        // In Compose's list syntax, quotes become a part of the value.
        let entries = list.trim().trim_matches(['"', '\'']).split(|next| next == '\n' || separators.contains(next));
        for entry in entries.map(str::trim).filter(|entry| !entry.is_empty()) {
            match DeclaredTopic::from_entry(VARIABLE, entry) {
                Ok(topic) if topics.iter().any(|earlier| earlier.name == topic.name) => warnings.push(topic.remark("it is declared twice")),
                Ok(topic) => topics.push(topic),
                Err(error) => warnings.push(format!("ignoring {error}")),
            }
        }
        Ok(Self(topics))
    }

    /// For the broker, which creates them itself if it is a single node.
    pub(crate) fn initial(&self) -> Vec<InitialTopic> {
        let setting = |(name, value): (&String, &String)| ConfigSetting { name: name.clone(), value: Some(value.clone()) };
        let initial = |declared: &DeclaredTopic| InitialTopic {
            topic: CreateTopic {
                name: declared.name.clone(),
                topic_id: TopicId::NONE,
                num_partitions: declared.partitions.unwrap_or(-1),
                replication_factor: declared.replication_factor.unwrap_or(-1),
                assignments: Vec::new(),
                configs: declared.options.iter().map(setting).collect(),
            },
            origin: declared.origin.clone(),
            is_required: declared.origin != VARIABLE,
        };
        self.0.iter().map(initial).collect()
    }

    pub(crate) fn missing(&self, image: &Image) -> Vec<DeclaredTopic> {
        self.0.iter().filter(|topic| image.topic(&topic.name).is_none()).cloned().collect()
    }

    /// Logs the existing topics that differ. A node of a cluster then creates the missing ones in the background.
    pub(crate) fn complete(&self, config: &BrokerConfig, server: &Server) {
        let image = server.broker().node.image();
        for topic in self.0.iter().filter(|topic| differs(topic, &image)) {
            let reason = topic.remark("it exists with other partitions or options, which only `milena apply` changes");
            tracing::warn!(reason, "declared_topic_not_applied");
        }
        let missing = self.missing(&image);
        if missing.is_empty() || server.is_single_node() {
            return;
        }
        let admin = connect(config, server);
        tokio::spawn(async move {
            if let Err(error) = async { Box::pin(create_patiently(&admin?, &missing)).await }.await {
                tracing::warn!(reason = format!("{error:#}"), "declared_topic_not_applied");
            }
        });
    }
}

fn differs(declared: &DeclaredTopic, image: &Image) -> bool {
    let Some(topic) = image.topic(&declared.name) else { return false };
    let stored = image.configs(&ConfigResource { kind: ConfigKind::Topic, name: declared.name.clone() });
    let value_of = |name: &str| Some(milena_config::topic::row(name)?.parse(stored?.get(name)?).ok()?.to_string());
    declared.partitions.is_some_and(|count| usize::try_from(count) != Ok(topic.partitions.size()))
        || declared.options.iter().any(|(name, value)| value_of(name).as_ref() != Some(value))
}

/// A client of the node's own listener, without a login.
pub(crate) fn connect(config: &BrokerConfig, server: &Server) -> anyhow::Result<Admin> {
    let mut client = ClientConfig::new(embedded::bootstrap_for(config, server.addresses()).unwrap_or_default()).client_id("milena-server");
    for (name, value) in embedded::properties_for(config)?.iter() {
        anyhow::ensure!(name != "sasl.mechanism", "in a cluster with SASL, create the declared topics with `milena apply`");
        client = client.set(name, value)?;
    }
    Ok(Admin::new(client)?)
}

/// Another node may create the same topics meanwhile.
pub(crate) async fn create(admin: &Admin, topics: &[DeclaredTopic]) -> anyhow::Result<()> {
    let mut results = admin.try_create_topics(&Vec::from_iter(topics.iter().map(DeclaredTopic::to_new_topic))).await?.into_map();
    let problem = |topic: &DeclaredTopic| {
        let error = results.remove(&topic.name)?.err().filter(|error| error.code() != Some(ErrorCode::TopicAlreadyExists))?;
        Some(topic.remark(error))
    };
    let problems: Vec<String> = topics.iter().filter_map(problem).collect();
    anyhow::ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(())
}

async fn create_patiently(admin: &Admin, topics: &[DeclaredTopic]) -> anyhow::Result<()> {
    let deadline = Clock::Real.monotonic() + CLUSTER_TIMEOUT;
    loop {
        let result = create(admin, topics).await;
        if result.is_ok() || Clock::Real.monotonic() > deadline {
            return result;
        }
        Clock::Real.sleep(RETRY_INTERVAL).await;
    }
}
