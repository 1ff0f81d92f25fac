//! Directs consumers to a replica in their rack (KIP-392), which they name or which `milena.client.racks` gives their address.
//!
//! Some clients stay with a follower that has stopped or refuses them. The broker therefore infers a rack, and sends a consumer back from a
//! follower outside the ISR, only if the client's software is known to return to the leader.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use milena_control::cluster::NodeContext;
use milena_engine::journal::Key;
use milena_engine::types::Offset;
use milena_node::observability::metrics::racks::Proximity;
use milena_protocol::ErrorCode;
use milena_protocol::messages::fetch_request::FetchRequestView;
use milena_requests::api::context::Facts;
use milena_storage::replica::Replicas;

use super::{Item, PendingFetch};

/// The client ID of a cluster link, in every release.
const LINK_CLIENT_ID: &[u8] = b"milena-link";
/// The software name of Kafka's Java client.
const JAVA_SOFTWARE: &str = "apache-kafka-java";
/// The first releases that return to the leader when a follower refuses them. Confluent numbers Kafka 3.3 as 7.3.
const JAVA_RETURNS_FROM: [u32; 3] = [3, 3, 2];
const CONFLUENT_JAVA_RETURNS_FROM: [u32; 3] = [7, 3, 2];
const LIBRDKAFKA_RETURNS_FROM: [u32; 3] = [2, 1, 0];
/// The software names whose version is that of their librdkafka.
const NUMBERED_AS_LIBRDKAFKA: [&str; 4] = ["librdkafka", "confluent-kafka-dotnet", "confluent-kafka-go", "confluent-kafka-python"];
/// The first version whose response can name a preferred replica.
const REDIRECTS_FROM: i16 = 11;
/// A connection forgets its redirections when it has this many, because some may be of deleted topics.
const REDIRECTIONS_MAX: usize = 1 << 16;

/// The rack that a connection's address belongs to, and where the connection was redirected.
#[derive(Debug, Default)]
pub(crate) struct InferredRack {
    rack: Option<Arc<str>>,
    proximity: Proximity,
    /// The offset at which each partition was last redirected.
    redirected: BTreeMap<Key, Offset>,
}

impl InferredRack {
    pub(crate) fn of(node: &NodeContext, address: IpAddr) -> Self {
        let rack = node.client_racks.rack_of(address).cloned();
        Self { proximity: node.proximity_of(rack.as_deref()), rack, redirected: BTreeMap::new() }
    }

    pub(crate) fn proximity(&self) -> Proximity {
        self.proximity
    }
}

/// The sender of a consumer's fetch.
#[derive(Debug)]
pub(crate) struct Client<'a> {
    pub id: &'a [u8],
    pub facts: &'a Facts,
    pub inferred: &'a mut InferredRack,
}

impl Client<'_> {
    /// Cluster links, lag searches, undelete and replica verification must read from the leader, and ignore a preferred replica.
    fn is_consumer(&self, request: &FetchRequestView<'_>) -> bool {
        let has_session = request.session_epoch >= 0;
        let is_own_tool = !has_session && self.facts.is_milena_client();
        request.replica_id == -1 && self.id != LINK_CLIENT_ID && !is_own_tool
    }

    /// Whether the software fetches from the leader soon after its follower fails or refuses it. `tests/zones/run clients` checks this list.
    fn returns_to_leader(&self) -> bool {
        let Some((name, version)) = self.facts.software.get() else { return false };
        let is_known = name == JAVA_SOFTWARE || self.facts.is_librdkafka() || self.facts.is_milena_client();
        is_known && !is_too_old(name, version)
    }
}

/// Whether the software reports a release that stays with a follower after NOT_LEADER_OR_FOLLOWER.
fn is_too_old(name: &str, version: &str) -> bool {
    let is_before = |text: &str, first: [u32; 3]| release(text).is_some_and(|release| release < first);
    if name == JAVA_SOFTWARE {
        let is_confluent = version.ends_with("-ccs") || version.ends_with("-ce");
        return is_before(version, if is_confluent { CONFLUENT_JAVA_RETURNS_FROM } else { JAVA_RETURNS_FROM });
    }
    // A wrapper with its own version number names librdkafka's after it, or not at all.
    match version.rsplit_once("rdkafka") {
        Some((_, library)) => is_before(library.trim_start_matches(['-', 'v']), LIBRDKAFKA_RETURNS_FROM),
        None => NUMBERED_AS_LIBRDKAFKA.contains(&name) && is_before(version, LIBRDKAFKA_RETURNS_FROM),
    }
}

/// A Java client that was shaded without its version file, as in Flink SQL, reports the version `unknown`.
fn may_be_too_old(name: &str, version: &str) -> bool {
    name == JAVA_SOFTWARE && release(version).is_none()
}

/// The three numbers at the start of a version such as `2.0.2-RC1`.
fn release(version: &str) -> Option<[u32; 3]> {
    let mut numbers = version.split(['.', '-']).map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

/// Notes where the consumer is, and which of its partitions it is to read elsewhere.
pub(super) fn locate(replicas: &Replicas, client: Client<'_>, request: &FetchRequestView<'_>, pending: &mut PendingFetch) {
    let node = &replicas.node;
    let is_named = !request.rack_id.is_empty();
    pending.proximity = if is_named { node.proximity_of(Some(request.rack_id)) } else { client.inferred.proximity };
    let Some(reply) = pending.reply.filter(|_| replicas.selects_replicas) else { return };
    let can_follow = reply.version >= REDIRECTS_FROM && client.is_consumer(request) && client.returns_to_leader();
    if can_follow {
        refuse_outside_isr(node, &mut pending.items);
    }
    if pending.proximity == Proximity::SameRack {
        return;
    }
    let is_unversioned = client.facts.software.get().is_some_and(|(name, version)| may_be_too_old(name, version));
    let inferred = client.inferred.rack.as_deref().filter(|_| can_follow && !is_unversioned);
    let Some(rack) = is_named.then_some(request.rack_id).or(inferred) else { return };
    prefer_rack(node, rack, &mut pending.items);
    serve_returned(&mut client.inferred.redirected, &mut pending.items);
}

/// A follower outside the ISR may never get the next records, as when its disk is full.
fn refuse_outside_isr(node: &NodeContext, items: &mut [Item]) {
    let image = node.image();
    for item in items {
        let followed = item.place.as_ref().ok().filter(|partition| !partition.is_leader());
        let published = followed.and_then(|partition| image.partition(&partition.topic, partition.index));
        if published.is_some_and(|published| !published.isr.contains(&node.id())) {
            item.place = Err(ErrorCode::NotLeaderOrFollower);
        }
    }
}

/// A consumer that returns at the offset of its redirection has not read from the follower, and may be unable to. The leader serves it,
/// and redirects it again at its next offset.
fn serve_returned(redirected: &mut BTreeMap<Key, Offset>, items: &mut [Item]) {
    if redirected.len() >= REDIRECTIONS_MAX {
        redirected.clear();
    }
    for item in items.iter_mut().filter(|item| item.preferred.is_some()) {
        let Ok(partition) = &item.place else { continue };
        let offset = item.want.fetch_offset;
        if redirected.insert(partition.key(), offset) == Some(offset) {
            item.preferred = None;
        }
    }
}

/// Chooses the most advanced in-sync follower in `rack` that has the consumer's offset.
fn prefer_rack(node: &NodeContext, rack: &str, items: &mut [Item]) {
    let image = node.image();
    let is_near = |replica| image.is_live(replica) && image.broker(replica).is_some_and(|known| known.rack.as_deref() == Some(rack));
    for item in items {
        let followers = item.place.iter().flat_map(|partition| partition.followers());
        let usable = followers.filter(|it| it.in_sync && is_near(it.replica) && (it.log_start..=it.end).contains(&item.want.fetch_offset));
        item.preferred = usable.max_by_key(|follower| follower.end).map(|follower| follower.replica);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_java_client_without_a_version_may_be_too_old() {
        assert!(may_be_too_old(JAVA_SOFTWARE, "unknown"));
        assert!(!may_be_too_old(JAVA_SOFTWARE, "4.0.0-SNAPSHOT") && !may_be_too_old("karafka", "v2.4.0"));
    }

    #[test]
    fn only_the_releases_that_stay_with_a_follower_are_too_old() {
        let cases = [
            (
                JAVA_SOFTWARE,
                &["2.8.2", "3.2.3", "3.3.1", "7.2.1-ccs"][..],
                &["3.3.2", "3.10.0", "4.0.0-SNAPSHOT", "7.4.0-ce", "unknown"][..],
            ),
            ("librdkafka", &["1.9.2", "2.0.2", "2.0.2-RC1"], &["2.1.0", "2.10.0"]),
            ("confluent-kafka-go", &["2.0.2"], &["2.3.0"]),
            ("confluent-kafka-python", &["2.0.2-rdkafka-2.0.2", "2.1.0-rdkafka-2.0.2"], &["1.9.2-rdkafka-2.3.0"]),
            ("confluent-kafka-javascript", &[], &["1.0.0", "1.0.0-librdkafka-2.6.1"]),
            ("karafka", &["v2.1.0-rdkafka-ruby-v0.13.0-librdkafka-v2.0.2"], &["v2.4.0-rdkafka-ruby-v0.15.0-librdkafka-v2.3.0"]),
            ("rdkafka-ruby", &[], &["0.15.0"]),
            ("milena-client", &[], &["0.9.0"]),
        ];
        for (name, old, recent) in cases {
            old.iter().for_each(|version| assert!(is_too_old(name, version), "{name} {version}"));
            recent.iter().for_each(|version| assert!(!is_too_old(name, version), "{name} {version}"));
        }
    }
}
