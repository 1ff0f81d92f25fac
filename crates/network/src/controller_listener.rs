//! Accepts connections on a controller listener.
//!
//! They are served like any other, but share nothing with clients that a hung data disk could exhaust: they have their own request
//! memory and connection limit. They also outlive the broker's shutdown signal, because a controlled shutdown needs the quorum.

use std::sync::Arc;
use std::time::Duration;

use milena_node::runtime::Compiled;
use milena_os::net::Listener;
use milena_requests::api::context::{Broker, Facts};
use tokio::task::JoinSet;

use super::connection::{Connection, Scope};
use super::listener::{report_end, report_panic, report_refusal};
use super::listener_limits::ListenerLimits;

/// Each node of the cluster keeps a few connections to a controller.
const MAX_CONNECTIONS: usize = 8192;
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Serves until it is dropped, which closes its connections.
#[inline(never)]
pub fn listen(broker: Arc<Broker>, name: Arc<str>, listener: Listener) -> Compiled<'static, ()> {
    Box::pin(accept_connections(broker, name, listener))
}

async fn accept_connections(broker: Arc<Broker>, name: Arc<str>, listener: Listener) {
    let (scope, mut connections) = (Scope::controller(&broker.node), JoinSet::new());
    let mut limits = ListenerLimits::new(&broker, &name);
    loop {
        let accepted = tokio::select! {
            biased;
            Some(ended) = connections.join_next() => {
                report_panic(ended);
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                limits.turn(&broker.node).await;
                let slot = limits.enter(&broker.node, MAX_CONNECTIONS).await;
                let Ok(slot) = slot.inspect_err(|refused| report_refusal(&broker.node, peer, refused)) else { continue };
                let Ok(local) = stream.local_addr() else { continue };
                let facts = Facts { peer, local, listener: Arc::clone(&name), software: Arc::default() };
                let (broker, scope) = (Arc::clone(&broker), scope.clone());
                connections.spawn(async move {
                    let end = Connection::in_scope(Arc::clone(&broker), scope, stream, facts).run().await;
                    report_end(&broker, peer, &end);
                    drop(slot);
                });
            }
            Err(error) => {
                tracing::warn!(listener = %name, %error, "accept_failed");
                broker.node.os.clock.sleep(ACCEPT_RETRY_PAUSE).await;
            }
        }
    }
}
