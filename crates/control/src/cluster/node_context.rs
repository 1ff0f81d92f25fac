//! The process-wide state that the layers above `cluster` share.

use std::sync::Arc;

use milena_config::BrokerConfig;
use milena_config::broker::REPLICATION_COMPRESSION;
use milena_config::racks::ClientRacks;
use milena_engine::metadata::Image;
use milena_engine::types::{BrokerId, Monotonic, Now, Timestamp};
use milena_node::observability::metrics::Metrics;
use milena_node::observability::metrics::racks::Proximity;
use milena_node::observability::rebalances::Rebalances;
use milena_node::runtime::admission::Admission;
use milena_node::runtime::letter_case;
use milena_node::runtime::options::Options;
use milena_node::runtime::peer::IdlePeers;
use milena_node::runtime::shutdown::Stopping;
use milena_os::Os;

use super::Cluster;

/// A node's configuration, operating system, metrics, shutdown signal and cluster membership. It holds no partition state.
#[derive(Debug)]
#[non_exhaustive]
pub struct NodeContext {
    /// The configuration at startup.
    pub config: Arc<BrokerConfig>,
    /// The configuration including dynamic changes.
    pub options: Options,
    pub os: Os,
    /// The memory budget for requests.
    pub admission: Arc<Admission>,
    pub metrics: Arc<Metrics>,
    pub stopping: Stopping,
    /// This node's identity, the committed metadata and the connection to the controller.
    pub cluster: Cluster,
    /// See `runtime/letter_case`.
    pub ignores_letter_case: bool,
    /// For the requests between replicas (`replica/peers`).
    pub idle_peers: Arc<IdlePeers>,
    pub client_racks: ClientRacks,
    pub rebalances: Rebalances,
    compresses_replication: bool,
}

impl NodeContext {
    pub fn new(config: Arc<BrokerConfig>, os: Os, cluster: Cluster, admission: Admission) -> Self {
        Self {
            ignores_letter_case: letter_case::is_ignored(&os.disk, &config),
            // Loading the configuration has refused an invalid value.
            client_racks: ClientRacks::of(&config.settings).unwrap_or_default(),
            compresses_replication: config.settings.get(REPLICATION_COMPRESSION) == "zstd",
            options: Options::new(Arc::clone(&config)),
            config,
            os,
            admission: Arc::new(admission),
            metrics: Arc::default(),
            idle_peers: Arc::default(),
            rebalances: Rebalances::default(),
            stopping: Stopping::default(),
            cluster,
        }
    }

    pub fn proximity_of(&self, rack: Option<&str>) -> Proximity {
        Proximity::between(self.config.rack.as_deref(), rack)
    }

    pub fn proximity_of_broker(&self, broker: BrokerId) -> Proximity {
        self.proximity_of(self.image().broker(broker).and_then(|known| known.rack.as_deref()))
    }

    /// Whether this node wants its replication with `broker` to be compressed.
    pub fn compresses_replication_with(&self, broker: BrokerId) -> bool {
        self.compresses_replication && self.proximity_of_broker(broker) != Proximity::SameRack
    }

    pub fn id(&self) -> BrokerId {
        self.cluster.node
    }

    /// Reads both clocks. Call it once per event.
    pub fn now(&self) -> Now {
        let (wall, monotonic) = self.os.clock.now();
        Now { wall: Timestamp(wall), monotonic: Monotonic(monotonic) }
    }

    /// Reads the monotonic clock.
    pub fn monotonic(&self) -> Monotonic {
        Monotonic(self.os.clock.monotonic())
    }

    /// The committed metadata. Take one image per request, so that the response is consistent.
    pub fn image(&self) -> Arc<Image> {
        self.cluster.image()
    }
}
