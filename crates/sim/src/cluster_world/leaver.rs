//! Sets and deletes `milena.maintenance.leave.isr` of random brokers during the faults.

use std::time::Duration;

use super::session::Session;
use crate::leave_world::marking;

const TIMEOUT: Duration = Duration::from_millis(1500);

pub(super) async fn run(mut session: Session) {
    while !session.shared.finishing.get() {
        let broker = session.any_broker();
        let is_marked = session.random.chance(500);
        tracing::info!(broker, is_marked, "leave_isr");
        session.call(broker, &marking(broker, is_marked), 1, TIMEOUT).await;
        session.idle(4000).await;
    }
}

/// Deletes the option of every broker that has it, so that the ISRs can be whole again. A delayed request may set it again.
pub(super) async fn unmark(cluster: &milena_testkit::TestCluster, session: &mut Session) {
    for broker in cluster.broker_ids() {
        if cluster.inspect(broker, |server| server.broker().node.image().is_leaving_isr(milena_engine::types::BrokerId(broker)))
            == Some(true)
        {
            session.call(broker, &marking(broker, false), 1, TIMEOUT).await;
        }
    }
}
