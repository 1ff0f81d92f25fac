//! Tests the network path to a listener, and the lookup of its name.
//!
//! A test only opens a TCP connection. The other host's kernel answers that, so a node that is merely overloaded passes.

use std::future::ready;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use milena_engine::types::BrokerId;
use milena_reports::health::{BrokenLink, FailedLookup};

use super::dial::{LastAddresses, dial};
use super::peer::Address;
use super::resolver::Resolver;

/// The attempts of one test, so that one lost packet does not fail it.
const ATTEMPTS: u32 = 3;
/// The time between two attempts.
const STAGGER: Duration = Duration::from_millis(200);
/// How long a test takes at most, unless this process is starved.
pub const TEST_TIME: Duration = STAGGER.saturating_mul(ATTEMPTS + 1);

/// Returns `None` if the listener accepts a connection.
pub async fn test(resolver: &Resolver, node: BrokerId, address: &Address, is_controller: bool) -> Option<BrokenLink> {
    let os = resolver.os();
    let attempt = |number: u32| {
        Box::pin(async move {
            os.clock.sleep(STAGGER * number).await;
            dial(resolver, address, LastAddresses::AtOnce, |_| ready(Ok(()))).await
        })
    };
    // Each pause starts when the last has ended, so a stall of this process does not use them all up.
    let patience = async {
        for _ in 0..=ATTEMPTS {
            os.clock.sleep(STAGGER).await;
        }
    };
    let error = tokio::select! {
        biased;
        (result, ..) = select_all((0..ATTEMPTS).map(attempt)) => result.err()?,
        () = patience => resolver.timed_out(&address.host, TEST_TIME),
    };
    let mut link = BrokenLink::default();
    (link.node, link.is_controller, link.address, link.reason) = (node.get(), is_controller, address.to_string(), error.to_string());
    link.is_unresolved = resolver.is_unresolved(&address.host);
    Some(link)
}

/// The names of these nodes that no longer resolve. Connections hide that until a restart, because they use the last addresses.
pub async fn failed_lookups(resolver: &Resolver, nodes: Vec<(BrokerId, Option<Address>)>) -> Vec<FailedLookup> {
    let lookups = nodes.into_iter().map(|(node, address)| async move {
        let mut failed = FailedLookup { node: node.get(), host: address?.host, ..FailedLookup::default() };
        failed.reason = resolver.failure(&failed.host, STAGGER).await?;
        Some(failed)
    });
    let mut failed: Vec<FailedLookup> = join_all(lookups).await.into_iter().flatten().collect();
    failed.sort_by(|one, other| (one.node, &one.host).cmp(&(other.node, &other.host)));
    failed.dedup_by(|one, other| (one.node, &one.host) == (other.node, &other.host));
    failed
}
