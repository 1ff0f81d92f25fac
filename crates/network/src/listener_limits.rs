//! The connection limits of one listener, which apply in addition to the node's, and the eviction of stalled logins at a limit.

use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::{MAX_CONNECTION_CREATION_RATE, MAX_CONNECTIONS};
use milena_control::cluster::NodeContext;
use milena_requests::api::context::Broker;
use milena_support::lock;

use super::listener::Pace;

/// An evicted connection needs only to be polled, so the first pause is almost always enough.
const EVICTION_PAUSE: Duration = Duration::from_millis(1);
const EVICTION_PAUSES: usize = 100;

/// Owned by the listener's accept loop.
#[derive(Debug)]
pub(crate) struct ListenerLimits {
    name: Arc<str>,
    /// Each open connection holds a clone.
    slots: Slot,
    pace: Pace,
}

/// Counts a connection until it is dropped.
pub(crate) type Slot = Arc<()>;

#[derive(Debug, thiserror::Error)]
#[error("listener {listener} is at its limit of {limit} connections")]
pub(crate) struct ListenerFull {
    listener: Arc<str>,
    limit: usize,
}

impl ListenerLimits {
    pub(crate) fn new(broker: &Broker, name: &Arc<str>) -> Self {
        let slots = Slot::default();
        lock(&broker.listener_slots).insert(Arc::clone(name), Arc::downgrade(&slots));
        Self { name: Arc::clone(name), slots, pace: Pace::default() }
    }

    /// Waits until the listener's `max.connection.creation.rate` admits another connection.
    pub(crate) async fn turn(&mut self, node: &NodeContext) {
        let Some(rate) = node.options.levels().listener_limit(&self.name, MAX_CONNECTION_CREATION_RATE) else { return };
        let now = node.monotonic();
        let at = self.pace.turn(now, rate);
        if at > now {
            node.metrics.connections_delayed.increment();
            node.os.clock.sleep_until(at.0).await;
        }
    }

    /// Takes a slot within the listener's `max.connections` and `ceiling`.
    pub(crate) async fn enter(&self, node: &NodeContext, ceiling: usize) -> Result<Slot, ListenerFull> {
        let configured = node.options.levels().listener_limit(&self.name, MAX_CONNECTIONS);
        let limit = configured.and_then(|limit| usize::try_from(limit).ok()).map_or(ceiling, |limit| limit.min(ceiling));
        let attempt = || match Arc::strong_count(&self.slots) <= limit {
            true => Ok(Arc::clone(&self.slots)),
            false => Err(ListenerFull { listener: Arc::clone(&self.name), limit }),
        };
        // Above a limit that was lowered, one eviction would not free a slot.
        let is_at_limit = Arc::strong_count(&self.slots) - 1 == limit;
        with_eviction(node, &[&self.name], attempt, |_| is_at_limit).await
    }
}

/// If `attempt` fails in a way that `could_help` accepts, closes a stalled login of one of `listeners` and tries again.
pub(crate) async fn with_eviction<T, E>(
    node: &NodeContext,
    listeners: &[&str],
    attempt: impl Fn() -> Result<T, E>,
    could_help: impl Fn(&E) -> bool,
) -> Result<T, E> {
    let evict = |name: &&str| node.cluster.security.pending_logins(name).is_some_and(|logins| logins.evict_stalled(node.monotonic().0));
    let mut outcome = attempt();
    if outcome.as_ref().is_err_and(&could_help) && listeners.iter().any(evict) {
        for _ in 0..EVICTION_PAUSES {
            node.os.clock.sleep(EVICTION_PAUSE).await;
            outcome = attempt();
            if !outcome.as_ref().is_err_and(&could_help) {
                break;
            }
        }
    }
    outcome
}
