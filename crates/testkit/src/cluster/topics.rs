//! Creates topics and waits for metadata, using only the wire protocol.
//!
//! A wait ends when every *available* broker reports the expected state: one that is running and neither paused nor partitioned.

use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_protocol::messages::metadata_response::{MetadataResponse, MetadataResponsePartition};

use super::{Status, TestCluster};
use crate::{Client, requests};

impl TestCluster {
    /// Creates a topic and waits until each partition has a leader. Panics if the request is refused.
    pub async fn create_topic(&self, name: &str, partitions: i32, replication_factor: i16, configs: &[(&str, &str)]) {
        let mut request = requests::create_topic(name, partitions, configs);
        request.topics[0].replication_factor = replication_factor;
        let broker = *self.available_brokers().first().expect("no broker is available");
        let response = self.client(broker).await.call(&request, 7).await.expect("no response to CreateTopics");
        assert_eq!(response.topics[0].error_code, 0, "cannot create topic {name}: {:?}", response.topics[0].error_message);
        for partition in 0..partitions {
            self.wait_for_leader(name, partition).await;
        }
    }

    /// Waits until the partition's leader is an available broker, and returns its ID.
    pub async fn wait_for_leader(&self, topic: &str, partition: i32) -> i32 {
        let is_led = |state: &MetadataResponsePartition| self.available_brokers().contains(&state.leader_id);
        self.wait_for_partition(topic, partition, "a leader", is_led).await.leader_id
    }

    /// Waits until the partition's ISR is `isr`, in any order.
    pub async fn wait_for_isr(&self, topic: &str, partition: i32, isr: &[i32]) {
        self.wait_for_partition(topic, partition, &format!("ISR {isr:?}"), |state| same_members(&state.isr_nodes, isr)).await;
    }

    /// Waits until the brokers agree on a state of the partition that `accept` accepts, and returns it.
    pub async fn wait_for_partition(
        &self,
        topic: &str,
        partition: i32,
        what: &str,
        accept: impl Fn(&MetadataResponsePartition) -> bool,
    ) -> MetadataResponsePartition {
        let probe = async || {
            let mut states = Vec::new();
            for broker in self.available_brokers() {
                let partitions = self.metadata(broker, &[topic]).await?.topics.pop()?.partitions;
                states.push(partitions.into_iter().find(|state| state.partition_index == partition)?);
            }
            states.dedup();
            states.pop().filter(|state| states.is_empty() && accept(state))
        };
        self.wait_for(&format!("{what} of {topic}-{partition}"), probe).await
    }

    /// Waits until the registered, unfenced brokers are `ids`.
    pub async fn wait_for_brokers(&self, ids: &[i32]) {
        let probe = async || {
            for broker in self.available_brokers() {
                let listed: Vec<i32> = self.metadata(broker, &[]).await?.brokers.iter().map(|broker| broker.node_id).collect();
                same_members(&listed, ids).then_some(())?;
            }
            Some(())
        };
        self.wait_for(&format!("brokers {ids:?}"), probe).await;
    }

    /// Asks one broker for the metadata of `topics`. Returns `None` if it does not respond.
    pub async fn metadata(&self, broker: i32, topics: &[&str]) -> Option<MetadataResponse> {
        let topics = topics.iter().map(|name| MetadataRequestTopic { name: Some((*name).to_owned()), ..MetadataRequestTopic::default() });
        let request = MetadataRequest { topics: Some(topics.collect()), allow_auto_topic_creation: false, ..MetadataRequest::default() };
        Client::connect(&self.os.net, self.address(broker)).await.ok()?.call(&request, 12).await.ok()
    }

    fn available_brokers(&self) -> Vec<i32> {
        let is_paused = |id: i32| self.process(id).is_some_and(|process| process.is_paused());
        let is_available = |id: &i32| self.status(*id) == Status::Running && !is_paused(*id) && !self.isolated.contains(id);
        self.broker_ids().into_iter().filter(is_available).collect()
    }
}

fn same_members(one: &[i32], other: &[i32]) -> bool {
    one.len() == other.len() && other.iter().all(|id| one.contains(id))
}
