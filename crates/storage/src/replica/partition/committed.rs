//! Waiting until what partitions have at this moment is committed.
//!
//! A producer with acks=1 has its answer when its records are in the leader's segment; they count once they are durable, a moment later.
//! On a single Kafka broker both are one moment: who asks there for the end of a log after such an answer finds it behind his records, and so he
//! does here.
//!
//! Not here: producers with acks=all, who wait in the ring of their connection; readers, who wait for what is to come.

use std::sync::Arc;
use std::time::Duration;

use milena_engine::types::Offset;
use milena_node::runtime::waiters::Signal;

use super::Partition;
use crate::replica::Replicas;

/// A disk that takes longer is not waited for: what is committed by then is the answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// The limit for replicated partitions, whose high watermark stands still for as long as a follower does.
const REPLICATED_PATIENCE: Duration = Duration::from_millis(100);

/// Partitions that have more than is committed, each with its end.
#[derive(Default)]
pub struct Uncommitted(Vec<(Offset, Arc<Partition>)>);

impl Uncommitted {
    /// As it is at this moment. Two loads for each of `partitions`.
    pub fn of<'a>(partitions: impl Iterator<Item = &'a Arc<Partition>>) -> Self {
        let mut uncommitted = Self::default();
        partitions.for_each(|partition| uncommitted.add(partition, partition.log_end()));
        uncommitted
    }

    /// One more, to be waited for up to `end`, which has been given to a batch and may not be written yet.
    pub fn add(&mut self, partition: &Arc<Partition>, end: Offset) {
        if partition.high_watermark() < end && partition.is_leader() {
            self.0.push((end, Arc::clone(partition)));
        }
    }

    /// Returns when they are committed up to those ends, or after [`PATIENCE`].
    pub async fn committed(self, replicas: &Replicas) {
        if self.0.is_empty() {
            return;
        }
        let signal = Arc::new(Signal::default());
        let registration = replicas.waiters.register(Arc::clone(&signal));
        let waiter = registration.waiter();
        let began = replicas.node.now().monotonic;
        for (end, partition) in self.0 {
            let give_up = (began + if partition.is_replicated() { REPLICATED_PATIENCE } else { PATIENCE }).0;
            loop {
                let seen = partition.high_watermark();
                // Out of service nothing moves any more.
                if seen >= end || partition.is_out_of_service() {
                    break;
                }
                partition.unpark_reader(waiter);
                if partition.park_reader(seen, waiter) {
                    tokio::select! {
                        biased;
                        () = signal.raised() => {}
                        () = replicas.node.os.clock.sleep_until(give_up) => {
                            partition.unpark_reader(waiter);
                            break;
                        }
                    }
                }
            }
        }
    }
}
