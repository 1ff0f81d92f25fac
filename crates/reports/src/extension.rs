//! Milena's requests that any user may send: those about deleted topics and records, clients, rebalances and live seeks, and the audit events of other services.
//!
//! They travel as JSON in a tagged field of an empty CreateTopics request, and the broker uses the same types.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::access::Access;
use crate::audit::Submission;
use crate::clients::BrokerClients;
use crate::deleted::DeletedTopics;
use crate::link::origin::Origin;
use crate::live_seek::{SeekRequest, SeekStatus};
use crate::rebalances::Rebalance;
use crate::removed::{HeldRecords, Page, Piece};

/// A broker refuses a larger request.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;

/// What a broker is asked to do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Lists the held topics whose former names the user may describe.
    ListDeleted,
    /// Needs Alter on the cluster, Read on the former name and Create on `name`. If they differ, it also needs Delete on the former name.
    Undelete { topic_id: [u8; 16], name: String },
    /// As `Undelete`, and holds the live topic that has the name. It also needs Delete on `name`.
    Replace { topic_id: [u8; 16], name: String },
    /// Lists the live topics that the user may describe, and of which this broker's disks hold removed records.
    ListTopicsWithRemoved,
    /// Erases this broker's removed records of a live topic. Needs Delete on the topic.
    PurgeRemoved { topic_id: [u8; 16] },
    /// Needs Delete on the former name.
    Purge { topic_id: [u8; 16] },
    /// Needs Alter on the cluster, and Read and Delete on the topic.
    ListRemoved { topic_id: [u8; 16] },
    /// Needs the same. `position` is 0, or the `next` of the previous page.
    ReadRemoved { topic_id: [u8; 16], piece: Piece, position: u64 },
    /// Asks how many bytes can be written to the topic on this broker before held data gives way. Needs Write on the topic.
    Room { topic_id: [u8; 16] },
    /// Needs Write on the audit log's topic.
    Audit(Submission),
    /// Lists this broker's clients, or those of one topic. Needs Describe on the cluster, and on that topic.
    ListClients { topic: Option<String> },
    /// Lists the rebalances of the group that this broker has coordinated. Needs Describe on the group.
    ListRebalances { group: String },
    /// Asks who the caller is, and what ACLs can match. Needs no permission.
    DescribeAccess,
    /// Asks whether a cluster link has created the topic. Needs Describe on the topic.
    DescribeOrigin { topic_id: [u8; 16] },
    /// One step of a live seek, for the group's coordinator. Needs Read on the group and on each topic.
    Seek(SeekRequest),
    /// Asks what the caller could do with each topic if it connected from `address`. Needs no permission, and grants none.
    DescribeTopicAccess { address: IpAddr, topics: Vec<String> },
    /// The same for groups.
    DescribeGroupAccess { address: IpAddr, groups: Vec<String> },
}

/// The broker's response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Done,
    Deleted(DeletedTopics),
    TopicsWithRemoved(Vec<HeldRecords>),
    Pieces(Vec<Piece>),
    Page(Page),
    Room(u64),
    /// Identifies the audit event that was begun.
    Begun([u8; 16]),
    AuditIsOff,
    /// `code` is one of Kafka's error codes.
    Refused {
        code: i16,
        message: String,
    },
    Clients(BrokerClients),
    Rebalances(Vec<Rebalance>),
    Origin(Origin),
    Access(Access),
    Seek(SeekStatus),
    /// The numbers of the allowed operations, for each topic of the request.
    TopicAccess(Vec<Vec<i8>>),
}
