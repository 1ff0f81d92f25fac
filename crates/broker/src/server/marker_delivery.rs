//! Runs each delivery of transaction markers in its own task, so that a write to a hung disk holds up no other transaction.

use std::sync::Arc;

use milena_requests::api::context::Broker;
use tokio::task::JoinSet;

/// Runs until the broker stops. The next coordinator repeats the deliveries that are cancelled then.
pub(super) async fn run(broker: Arc<Broker>) {
    let mut tasks = JoinSet::new();
    let mut stopping = std::pin::pin!(broker.node.stopping.begun());
    loop {
        tokio::select! {
            biased;
            _ = &mut stopping => break,
            Some(finished) = tasks.join_next() => {
                if finished.is_err_and(|error| error.is_panic()) {
                    // The transaction would stay open for as long as this broker coordinates it.
                    broker.node.stopping.fail("the delivery of transaction markers panicked".to_owned());
                }
            }
            deliveries = broker.coordinator.next_deliveries() => {
                for delivery in deliveries {
                    let broker = Arc::clone(&broker);
                    tasks.spawn(async move { broker.coordinator.deliver(&broker.replicas, delivery).await });
                }
            }
        }
    }
    tasks.shutdown().await;
}
