//! Combines the calls that tasks make to the same broker into batched requests, over a few connections.
//!
//! There is no background task. A caller that gets a free connection sends its own call together with those that have queued.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_client::wire::Request;
use milena_control::cluster::NodeContext;
use milena_engine::transaction::Partitions;
use milena_engine::types::BrokerId;
use milena_node::runtime::peer::Idle;
use milena_support::lock;
use tokio::sync::{Semaphore, oneshot};

/// Connections to each broker. With one, a request that waits for a slow partition would hold up all others.
const CONNECTIONS: usize = 4;
/// Calls in one request.
const BATCH_MAX: usize = 128;
/// How often a request in flight checks whether its destination has been fenced or has lost its partitions.
const LIVENESS_CHECK: Duration = Duration::from_millis(250);

/// One entry of a batched request.
pub(crate) trait Call: Debug + Send + Sized {
    type Request: Request<Response: Send> + Send + Sync;
    type Result: Debug + Send;
    const VERSION: i16;
    const CLIENT_ID: &'static str = "transaction-coordinator";
    /// The log event for a request without a response.
    const FAILED: &'static str = "transaction_request_failed";

    /// Whether one request can hold both calls.
    fn joins(&self, _other: &Self) -> bool {
        true
    }

    /// The partitions that the destination has to lead. A call with a long timeout names them, so that it does not wait on a broken link
    /// after their leadership has moved.
    fn targets(&self) -> Option<&Partitions> {
        None
    }

    fn timeout(node: &NodeContext) -> Duration;
    fn request(calls: Vec<Self>) -> Self::Request;
    /// In the order of the calls.
    fn results(response: <Self::Request as Request>::Response) -> Vec<Self::Result>;
}

#[derive(Debug)]
pub(crate) struct Batcher<C: Call> {
    lanes: Mutex<BTreeMap<BrokerId, Arc<Lane<C>>>>,
}

#[derive(Debug)]
struct Lane<C: Call> {
    state: Mutex<LaneState<C>>,
    connections: Semaphore,
}

#[derive(Debug)]
struct LaneState<C: Call> {
    /// Bounded by the callers, each of which waits for its entry.
    queue: VecDeque<(C, oneshot::Sender<C::Result>)>,
    /// How many calls have left the queue.
    taken: usize,
    idle: Vec<Idle>,
}

impl<C: Call> Default for Batcher<C> {
    fn default() -> Self {
        Self { lanes: Mutex::default() }
    }
}

impl<C: Call> Batcher<C> {
    /// Makes one attempt. `None` means that there is no response, and the outcome is unknown.
    pub(crate) async fn call(&self, node: &NodeContext, to: BrokerId, call: C) -> Option<C::Result> {
        let lane = Arc::clone(lock(&self.lanes).entry(to).or_insert_with(Lane::new));
        let (sender, mut result) = oneshot::channel();
        let ticket = {
            let mut state = lane.lock();
            state.queue.push_back((call, sender));
            state.taken + state.queue.len()
        };
        while lane.lock().taken < ticket {
            tokio::select! {
                biased;
                result = &mut result => return result.ok(),
                _connection = lane.connections.acquire() => lane.send_up_to(node, to, ticket).await,
            }
        }
        result.await.ok()
    }
}

impl<C: Call> Lane<C> {
    fn new() -> Arc<Self> {
        let state = LaneState { queue: VecDeque::new(), taken: 0, idle: Vec::new() };
        Arc::new(Self { state: Mutex::new(state), connections: Semaphore::new(CONNECTIONS) })
    }

    /// Sends the oldest calls, unless another task has already taken that of `ticket`.
    async fn send_up_to(&self, node: &NodeContext, to: BrokerId, ticket: usize) {
        let (idle, (calls, senders)): (_, (Vec<_>, Vec<_>)) = {
            let mut state = self.lock();
            if state.taken >= ticket {
                return;
            }
            let others = state.queue.iter().skip(1).take(BATCH_MAX - 1);
            let count = 1 + others.take_while(|(call, _)| call.joins(&state.queue[0].0)).count();
            state.taken += count;
            (state.idle.pop(), state.queue.drain(..count).unzip())
        };
        let Some(address) = node.cluster.peer_address(&node.image(), to) else { return };
        let idle = idle.and_then(|idle| idle.reuse(&address));
        let mut peer = idle.unwrap_or_else(|| node.cluster.peer(to, address, C::CLIENT_ID));
        let targets: Option<Vec<Partitions>> = calls.iter().map(|call| call.targets().cloned()).collect();
        let request = C::request(calls);
        let response = tokio::select! {
            biased;
            response = peer.call(&request, C::VERSION, C::timeout(node)) => response,
            () = deposed(node, to, targets.as_deref()) => return,
        };
        match response {
            Ok(response) => {
                self.lock().idle.push(Idle::new(peer));
                // A caller may have been cancelled.
                senders.into_iter().zip(C::results(response)).for_each(|(sender, result)| drop(sender.send(result)));
            }
            Err(error) => {
                // The other connections have most likely failed in the same way.
                self.lock().idle.clear();
                tracing::debug!(broker = to.get(), api = ?<C::Request as Request>::KEY, %error, "{}", C::FAILED);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, LaneState<C>> {
        lock(&self.state)
    }
}

/// Returns once the metadata shows that `id` is fenced, or leads none of `targets`. While it leads any, a retry could overtake the request.
async fn deposed(node: &NodeContext, id: BrokerId, targets: Option<&[Partitions]>) {
    loop {
        node.os.clock.sleep(LIVENESS_CHECK).await;
        let image = node.image();
        let leads = |topic: &str, index| image.partition(topic, index).is_some_and(|partition| partition.leader == Some(id));
        let leads_any = |all: &[Partitions]| all.iter().flatten().any(|(topic, indexes)| indexes.iter().any(|index| leads(topic, *index)));
        if image.broker(id).is_none_or(|registered| registered.fenced) || !targets.is_none_or(leads_any) {
            return;
        }
    }
}
