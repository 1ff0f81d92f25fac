//! This node's part in the cluster: who it is, what it knows of the others, and its way to the controller.
//!
//! A lone node starts its controller ([`Cluster::start`]), opens its partitions and registers ([`Cluster::register`]). A broker in a
//! larger cluster registers first and keeps its registration alive (`membership`).
//!
//! Reading order: `link` finds the active controller, `forward` and `remote` send it requests, `membership`, `liveness`, `peers`,
//! `extensions`.

mod alter_partition;
mod credentials;
mod errors;
pub(crate) mod extensions;
pub mod forward;
pub mod link;
mod liveness;
mod membership;
mod node_context;
pub mod observations;
mod peers;
pub mod positions;
pub mod producer_ids;
mod remote;
pub mod user_connections;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use milena_config::{BrokerConfig, broker, listener};
use milena_engine::metadata::{
    AlterConfigsError, ConfigChange, ConfigSetting, CreateTopic, DirectoryId, Endpoint, Image, RegisterBroker, RegisterBrokerError,
    SecurityProtocol, advertised_features,
};
use milena_engine::types::{BrokerId, TopicId};
use milena_node::runtime::Compiled;
use milena_node::runtime::image::Published;
use milena_node::runtime::security::Security;
use milena_os::Os;

pub use crate::cluster::alter_partition::ControllerRequest;
use crate::cluster::credentials::Credentials;
use crate::cluster::forward::Forward;
use crate::cluster::link::Link;
use crate::cluster::membership::Standing;
pub use crate::cluster::node_context::NodeContext;
use crate::cluster::producer_ids::ProducerIds;
use crate::cluster::user_connections::UserConnections;
use crate::controller::{Controller, ControllerError, Node, Running, StartError, stopped};
use crate::startup::barrier;
use crate::startup::lifecycle::Home;

/// What `segment.bytes` of a topic takes at least; the options for the cluster's own topics take less, as Kafka's do.
const SEGMENT_BYTES_MIN: i32 = 1 << 20;

/// What a broker is and knows in its cluster.
#[derive(Debug)]
pub struct Cluster {
    pub id: String,
    pub node: BrokerId,
    pub published: Arc<Published>,
    pub forward: Forward,
    pub controller: Controller,
    pub link: Arc<Link>,
    pub security: Security,
    pub credentials: Credentials,
    pub user_connections: UserConnections,
    os: Os,
    config: Arc<BrokerConfig>,
    incarnation: [u8; 16],
    clean_stop_of: Option<i64>,
    standing: Arc<Standing>,
    producer_ids: OnceLock<ProducerIds>,
}

/// Why a broker cannot join its cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegisterError {
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error(transparent)]
    Refused(#[from] RegisterBrokerError),
}

impl Cluster {
    /// Starts this node's part of the quorum. Only for a sole voter is everything committed in `published` when it returns.
    pub async fn start(os: &Os, config: &Arc<BrokerConfig>, home: &Home) -> Result<(Self, Running), StartError> {
        let security = Security::load(os, config).await.map_err(|error| StartError::Quorum(stopped(error)))?;
        Self::start_secured(os, config, home, security).await
    }

    #[inline(never)]
    pub fn start_secured<'a>(
        os: &'a Os,
        config: &'a Arc<BrokerConfig>,
        home: &'a Home,
        security: Security,
    ) -> Compiled<'a, Result<(Self, Running), StartError>> {
        Box::pin(Self::join_quorum(os, config, home, security))
    }

    async fn join_quorum(os: &Os, config: &Arc<BrokerConfig>, home: &Home, security: Security) -> Result<(Self, Running), StartError> {
        let published = Arc::new(Published::default());
        let options = crate::controller::options_of(config);
        let (cluster_id, directory) = (home.cluster_id.clone(), home.metadata_directory.clone());
        barrier::follow(os, &directory, &published);
        let credentials = Credentials::load(os, config, &security, &directory, &published)?;
        let user_connections = UserConnections::following(&published);
        security.follow(home.node, &published);
        let directory_id = home.metadata_directory_id().0;
        let node = Node { config: Arc::clone(config), cluster_id, directory, directory_id, dialer: security.to_controllers() };
        let (controller, running) = Controller::start_node(os, node, options, &published).await?;
        let link = Arc::new(Link::new(os.clone(), controller.clone(), home.node));
        let standing = Arc::new(Standing::default());
        let cluster = Self {
            id: home.cluster_id.clone(),
            node: home.node,
            published,
            forward: Forward::new(os.clone(), controller.clone()).of_member(Arc::clone(&link), Arc::clone(&standing)),
            controller,
            link,
            security,
            credentials,
            user_connections,
            os: os.clone(),
            config: Arc::clone(config),
            incarnation: os.entropy.uuid(),
            clean_stop_of: home.clean_stop_of,
            standing,
            producer_ids: OnceLock::new(),
        };
        Ok((cluster, running))
    }

    /// Tells the cluster where this broker is reached. `ports`: of each listener that clients use, by name, as it was bound. `directories`: the
    /// log directories that it has; replicas in others do not lead. Returns the broker's epoch.
    ///
    /// For a broker whose own controller is active: it is unfenced at once.
    pub async fn register(&self, ports: &[(String, u16)], directories: Vec<DirectoryId>) -> Result<i64, RegisterError> {
        let registered = self.forward.register_broker(self.registration(ports, directories)).await??;
        Ok(self.on_registered(registered.epoch))
    }

    /// Whether the published image includes everything that was committed when this process started.
    pub fn has_caught_up(&self) -> bool {
        let has_registration = |epoch| self.image().broker(self.node).is_some_and(|own| own.epoch >= epoch);
        self.broker_epoch().is_some_and(has_registration) || self.controller.has_published_committed()
    }

    /// Whether this node is the only voter and no other broker is registered.
    pub fn is_lone(&self) -> bool {
        self.controller.is_sole_member() && self.image().brokers().all(|broker| broker.id == self.node)
    }

    /// Checks a change of this broker's dynamic options against its own file, which a remote controller does not know.
    pub fn check_own_options(&self, change: &ConfigChange) -> Result<(), AlterConfigsError> {
        self.image().check_broker_options(&self.config.settings, self.node, change)
    }

    fn registration(&self, ports: &[(String, u16)], directories: Vec<DirectoryId>) -> RegisterBroker {
        RegisterBroker {
            id: self.node,
            incarnation: self.incarnation,
            endpoints: endpoints(&self.config.listeners, ports),
            features: advertised_features(),
            rack: self.config.rack.clone(),
            directories,
            clean_stop_of: self.clean_stop_of,
            // It shares the controller's process, and has everything that is committed.
            caught_up: true,
        }
    }

    /// A repeated registration of the same process has the same epoch.
    fn on_registered(&self, epoch: i64) -> i64 {
        self.producer_ids.get_or_init(|| ProducerIds::new(self.forward.clone(), self.node, epoch));
        *self.standing.epoch.get_or_init(|| epoch)
    }

    /// Lets this node's controller end; [`Running`] tells when it has.
    pub async fn end_controller(&self) {
        self.controller.end().await;
    }

    /// The broker's epoch; `None` before it has registered.
    pub fn broker_epoch(&self) -> Option<i64> {
        self.standing.epoch.get().copied()
    }

    /// `None` before the broker has registered.
    pub fn producer_ids(&self) -> Option<&ProducerIds> {
        self.producer_ids.get()
    }

    pub fn image(&self) -> Arc<Image> {
        self.published.image()
    }

    /// The topic as it is made when it is first needed: an internal one by its own options, any other by the defaults (rules 95, 96).
    pub fn topic_on_first_use(&self, name: &str) -> CreateTopic {
        let (offsets, transactions) = (&self.config.groups.offsets, &self.config.transactions);
        // The options alone do not always show that their one bootstrap server is this node.
        let is_single_node = |factor| !self.config.settings.is_given(factor) && self.controller.is_unshared() && self.is_lone();
        let (num_partitions, replication_factor, configs) = match name {
            "__consumer_offsets" => (
                offsets.num_partitions,
                if is_single_node(broker::OFFSETS_TOPIC_REPLICATION_FACTOR) { 1 } else { offsets.replication_factor },
                vec![
                    ("cleanup.policy", "compact".to_owned()),
                    ("compression.type", "producer".to_owned()),
                    ("segment.bytes", offsets.segment_bytes.max(SEGMENT_BYTES_MIN).to_string()),
                ],
            ),
            "__transaction_state" => (
                transactions.state_log_num_partitions,
                if is_single_node(broker::TRANSACTION_STATE_LOG_REPLICATION_FACTOR) {
                    1
                } else {
                    transactions.state_log_replication_factor
                },
                vec![
                    ("cleanup.policy", "compact".to_owned()),
                    ("compression.type", "uncompressed".to_owned()),
                    ("min.insync.replicas", transactions.state_log_min_isr.to_string()),
                    ("segment.bytes", transactions.state_log_segment_bytes.max(SEGMENT_BYTES_MIN).to_string()),
                    ("unclean.leader.election.enable", "false".to_owned()),
                ],
            ),
            "__share_group_state" => {
                let (settings, factor) = (&self.config.settings, broker::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR);
                let segment_bytes = settings.get(broker::SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES).max(SEGMENT_BYTES_MIN);
                (
                    settings.get(broker::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS),
                    if is_single_node(factor) { 1 } else { settings.get(factor) },
                    vec![
                        // The coordinator prunes it.
                        ("cleanup.policy", "delete".to_owned()),
                        ("compression.type", "producer".to_owned()),
                        ("min.insync.replicas", settings.get(broker::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR).to_string()),
                        ("retention.bytes", "-1".to_owned()),
                        ("retention.ms", "-1".to_owned()),
                        ("segment.bytes", segment_bytes.to_string()),
                        ("unclean.leader.election.enable", "false".to_owned()),
                    ],
                )
            }
            // This broker's defaults if its file sets them, else the controller's.
            _ => {
                let (settings, topics) = (&self.config.settings, &self.config.topics);
                let count = if settings.is_given(broker::NUM_PARTITIONS) { topics.num_partitions } else { -1 };
                let factor = if settings.is_given(broker::DEFAULT_REPLICATION_FACTOR) { topics.default_replication_factor } else { -1 };
                (count, factor, vec![])
            }
        };
        CreateTopic {
            name: name.to_owned(),
            topic_id: TopicId::NONE,
            num_partitions,
            replication_factor,
            assignments: vec![],
            configs: configs.into_iter().map(|(name, value)| ConfigSetting { name: name.to_owned(), value: Some(value) }).collect(),
        }
    }
}

/// Where a client that came in by `listener` at our address `local` reaches a broker; `None`: not by that listener.
///
/// A broker that was not told what to advertise is reached where this client reached us (rule 97).
pub fn endpoint_for(endpoints: &[Endpoint], listener: &str, local: IpAddr) -> Option<(String, u16)> {
    let endpoint = endpoints.iter().find(|endpoint| endpoint.listener == listener)?;
    let host = if endpoint.host.is_empty() { local.to_canonical().to_string() } else { endpoint.host.clone() };
    Some((host, endpoint.port))
}

/// What this broker advertises: for each listener for clients what is configured, else its port and no host.
fn endpoints(listeners: &[listener::Listener], ports: &[(String, u16)]) -> Vec<Endpoint> {
    let of_clients = listeners.iter().filter(|listener| !listener.controller);
    of_clients
        .map(|listener| {
            let bound = ports.iter().find(|(name, _)| *name == listener.name).map_or(listener.port, |(_, port)| *port);
            let (host, port) = match &listener.advertised {
                None => (String::new(), bound),
                Some(advertised) => (advertised.host.clone(), if advertised.port == 0 { bound } else { advertised.port }),
            };
            let security_protocol = match listener.protocol {
                listener::SecurityProtocol::Plaintext => SecurityProtocol::Plaintext,
                listener::SecurityProtocol::Ssl => SecurityProtocol::Ssl,
                listener::SecurityProtocol::SaslPlaintext => SecurityProtocol::SaslPlaintext,
                listener::SecurityProtocol::SaslSsl => SecurityProtocol::SaslSsl,
            };
            Endpoint { listener: listener.name.clone(), host, port, security_protocol }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::cluster::forward::Patience;

    async fn started(os: &Os) -> (Cluster, Home, Running) {
        started_with(os, BrokerConfig::default()).await
    }

    async fn started_with(os: &Os, config: BrokerConfig) -> (Cluster, Home, Running) {
        let config = Arc::new(config);
        let home = Home::open(os, &config).expect("empty or its own");
        let (cluster, running) = Cluster::start(os, &config, &home).await.expect("starts");
        (cluster, home, running)
    }

    #[tokio::test]
    async fn a_life_and_the_next() {
        let os = Os::in_memory();
        let (cluster, home, running) = started(&os).await;
        assert_eq!(cluster.broker_epoch(), None);
        let directories = vec![home.log_directories[0].id];
        let first = cluster.register(&[("PLAINTEXT".to_owned(), 4711)], directories.clone()).await.expect("registers");
        assert_eq!(cluster.register(&[], directories.clone()).await, Ok(first), "once is enough");
        let image = cluster.image();
        let broker = image.broker(BrokerId(1)).expect("registered");
        assert_eq!((broker.fenced, broker.endpoints[0].port), (false, 4711));
        assert_eq!(image.feature_level("metadata.version"), 30);

        let topic = cluster.topic_on_first_use("__consumer_offsets");
        let made = cluster.forward.create_topics(vec![topic], false, Patience::Endless).await.expect("answered");
        assert_eq!(made[0].result.as_ref().map(|made| (made.num_partitions, made.replication_factor)), Ok((50, 1)));
        let ids = cluster.producer_ids().expect("registered");
        let first_ids = [ids.next().await.expect("an id").get(), ids.next().await.expect("an id").get()];
        assert_eq!(first_ids[1], first_ids[0] + 1);

        home.write_clean_stop(&os, first).expect("memory");
        drop((cluster, home));
        running.await.expect("no panic").expect("in order");
        let (cluster, home, _running) = started(&os).await;
        assert_eq!(home.clean_stop_of, Some(first));
        assert!(cluster.register(&[], directories).await.expect("registers") > first);
        let image = cluster.image();
        let offsets = image.topic("__consumer_offsets").expect("kept");
        assert!(offsets.partitions.values().all(|partition| partition.leader_epoch.get() == 0), "a clean stop leaves no doubt");
        let next = cluster.producer_ids().expect("registered").next().await.expect("an id");
        assert_eq!(next.get(), first_ids[0] + 1000, "what was left of a block is never used again");
        assert!(os.disk.exists(Path::new("milena-data/__cluster_metadata-0/quorum-state")).expect("memory"));
    }

    #[tokio::test]
    async fn the_clusters_own_topics_are_made_however_small_their_segments_were_to_be() {
        let mut config = BrokerConfig::default();
        (config.groups.offsets.segment_bytes, config.transactions.state_log_segment_bytes) = (1, 1);
        config.transactions.state_log_min_isr = 1;
        let os = Os::in_memory();
        let (cluster, home, _running) = started_with(&os, config).await;
        cluster.register(&[], vec![home.log_directories[0].id]).await.expect("registers");
        for name in ["__consumer_offsets", "__transaction_state"] {
            let topic = cluster.topic_on_first_use(name);
            let made = cluster.forward.create_topics(vec![topic], false, Patience::Endless).await.expect("answered");
            assert!(made[0].result.is_ok(), "{name}: {:?}", made[0].result);
        }
    }

    #[test]
    fn a_client_is_told_what_is_configured_or_how_it_came() {
        let endpoint = |listener: &str, host: &str| Endpoint {
            listener: listener.to_owned(),
            host: host.to_owned(),
            port: 9092,
            security_protocol: SecurityProtocol::Plaintext,
        };
        let endpoints = [endpoint("INSIDE", ""), endpoint("OUTSIDE", "broker.example")];
        let mapped: IpAddr = "::ffff:10.0.0.7".parse().expect("an address");
        let cases =
            [("INSIDE", Some(("10.0.0.7".to_owned(), 9092))), ("OUTSIDE", Some(("broker.example".to_owned(), 9092))), ("NONE", None)];
        for (listener, expected) in cases {
            assert_eq!(endpoint_for(&endpoints, listener, mapped), expected, "{listener}");
        }
    }
}
