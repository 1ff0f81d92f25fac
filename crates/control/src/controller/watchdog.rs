//! Takes a leader out of service when it cannot do its job. It depends on neither the Raft task nor the broker's threads, since a
//! hung disk can block both.

use std::convert::Infallible;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant, ServerState};
use tokio::runtime::Handle;

use super::election::transfer_leadership;
use super::quorum::{Quorum, QuorumStopped};
use super::types::epoch_of;

pub(super) async fn run(quorum: &Quorum, broker_runtime: &Handle) -> Result<Infallible, QuorumStopped> {
    loop {
        quorum.wait_for(|server| (server.state == ServerState::Leader && !quorum.is_sole_member()).then_some(())).await?;
        quorum.sleep(2 * quorum.heartbeat_interval()).await;
        let Some(term) = quorum.active_term().filter(|_| !quorum.is_sole_member()) else { continue };
        let acknowledged = quorum.raft.data_metrics().borrow_watched().last_quorum_acked;
        if acknowledged.is_some_and(|at| at.elapsed() > quorum.fetch_timeout()) {
            tracing::warn!(epoch = term, "quorum_majority_lost");
            quorum.clear_active(epoch_of(term));
        } else if is_broker_stalled(quorum, broker_runtime).await && quorum.active_term() == Some(term) {
            // The controller cannot fence the broker in its own process, but its successor can.
            tracing::warn!(epoch = term, hint = "a data disk may hang", "controller_broker_stalled");
            quorum.clear_active(epoch_of(term));
            transfer_leadership(quorum).await;
        }
    }
}

async fn is_broker_stalled(quorum: &Quorum, broker_runtime: &Handle) -> bool {
    let timeout = (quorum.config.quorum.broker_session_timeout / 3).max(quorum.fetch_timeout());
    quorum.config.roles().broker && quorum.within(timeout, broker_runtime.spawn(async {})).await.is_none()
}
