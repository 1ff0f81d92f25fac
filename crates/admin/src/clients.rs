//! Lists the clients of a cluster, from the table that each broker keeps in memory.
//!
//! The tables are bounded and start empty, so a listing says what each broker has covered. It cannot prove that a topic is unused.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use milena_client::admin::Admin;
use milena_client::{ErrorCode, ErrorKind};
use serde::{Deserialize, Serialize};

use crate::extension::{Error, Request, Response, call_broker_briefly};

const BROKER_TIMEOUT: Duration = Duration::from_secs(5);
/// For ranking clients, a request counts as much as this many bytes. Both cost a broker about the same CPU time.
pub const BYTES_PER_REQUEST: u64 = 16 << 10;

/// The connections that share a user, a client ID, an IP address and client software.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
pub struct BrokerClients {
    pub coverage: Coverage,
    pub clients: Vec<Client>,
}

/// A broker whose clients are unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MissingBroker {
    pub broker: i32,
    /// Continues a sentence whose subject is the broker.
    pub reason: String,
}

/// The clients of all brokers.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Listing {
    /// The busiest first, and then the most recently seen.
    pub clients: Vec<Client>,
    pub brokers: Vec<Coverage>,
    pub missing_brokers: Vec<MissingBroker>,
}

/// Asks every broker. With `topic`, the listing has only the clients and the times of that topic.
///
/// Errors: no broker returned a table. The error is that of the first one.
pub async fn list(admin: &Admin, topic: Option<&str>) -> Result<Listing, Error> {
    let cluster = match admin.describe_cluster_with_fenced().await {
        // Kafka before 4.0 does not list the brokers that are down.
        Err(error) if !matches!(error.kind(), ErrorKind::Timeout | ErrorKind::Connection | ErrorKind::Authentication) => {
            admin.describe_cluster().await?
        }
        described => described?,
    };
    let request = Request::ListClients { topic: topic.map(str::to_owned) };
    let mut listing = Listing::default();
    let mut live = Vec::new();
    for node in &cluster.nodes {
        if node.fenced {
            listing.missing_brokers.push(MissingBroker { broker: node.id, reason: "is down or fenced".to_owned() });
        } else {
            live.push(node.id);
        }
    }
    live.sort_unstable();
    let calls: Vec<_> = live.iter().map(|broker| call_broker_briefly(admin, *broker, &request, BROKER_TIMEOUT)).collect();
    let mut first_error = None;
    for (broker, response) in live.into_iter().zip(join_all(calls).await) {
        match response.and_then(table_of) {
            Ok(table) => {
                listing.brokers.push(table.coverage);
                listing.clients.extend(table.clients);
            }
            Err(error) => {
                listing.missing_brokers.push(MissingBroker { broker, reason: reason_of(&error) });
                first_error.get_or_insert(error);
            }
        }
    }
    if let Some(error) = first_error.filter(|_| listing.brokers.is_empty()) {
        return Err(error);
    }
    listing.clients = merge(listing.clients);
    Ok(listing)
}

fn table_of(response: Response) -> Result<BrokerClients, Error> {
    match response {
        Response::Clients(table) => Ok(table),
        _ => Err(Error::InvalidResponse),
    }
}

fn reason_of(error: &Error) -> String {
    match error {
        Error::Unsupported => "cannot tell who its clients are, because it is Apache Kafka or an earlier release of Milena".to_owned(),
        Error::Refused { code, .. } if *code == ErrorCode::UnknownTopicOrPartition.code() => "does not know the topic yet".to_owned(),
        other => format!("did not list its clients: {other}"),
    }
}

/// Joins the rows that different brokers have for one client, and sorts them.
fn merge(mut rows: Vec<Client>) -> Vec<Client> {
    rows.sort_by(|a, b| a.identity().cmp(&b.identity()));
    let mut clients: Vec<Client> = Vec::new();
    for row in rows {
        match clients.last_mut().filter(|last| last.identity() == row.identity()) {
            Some(last) => last.add(row),
            None => clients.push(row),
        }
    }
    clients.sort_by_key(|client| Reverse((client.load() as u64, client.last_seen_ms)));
    clients
}

impl Client {
    fn identity(&self) -> [&str; 5] {
        [&self.user, &self.client_id, &self.address, &self.software, &self.software_version]
    }

    /// A connection counts as one request a second, so that a client that leaks connections is not listed last.
    fn load(&self) -> f64 {
        (self.requests_per_second + self.connections as f64) * BYTES_PER_REQUEST as f64
            + self.produced_bytes_per_second
            + self.fetched_bytes_per_second
    }

    fn add(&mut self, other: Self) {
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

impl Listing {
    /// What the brokers that responded have left out, as clauses for a person.
    pub fn omissions(&self) -> Vec<String> {
        let mut omissions = Vec::new();
        for Coverage { broker, dropped_clients, clients_with_more_topics, .. } in &self.brokers {
            if *dropped_clients > 0 {
                omissions.push(format!("broker {broker} has dropped {dropped_clients} of the least active clients from its full table"));
            }
            if *clients_with_more_topics > 0 {
                omissions.push(format!("broker {broker} had no room for all topics of {clients_with_more_topics} of its clients"));
            }
        }
        if self.brokers.iter().any(|coverage| coverage.hides_topics) {
            omissions.push("topics that you may not describe are not named".to_owned());
        }
        omissions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(client_id: &str, broker: i32, requests_per_second: f64, produced_bytes_per_second: f64) -> Client {
        Client {
            client_id: client_id.to_owned(),
            brokers: vec![broker],
            connections: 1,
            requests_per_second,
            produced_bytes_per_second,
            written: BTreeMap::from([("orders".to_owned(), i64::from(broker))]),
            ..Client::default()
        }
    }

    #[test]
    fn rows_of_one_client_are_joined_and_the_busiest_comes_first() {
        let rows = vec![row("bulk", 2, 5.0, 1e6), row("idle", 1, 0.0, 0.0), row("flood", 1, 900.0, 0.0), row("bulk", 1, 5.0, 1e6)];
        let clients = merge(rows);
        assert_eq!(clients.iter().map(|client| client.client_id.as_str()).collect::<Vec<_>>(), ["flood", "bulk", "idle"]);
        assert_eq!((clients[1].connections, clients[1].produced_bytes_per_second, clients[1].written["orders"]), (2, 2e6, 2));
    }

    #[test]
    fn many_idle_connections_outrank_an_ordinary_client() {
        let clients = merge(vec![row("ordinary", 1, 40.0, 1e5), Client { connections: 300, ..row("leak", 1, 0.0, 0.0) }]);
        assert_eq!(clients[0].client_id, "leak");
    }
}
