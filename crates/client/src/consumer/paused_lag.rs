//! The task that keeps the lag of paused partitions current. Other partitions learn their end from each fetch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_support::ByInsert;

use super::Shared;
use super::lookup::{LATEST, Questions};
use crate::cluster::{Query, Topics};
use crate::{TopicPartition, lock};

/// The time between two lookups. A shorter pause causes none.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is aborted.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let tokens = paused_tokens(&shared);
        if tokens.is_empty() {
            shared.partitions_paused.notified().await;
        } else if !look_up_ends(&shared, &tokens).await {
            let topics = BTreeSet::by_insert(tokens.keys().map(|name| name.topic().to_owned()));
            if let Err(error) = shared.cluster.refresh(&Query::new(Topics::Named(Vec::from_iter(topics)))).await {
                tracing::debug!(%error, "lag_lookup_failed");
            }
        }
    }
}

fn paused_tokens(shared: &Shared) -> BTreeMap<TopicPartition, u64> {
    let mut tokens = BTreeMap::new();
    for (name, partition) in lock(&shared.state).partitions.iter().filter(|(_, partition)| partition.paused) {
        tokens.insert(name.clone(), partition.token);
    }
    tokens
}

/// Makes one attempt for each partition, and returns whether all succeeded.
async fn look_up_ends(shared: &Shared, tokens: &BTreeMap<TopicPartition, u64>) -> bool {
    let metadata = shared.cluster.cached();
    let mut by_leader: BTreeMap<i32, Questions<i64>> = BTreeMap::new();
    for name in tokens.keys() {
        if let (Ok(leader), Ok(known)) = (metadata.leader(name), metadata.partition(name)) {
            by_leader.entry(leader).or_default().insert(name.clone(), (known.leader_epoch, LATEST));
        }
    }
    let mut found = 0;
    for (leader, questions) in by_leader {
        let answers = shared.list_offsets_at(leader, &questions).await;
        let mut state = lock(&shared.state);
        for (name, answer) in answers {
            let Some(end) = answer.ok().filter(|end| end.offset >= 0) else { continue };
            found += 1;
            // After a resumption, a fetch may have brought a later end.
            if let Some(partition) = state.current(&name, tokens[&name]).filter(|partition| partition.paused) {
                partition.end_offset = Some(end.offset);
            }
        }
    }
    found == tokens.len()
}
