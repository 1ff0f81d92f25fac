//! A link driver's requests to the brokers of this cluster. They travel as JSON in a tagged field of OffsetForLeaderEpoch.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_control::cluster::NodeContext;
use milena_coordinator::partition_of;
use milena_engine::metadata::Image;
use milena_engine::metadata::links::Link;
use milena_engine::types::BrokerId;
use milena_node::runtime::peer::Peer;
use milena_protocol::RawTaggedField;
use milena_protocol::extensions;
use milena_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use milena_support::{ByInsert, CollectByInsert};
use serde::{Deserialize, Serialize};

use super::Environment;
use super::observations::{CopyReport, Problem};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a request on this broker, which may have no credentials for its own listener.
pub type LocalNode = Arc<dyn Fn(NodeRequest) -> Pin<Box<dyn Future<Output = NodeResponse> + Send>> + Send + Sync>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeRequest {
    pub link: String,
    /// The broker refuses the request in any other generation of the link.
    pub generation: u64,
    /// The broker first applies the metadata up to this offset.
    pub metadata_offset: i64,
    pub action: Action,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Action {
    Report {
        with_producers: bool,
        /// How long ago the driver began to read the options that all copies now have, if it has just done so.
        #[serde(default)]
        options_age_ms: Option<u32>,
    },
    /// Aborts the open transactions of the copies that the broker leads, and reports when the markers are committed.
    AbortTransactions,
    /// Creates a coordinator's topic.
    CreateTopic(String),
    CopyGroups(Vec<GroupCopy>),
    /// Deletes these offsets of groups that no client has joined here, unless they have changed.
    ForgetGroups(Vec<GroupCopy>),
    /// Reports which groups have a lower offset here, and changes nothing.
    CompareGroups(Vec<GroupCopy>),
    ImportTransactionalIds(Vec<TransactionalIdCopy>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCopy {
    pub group: String,
    pub is_share: bool,
    pub offsets: Vec<OffsetCopy>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCopy {
    /// This cluster's.
    pub topic_id: [u8; 16],
    pub partition: i32,
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
    /// The offset that this driver has copied last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<i64>,
    /// The offset before it was lowered. Only the driver needs it.
    #[serde(skip)]
    pub(crate) in_source: i64,
    /// The group has committed the partition in the source since it was last copied without a conflict.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub goes_on_in_source: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalIdCopy {
    pub id: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timeout_ms: u64,
    /// Whether the last transaction was committed. `None` if there was none.
    pub was_committed: Option<bool>,
    /// The source bumps the epoch at the end of each transaction (KIP-890).
    pub bumps_epochs: bool,
}

/// What became of one group or transactional ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Imported {
    Copied,
    /// Clients have joined the group here, so the offsets that they have committed are theirs. It is behind if one of those is lower
    /// than in the source, or differs from one that the source has received since.
    Moved {
        is_behind: bool,
        /// It keeps an offset that is higher than the source's.
        is_ahead: bool,
    },
    Failed(Problem),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReply {
    pub copies: Vec<CopyReport>,
    /// In the order of the request.
    pub imported: Vec<Imported>,
    /// Only for a report. It changes when a client deletes a group or its offsets on the broker.
    pub group_deletions: u64,
}

/// An error is temporary.
pub type NodeResponse = Result<NodeReply, String>;

/// The link request in the tagged fields of an OffsetForLeaderEpoch request.
pub fn request_in(fields: &[RawTaggedField]) -> Option<&[u8]> {
    extensions::LINK_NODE_REQUEST.find(fields).map(AsRef::as_ref)
}

/// Connections to the other brokers.
pub(crate) struct Nodes {
    node: Arc<NodeContext>,
    local: LocalNode,
    peers: BTreeMap<BrokerId, Peer>,
}

impl Nodes {
    pub(crate) fn new(environment: &Environment) -> Self {
        Self { node: Arc::clone(&environment.replicas.node), local: Arc::clone(&environment.local), peers: BTreeMap::new() }
    }

    /// Sends `action` to every broker that is not fenced.
    pub(crate) async fn call_all(&mut self, link: &Link, action: &Action) -> BTreeMap<BrokerId, NodeResponse> {
        let actions =
            self.node.image().brokers().filter(|broker| !broker.fenced).map(|broker| (broker.id, action.clone())).collect_by_insert();
        self.call(link, actions).await
    }

    /// Creates `topic` if it is missing.
    pub(crate) async fn ensure_topic(&mut self, link: &Link, topic: &str) -> Result<(), String> {
        if self.node.image().topic(topic).is_some() {
            return Ok(());
        }
        let responses = self.call(link, BTreeMap::by_insert([(self.node.id(), Action::CreateTopic(topic.to_owned()))])).await;
        responses.into_values().try_for_each(|response| response.map(drop))
    }

    /// Sends each item to the leader of its key's partition of `topic`, and returns the results by key.
    pub(crate) async fn import<T>(
        &mut self,
        link: &Link,
        (topic, items): (&str, BTreeMap<String, T>),
        action: fn(Vec<T>) -> Action,
    ) -> BTreeMap<String, Imported> {
        let failed = |message: &str| Imported::Failed(Problem::temporary(message));
        let created = if items.is_empty() { Ok(()) } else { self.ensure_topic(link, topic).await };
        let unsent = failed(created.as_ref().err().map_or("its coordinator here is not available", String::as_str));
        let mut results: BTreeMap<String, Imported> = items.keys().map(|key| (key.clone(), unsent.clone())).collect_by_insert();
        let (image, mut keys, mut batches) = (self.node.image(), BTreeMap::<_, Vec<String>>::new(), BTreeMap::<_, Vec<T>>::new());
        for (key, item) in items {
            if let Some(leader) = coordinator_of(&image, topic, &key) {
                keys.entry(leader).or_default().push(key);
                batches.entry(leader).or_default().push(item);
            }
        }
        let responses = self.call(link, batches.into_iter().map(|(leader, batch)| (leader, action(batch))).collect_by_insert()).await;
        for (keys, response) in keys.into_values().zip(responses.into_values()) {
            match response {
                Ok(reply) => results.extend(keys.into_iter().zip(reply.imported)),
                Err(error) => results.extend(keys.into_iter().map(|key| (key, failed(&error)))),
            }
        }
        results
    }

    async fn call(&mut self, link: &Link, actions: BTreeMap<BrokerId, Action>) -> BTreeMap<BrokerId, NodeResponse> {
        let (node, local, image) = (&*self.node, &self.local, self.node.image());
        let calls = actions.into_iter().map(|(id, action)| {
            let request =
                NodeRequest { link: link.name.clone(), generation: link.generation, metadata_offset: image.offset().get(), action };
            let address = node.cluster.peer_address(&image, id).filter(|_| id != node.id());
            let kept = self.peers.remove(&id).filter(|peer| Some(peer.address()) == address.as_ref());
            let mut peer = kept.or_else(|| Some(node.cluster.peer(id, address?, "link-driver")));
            async move {
                let response = match &mut peer {
                    Some(peer) => call_remote(peer, &request).await,
                    None if id == node.id() => {
                        node.os.clock.timeout(TIMEOUT, local(request)).await.unwrap_or_else(|| Err(format!("no result within {TIMEOUT:?}")))
                    }
                    None => Err("it has no address on the inter-broker listener".to_owned()),
                };
                (id, peer, response.map_err(|error| format!("broker {id} of this cluster: {error}")))
            }
        });
        let calls: Vec<_> = calls.collect();
        let mut responses = BTreeMap::new();
        for (id, peer, response) in join_all(calls).await {
            self.peers.extend(peer.map(|peer| (id, peer)));
            responses.insert(id, response);
        }
        responses
    }
}

fn coordinator_of(image: &Image, topic: &str, key: &str) -> Option<BrokerId> {
    let topic = image.topic(topic)?;
    topic.partitions.get(&partition_of(topic, key))?.leader
}

async fn call_remote(peer: &mut Peer, request: &NodeRequest) -> NodeResponse {
    let data = serde_json::to_vec(request).expect("the request has no maps");
    let request =
        OffsetForLeaderEpochRequest { unknown_tagged_fields: vec![extensions::LINK_NODE_REQUEST.with(data)], ..Default::default() };
    let response = peer.call(&request, 4, TIMEOUT).await.map_err(|error| error.to_string())?;
    let body = extensions::PEER_RESPONSE.find(&response.unknown_tagged_fields).ok_or("it does not grant this broker ClusterAction")?;
    serde_json::from_slice(body).map_err(|error| error.to_string())?
}
