//! The topics that a single node creates before it accepts a connection, so that no client can auto-create them first.

use milena_control::cluster::Cluster;
use milena_control::cluster::forward::Patience;
use milena_engine::metadata::CreateTopic;

use super::{Server, StartError};

/// A topic to create at startup, unless it exists.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct InitialTopic {
    pub topic: CreateTopic,
    /// Where it was declared, for messages.
    pub origin: String,
    /// Whether startup fails if the topic cannot be created. Otherwise the node logs a warning.
    pub is_required: bool,
}

impl Server {
    /// Whether the node is a whole cluster, and so has created its initial topics.
    #[doc(hidden)]
    pub fn is_single_node(&self) -> bool {
        is_single_node(&self.broker.node.cluster)
    }
}

fn is_single_node(cluster: &Cluster) -> bool {
    cluster.controller.is_unshared() && cluster.is_lone()
}

/// Creates nothing if a required topic is invalid.
pub(super) async fn create(cluster: &Cluster, mut topics: Vec<InitialTopic>) -> Result<(), StartError> {
    topics.retain(|initial| cluster.image().topic(&initial.topic.name).is_none());
    if topics.is_empty() || !is_single_node(cluster) {
        return Ok(());
    }
    for validate_only in [true, false] {
        let requested = topics.iter().map(|initial| initial.topic.clone()).collect();
        let results = cluster.forward.create_topics(requested, validate_only, Patience::Endless).await;
        for result in results.map_err(|error| StartError::Failed(format!("cannot create the declared topics: {error}")))? {
            let Err(error) = result.result else { continue };
            let initial = topics.iter().find(|initial| initial.topic.name == result.name).expect("each result is for a requested topic");
            let reason = format!("{}: topic {}: {error}", initial.origin, result.name);
            if initial.is_required {
                return Err(StartError::Failed(reason));
            } else if !validate_only {
                tracing::warn!(reason, "declared_topic_not_applied");
            }
        }
    }
    Ok(())
}
