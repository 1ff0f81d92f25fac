//! The tagged fields that Milena adds to Kafka's messages. Kafka ignores them, because their tags are far above those that it assigns.
//!
//! [`ALL`] generates docs/reference/extensions.md. Add a row for each new field, and a [`Request`] for each new request in a field.

use bytes::Bytes;

use crate::RawTaggedField;

/// One of Milena's tagged fields.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Field {
    /// The message, and the place in it.
    pub carrier: &'static str,
    pub tag: u32,
    pub content: &'static str,
    /// Empty unless the field carries a client's request. Otherwise only a node may send the message, which needs ClusterAction.
    pub requests: &'static [Request],
}

/// A request that travels as JSON in a [`Field`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Request {
    pub name: &'static str,
    pub purpose: &'static str,
    pub permission: &'static str,
}

impl Field {
    /// The field with this content.
    pub fn with(self, data: impl Into<Bytes>) -> RawTaggedField {
        RawTaggedField { tag: self.tag, data: data.into() }
    }

    /// The content of the field, if `fields` has it.
    pub fn find(self, fields: &[RawTaggedField]) -> Option<&Bytes> {
        fields.iter().find(|field| field.tag == self.tag).map(|field| &field.data)
    }
}

macro_rules! fields {
    ($($name:ident: $carrier:literal, $tag:literal, $content:literal $(, $requests:ident)?;)*) => {
        $(
            #[doc = $content]
            pub const $name: Field =
                Field { carrier: $carrier, tag: $tag, content: $content, requests: fields!(@requests $($requests)?) };
        )*
        /// Every field, in the order of the reference.
        pub const ALL: &[Field] = &[$($name),*];
    };
    (@requests) => { &[] };
    (@requests $requests:ident) => { $requests };
}

fields! {
    TOPICS: "CreateTopics without topics, and its response", 10_000, "Deleted topics, removed records and audit events", TOPIC_REQUESTS;
    STORAGE: "DescribeLogDirs, and its response", 10_000, "Health, repair and the object store", STORAGE_REQUESTS;
    LINKS: "DescribeLogDirs, and its response", 10_000, "Cluster links", LINK_REQUESTS;
    GROUP_LIVENESS: "ListGroups, and its response per group", 10_000, "A number that is higher for a more recently active group", LIVENESS_REQUESTS;
    DUE_RECORDS: "DescribeShareGroupOffsets per group, and its response per partition", 10_000, "The due records of a share group, and the age of the oldest", DUE_REQUESTS;
    PEER_REQUEST: "OffsetForLeaderEpoch", 10_000, "A replica's question to a peer, for repair and retention";
    LINK_NODE_REQUEST: "OffsetForLeaderEpoch", 10_001, "A request of a link's driver to a broker";
    QUEUE_REQUEST: "OffsetForLeaderEpoch", 10_002, "A coordinator's request to the leader of a share group's partitions";
    PEER_RESPONSE: "OffsetForLeaderEpoch response", 10_000, "The answer to any of those";
    PEER_BATCHES: "OffsetForLeaderEpoch response", 10_001, "The record batches for a repair";
    LINK_CHANGE: "AllocateProducerIds", 10_000, "A change of a link";
    RESTORE_TOPIC: "AllocateProducerIds", 10_001, "Restoring a topic from its directories";
    RESTORE_BACKUP: "AllocateProducerIds", 10_002, "Restoring the metadata from a backup";
    STORE_CHANGE: "AllocateProducerIds", 10_003, "A change of the object store's owner";
    HELD_CHANGE: "AllocateProducerIds", 10_004, "Undeleting or purging a held topic";
    AUDIT_REQUEST: "AllocateProducerIds", 10_005, "A change of the audit outbox";
    DEAD_LETTER_TOPIC: "AllocateProducerIds", 10_006, "Creating a share group's dead-letter topic";
    BARRIER: "AllocateProducerIds", 10_007, "A request that changes nothing, for its metadata offset";
    DECISION: "AllocateProducerIds response", 10_000, "The controller's decision on any of those, with its metadata offset";
    LOG_POSITIONS: "BrokerHeartbeat", 10_000, "The positions of logs";
    IMPAIRED_REPLICAS: "BrokerHeartbeat", 10_001, "Impaired replicas";
    SUSPICIONS: "BrokerHeartbeat", 10_002, "Suspected brokers";
    LOAD: "BrokerHeartbeat", 10_003, "The broker's load";
    CUTS: "BrokerHeartbeat", 10_004, "Broken connections";
    FORWARDED_LOGIN: "Envelope", 10_000, "The client's groups, and whether it has logged in with a SCRAM password";
    METADATA_OFFSET: "Envelope response", 10_000, "The metadata offset that includes a forwarded change";
    FORWARDED: "AddRaftVoter and RemoveRaftVoter", 10_000, "A mark that a broker has audited the change and passes it on";
    HELD_TIME: "Fetch response to a follower", 10_000, "How long the leader held the request";
    // Releases up to 0.12.0 send tag 10001 here, so it must not be reused.
    STORE_OFFER: "Fetch response to a follower", 10_002, "A mark that the next response may go through the object store";
    STORE_REFERENCE: "Fetch response to a follower", 10_003, "The objects that hold the actual response, and their key";
    CONTINUATION: "Fetch response to a follower, per partition", 10_000, "The end of purged tombstones, or the start of the local log";
    PIPELINED_START: "Fetch response to a follower, per partition", 10_001, "The offset from which pipelined records were read";
    COMPACTED_TO: "Fetch response to a follower, per partition", 10_002, "The end of the leader's compaction";
    COMPACTED_EPOCHS: "Fetch response to a follower, per partition", 10_003, "The leader epochs that begin in the compacted records, in the format of `leader-epoch-checkpoint`";
    ARRIVED_AT: "Fetch response to a follower or a link, per partition", 10_004, "When the records arrived, if that was later than their timestamps";
    MARKED_TOPIC: "WriteTxnMarkers, per topic", 10_000, "The topic's ID";
    REUSED_FROM: "ReadShareGroupState, per partition", 10_000, "The earlier use of a group's name";
    ADDED_AT: "A partition in the metadata log", 10_000, "When the partition was added to an existing topic";
    SETTLED_PARTITIONS: "An offset in `__consumer_offsets`", 10_000, "The number of partitions in which the group is not owed offset 0";
    LASTING_GROUP: "An offset in `__consumer_offsets`", 10_001, "Empty. The group has committed on more than one day";
}

const fn request(name: &'static str, purpose: &'static str, permission: &'static str) -> Request {
    Request { name, purpose, permission }
}

const DESCRIBE: &str = "Describe on the cluster";
const ALTER: &str = "Describe and Alter on the cluster";
const ALTER_LINK: &str = "Describe, Alter and AlterConfigs on the cluster";
const LIVENESS_REQUESTS: &[Request] =
    &[request("(empty)", "Ranks each listed group by its members and last activity", "As for ListGroups")];
const DUE_REQUESTS: &[Request] = &[request(
    "(empty)",
    "Returns two big-endian 64-bit numbers: the due records, and the age of the oldest in milliseconds or -1",
    "As for DescribeShareGroupOffsets",
)];
const READ_REMOVED: &str = "Alter on the cluster, and Read and Delete on the topic";

const TOPIC_REQUESTS: &[Request] = &[
    request("list_deleted", "Lists held topics", "Describe on each former name"),
    request(
        "undelete",
        "Brings a held topic back",
        "Alter on the cluster, Read on the former name and Create on the new one; if they differ, also Delete on the former",
    ),
    request("replace", "Does so in place of a live topic", "As `undelete`, and Delete on the new name"),
    request("list_topics_with_removed", "Lists the topics that have removed records", "Describe on each topic"),
    request("purge_removed", "Erases a topic's removed records", "Delete on the topic"),
    request("purge", "Erases a held topic", "Delete on the former name"),
    request("list_removed", "Lists a topic's removed records", READ_REMOVED),
    request("read_removed", "Reads them", READ_REMOVED),
    request("room", "Returns the bytes that fit before held data gives way", "Write on the topic"),
    request("audit", "Submits an audit event of the registry, Connect or the console", "Write on the audit log's topic"),
    request("list_clients", "Lists the clients that the broker has seen", "Describe on the cluster, and on each topic that it names"),
    request("list_rebalances", "Lists the causes of a group's last rebalances", "Describe on the group"),
    request(
        "describe_access",
        "Says who the caller is, and whether ACLs can name subnets and groups",
        "None; Describe on the cluster adds the super users and the logins of the nodes",
    ),
    request("describe_origin", "Says whether a cluster link has created a topic, and how that link has ended", "Describe on the topic"),
    request("seek", "Withholds partitions from a group's members, and replaces their offsets", "Read on the group and on each topic"),
    request(
        "describe_topic_access",
        "Says what the caller could do with up to 1,000 topics from a given address, for the registry and the HTTP proxy",
        "None",
    ),
    request("describe_group_access", "Says the same for groups", "None"),
];

const STORAGE_REQUESTS: &[Request] = &[
    request("describe", "Returns the state of the broker's storage", DESCRIBE),
    request("scrub", "Queues a scrub", ALTER),
    request("accept_loss", "Gives up records that have no intact copy", ALTER),
    request("health", "Returns the node's health", DESCRIBE),
    request("preview_loss", "Shows what `accept_loss` would give up", DESCRIBE),
    request("describe_strays", "Lists a topic's stray directories", DESCRIBE),
    request("stage_stray", "Chooses a stray directory for a restore", ALTER),
    request("restore_topic", "Creates a topic from the chosen directories", ALTER),
    request("describe_tier", "Lists the records in each tier", DESCRIBE),
    request("describe_backup", "Describes a backup", DESCRIBE),
    request("restore", "Restores a backup's metadata", ALTER),
    request("finish_restore", "Marks a restore as finished", ALTER),
    request("verify_stored", "Checks stored objects", "Describe on the cluster, and Alter to read their contents"),
    request("claim_store", "Makes the cluster the owner of the store's prefix", ALTER),
    request("upload_now", "Uploads without waiting for the deadline", ALTER),
];

const LINK_REQUESTS: &[Request] = &[
    request("status", "Returns the status of links", DESCRIBE),
    request("create", "Creates a link", ALTER_LINK),
    request("create_beside_schemas", "Creates a link although both clusters have `_schemas`", ALTER_LINK),
    request("select", "Changes the selected topics and groups", ALTER_LINK),
    request("split", "Moves topics to a new link", ALTER_LINK),
    request("update", "Changes the source's settings or the rate", ALTER_LINK),
    request("pause", "Pauses the copy", ALTER_LINK),
    request("resume", "Resumes it", ALTER_LINK),
    request("promote", "Makes the complete copies writable", ALTER_LINK),
    request("failover", "Makes the copies writable as they are", ALTER_LINK),
    request("delete", "Deletes a link", ALTER_LINK),
];
