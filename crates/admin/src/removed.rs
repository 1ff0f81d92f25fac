//! Finds the records that DeleteRecords or a shortened retention has removed from a topic, and that its brokers still hold.
//!
//! The replicas of a partition roll their segments at different offsets, so the *pieces* of all brokers are combined. `recover` copies them.

pub mod recover;
mod room;

use std::collections::BTreeMap;
use std::ops::Range;

use milena_client::admin::Admin;
use milena_support::CollectByInsert;

use crate::extension::{Error, Request, Response, call_broker};

pub use milena_reports::removed::*;

/// What the brokers hold of one topic.
#[derive(Debug, Default)]
pub struct Holdings {
    /// Each with its broker.
    pub pieces: Vec<(i32, Piece)>,
    /// The brokers that have not responded, and why. They may hold more.
    pub unasked: Vec<(i32, String)>,
}

/// The combined responses of all brokers.
#[derive(Debug, Default)]
pub struct Survey {
    /// By name.
    pub topics: BTreeMap<String, HeldRecords>,
    /// Why each of the other brokers has not responded, by ID.
    pub unasked: BTreeMap<i32, String>,
}

impl Holdings {
    /// The ranges of offsets that can be recovered in a partition, ascending and with a gap between any two.
    pub fn ranges(&self, partition: i32) -> Vec<Range<i64>> {
        let mut pieces: Vec<_> = self.of(partition).map(|(_, piece)| piece.offsets.clone()).collect();
        pieces.sort_by_key(|offsets| offsets.start);
        let mut ranges: Vec<Range<i64>> = Vec::new();
        for offsets in pieces {
            match ranges.last_mut().filter(|last| offsets.start <= last.end) {
                Some(last) => last.end = last.end.max(offsets.end),
                None => ranges.push(offsets),
            }
        }
        ranges
    }

    /// The earliest time at which a broker deletes a piece of the partition.
    pub fn first_expiry_ms(&self, partition: i32) -> Option<i64> {
        self.of(partition).map(|(_, piece)| piece.until_ms).min()
    }

    fn of(&self, partition: i32) -> impl Iterator<Item = &(i32, Piece)> {
        self.pieces.iter().filter(move |(_, piece)| piece.partition == partition && !piece.offsets.is_empty())
    }
}

/// Asks every broker, because one that a replica has left keeps its pieces. `replicas` are the topic's brokers, which may be unregistered.
pub async fn find(admin: &Admin, topic_id: [u8; 16], replicas: impl IntoIterator<Item = i32>) -> Result<Holdings, Error> {
    let registered = admin.describe_cluster_with_fenced().await?.nodes;
    let live: Vec<i32> = registered.iter().filter(|node| !node.fenced).map(|node| node.id).collect();
    let known = replicas.into_iter().chain(registered.iter().map(|node| node.id));
    let down: std::collections::BTreeSet<i32> = known.filter(|broker| !live.contains(broker)).collect_by_insert();
    let mut holdings =
        Holdings { unasked: down.into_iter().map(|broker| (broker, "it is down".to_owned())).collect(), ..Holdings::default() };
    for broker in live {
        match call_broker(admin, Some(broker), &Request::ListRemoved { topic_id }).await {
            Ok(Response::Pieces(pieces)) => holdings.pieces.extend(pieces.into_iter().map(|piece| (broker, piece))),
            Ok(_) => return Err(Error::InvalidResponse),
            Err(Error::Refused { code, message }) if code != milena_protocol::ErrorCode::KafkaStorageError.code() => {
                return Err(Error::Refused { code, message });
            }
            Err(error) => holdings.unasked.push((broker, error.to_string())),
        }
    }
    Ok(holdings)
}

/// Finds the topics of which the brokers' disks hold removed records.
pub async fn topics(admin: &Admin) -> Result<Survey, Error> {
    let mut survey = Survey::default();
    for (broker, response) in call_all(admin, &Request::ListTopicsWithRemoved).await? {
        match response {
            Ok(Response::TopicsWithRemoved(topics)) => {
                for topic in topics {
                    let known = survey.topics.entry(topic.name.clone()).or_insert_with(|| topic.clone());
                    known.until_ms = known.until_ms.max(topic.until_ms);
                }
            }
            Ok(_) => return Err(Error::InvalidResponse),
            Err(reason) => drop(survey.unasked.insert(broker, reason)),
        }
    }
    Ok(survey)
}

/// Erases the removed records of a live topic on every broker. Returns the brokers that have not, each with the reason.
pub async fn purge(admin: &Admin, topic_id: [u8; 16]) -> Result<BTreeMap<i32, String>, Error> {
    let responses = call_all(admin, &Request::PurgeRemoved { topic_id }).await?;
    Ok(responses.into_iter().filter_map(|(broker, response)| Some((broker, response.err()?))).collect_by_insert())
}

/// The response of each registered broker, or why there is none.
async fn call_all(admin: &Admin, request: &Request) -> Result<BTreeMap<i32, Result<Response, String>>, Error> {
    let mut responses = BTreeMap::new();
    for node in admin.describe_cluster_with_fenced().await?.nodes {
        let response = if node.fenced {
            Err("it is down".to_owned())
        } else {
            call_broker(admin, Some(node.id), request).await.map_err(|error| error.to_string())
        };
        responses.insert(node.id, response);
    }
    Ok(responses)
}
