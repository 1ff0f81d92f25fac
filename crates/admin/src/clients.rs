//! Lists the clients of a cluster, from the table that each broker keeps in memory.
//!
//! The tables are bounded and start empty, so a listing says what each broker has covered. It cannot prove that a topic is unused.

use std::cmp::Reverse;
use std::time::Duration;

use futures_util::future::join_all;
use milena_client::admin::Admin;
use milena_client::{ErrorCode, ErrorKind};
use serde::Serialize;

use crate::extension::{Error, Request, Response, call_broker_briefly};

pub use milena_reports::clients::*;

const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// A broker whose clients are unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MissingBroker {
    pub broker: i32,
    /// Continues a sentence whose subject is the broker.
    pub reason: String,
}

/// The clients of all brokers.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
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
        Error::Unsupported => "cannot tell who its clients are, because it is Apache Kafka".to_owned(),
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
    use std::collections::BTreeMap;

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
