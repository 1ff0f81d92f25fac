//! The public module paths and field accesses, which are independent of the internal layers. Code inside this crate imports from the layers.

pub use crate::api::reply;
pub use crate::cluster::{forward, producer_ids};
pub use crate::maintenance::{cleaner, mover, retention};
pub use crate::network::{buffer_pool, connection, listener};
pub use crate::observability::{loggers, metrics, metrics_listener};
pub use crate::replica::{cold_reads, journal};
pub use crate::runtime::{admission, image, options, refusal, waiters};
pub use crate::server::scrape;
pub use crate::startup::{adoption, format as storage, lifecycle};

/// The broker's shared state and the context of a request.
pub mod context {
    pub use crate::api::context::{Broker, Facts, RequestInfo as Context};
    pub use crate::runtime::shutdown::{Stop, Stopping};
}

/// Partition files and log directories.
pub mod disk {
    pub use crate::log::{
        FileSlice, Located, OpenFiles, PartitionFiles, closing, compacted, open_files, partition_files, recovery, relocated,
    };
    pub use crate::replica::log_dirs::{LogDirectories, Opened, Standing, future, offline};

    /// The log directories of a broker.
    pub mod log_directory {
        pub use crate::log::names::PARTITION_METADATA;
        pub use crate::replica::log_dirs::log_directory::*;
    }
}

/// Hosted partitions.
pub mod partition {
    pub use crate::maintenance::hosting;
    pub use crate::replica::partition::*;
}

/// Metrics that clients push (KIP-714).
pub mod telemetry {
    pub use crate::api::client_telemetry::{TakeError, Telemetry};
    pub use crate::observability::pushed::Pushed;
}

/// Lets other crates reach the state of every layer from a `Broker`, as in `broker.config`, and pass a `&Broker` for a `&Replicas`.
///
/// The unit-test build omits this module, so it fails to compile if code inside this crate relies on it.
#[cfg(not(test))]
mod deref_chain {
    use std::ops::Deref;
    use std::sync::Arc;

    use milena_engine::metadata::Image;
    use milena_engine::types::{Monotonic, Now};

    use crate::api::context::Broker;
    use crate::cluster::NodeContext;
    use crate::maintenance::Maintenance;
    use crate::replica::Replicas;

    impl Deref for Broker {
        type Target = Maintenance;

        fn deref(&self) -> &Maintenance {
            &self.maintenance
        }
    }

    impl Deref for Maintenance {
        type Target = Replicas;

        fn deref(&self) -> &Replicas {
            &self.replicas
        }
    }

    impl Deref for Replicas {
        type Target = NodeContext;

        fn deref(&self) -> &NodeContext {
            &self.node
        }
    }

    // Paths such as `Broker::now` do not resolve through `Deref`.
    impl Broker {
        /// See [`NodeContext::now`].
        pub fn now(&self) -> Now {
            self.node.now()
        }

        /// See [`NodeContext::monotonic`].
        pub fn monotonic(&self) -> Monotonic {
            self.node.monotonic()
        }

        /// See [`NodeContext::image`].
        pub fn image(&self) -> Arc<Image> {
            self.node.image()
        }
    }

    // Paths such as `Replicas::now` do not resolve through `Deref`.
    impl Replicas {
        /// See [`NodeContext::now`].
        pub fn now(&self) -> Now {
            self.node.now()
        }

        /// See [`NodeContext::monotonic`].
        pub fn monotonic(&self) -> Monotonic {
            self.node.monotonic()
        }

        /// See [`NodeContext::image`].
        pub fn image(&self) -> Arc<Image> {
            self.node.image()
        }
    }
}
