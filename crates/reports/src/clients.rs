//! What a broker reports about its clients.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// For ranking clients, a request counts as much as this many bytes. Both cost a broker about the same CPU time.
pub const BYTES_PER_REQUEST: u64 = 16 << 10;

/// The connections that share a user, a client ID, an IP address and client software.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    pub user: String,
    pub client_id: String,
    pub address: String,
    /// Empty if the client does not report it, like `software_version`.
    pub software: String,
    pub software_version: String,
    /// The brokers that have seen it.
    pub brokers: Vec<i32>,
    /// 0 for a client that has left.
    pub connections: u64,
    /// The time of its last request.
    pub last_seen_ms: i64,
    /// This and the next three rates cover the last 10 to 20 seconds, and all of the client's topics.
    pub requests_per_second: f64,
    pub produced_bytes_per_second: f64,
    pub fetched_bytes_per_second: f64,
    /// The milliseconds that quotas have delayed its connections.
    pub throttle_ms_per_second: f64,
    /// This and the next three totals begin when a broker first lists the client.
    pub requests: u64,
    pub produced_bytes: u64,
    pub fetched_bytes: u64,
    pub throttle_ms: u64,
    /// The API of most of its recent requests, if one has a majority. Otherwise it is any recent one. Milena's own requests, which
    /// travel in CreateTopics and DescribeLogDirs, count as `MilenaAdmin`.
    pub main_request: String,
    /// The time of the last write to each topic.
    pub written: BTreeMap<String, i64>,
    /// The time of the last fetch from each topic, even one that found no records.
    pub read: BTreeMap<String, i64>,
}

/// What one broker's table covers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    pub broker: i32,
    /// The broker's start.
    pub since_ms: i64,
    /// How often it has dropped a client from its full table.
    pub dropped_clients: u64,
    /// No dropped client was seen later than this.
    pub dropped_until_ms: Option<i64>,
    /// The clients in the table that have used more topics than it lists for them.
    pub clients_with_more_topics: u64,
    /// Some topics are left out, because the caller may not describe them.
    pub hides_topics: bool,
}

/// One broker's response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerClients {
    pub coverage: Coverage,
    pub clients: Vec<Client>,
}

impl Client {
    pub fn identity(&self) -> [&str; 5] {
        [&self.user, &self.client_id, &self.address, &self.software, &self.software_version]
    }

    /// A connection counts as one request a second, so that a client that leaks connections is not listed last.
    pub fn load(&self) -> f64 {
        (self.requests_per_second + self.connections as f64) * BYTES_PER_REQUEST as f64
            + self.produced_bytes_per_second
            + self.fetched_bytes_per_second
    }

    pub fn add(&mut self, other: Self) {
        if other.requests_per_second > self.requests_per_second {
            self.main_request = other.main_request;
        }
        self.brokers.extend(other.brokers);
        self.connections += other.connections;
        self.last_seen_ms = self.last_seen_ms.max(other.last_seen_ms);
        self.requests_per_second += other.requests_per_second;
        self.produced_bytes_per_second += other.produced_bytes_per_second;
        self.fetched_bytes_per_second += other.fetched_bytes_per_second;
        self.throttle_ms_per_second += other.throttle_ms_per_second;
        self.requests += other.requests;
        self.produced_bytes += other.produced_bytes;
        self.fetched_bytes += other.fetched_bytes;
        self.throttle_ms += other.throttle_ms;
        for (known, more) in [(&mut self.written, other.written), (&mut self.read, other.read)] {
            for (topic, time_ms) in more {
                known.entry(topic).and_modify(|latest| *latest = time_ms.max(*latest)).or_insert(time_ms);
            }
        }
    }
}
