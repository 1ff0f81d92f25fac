//! Runs the async calls of one task on the application's runtime, within the limits of each operator.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use milena_support::lock;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::caught;
use crate::topology::NodeId;
use crate::{AsyncLimits, Error, ErrorKind, Result};

type Output = Result<Box<dyn Any + Send>>;
type Call = Pin<Box<dyn Future<Output = Output> + Send>>;
/// Calls the application's closure. That is deferred until the call may start, because the closure itself may begin the work.
pub(crate) type Start = Box<dyn FnOnce() -> Call>;

/// The result of a call, once it has ended.
#[derive(Clone, Default)]
pub(crate) struct Outcome(Arc<Mutex<Option<Output>>>);

/// Dropping it cancels the calls.
pub(super) struct Calls {
    operators: BTreeMap<NodeId, Admission>,
    spawned: JoinSet<()>,
    wake: Arc<Notify>,
}

/// The calls of one operator. They start in order.
struct Admission {
    limits: AsyncLimits,
    waiting: VecDeque<(Start, Outcome)>,
    running: Arc<AtomicUsize>,
}

impl Outcome {
    pub(super) fn is_ready(&self) -> bool {
        lock(&self.0).is_some()
    }

    pub(crate) fn take<T: 'static>(&self) -> Result<T> {
        let output = lock(&self.0).take().expect("a record leaves its queue after its call has ended")?;
        Ok(*output.downcast().expect("an operator knows the type of its results"))
    }
}

impl Calls {
    pub(super) fn new(wake: Arc<Notify>) -> Self {
        Self { operators: BTreeMap::new(), spawned: JoinSet::new(), wake }
    }

    pub(super) fn add(&mut self, node: NodeId, limits: AsyncLimits, start: Start) -> Outcome {
        let operator =
            self.operators.entry(node).or_insert_with(|| Admission { limits, waiting: VecDeque::new(), running: Arc::default() });
        let outcome = Outcome::default();
        operator.waiting.push_back((start, outcome.clone()));
        outcome
    }

    /// Whether a call is waiting to start.
    pub(super) fn is_saturated(&self) -> bool {
        self.operators.values().any(|operator| !operator.waiting.is_empty())
    }

    pub(super) fn cancel(&mut self) {
        *self = Self::new(self.wake.clone());
    }

    /// Starts as many calls as the limits allow.
    pub(super) fn start(&mut self, runtime: &Handle) {
        while self.spawned.try_join_next().is_some() {}
        for Admission { limits, waiting, running } in self.operators.values_mut() {
            while let Some((start, outcome)) = waiting.pop_front_if(|_| running.load(Ordering::Acquire) < limits.concurrency) {
                running.fetch_add(1, Ordering::Relaxed);
                let (call, timeout, running, wake) = (caught(|| Ok(start())), limits.timeout, running.clone(), self.wake.clone());
                let run = async move {
                    let output = complete(call, timeout).await;
                    *lock(&outcome.0) = Some(output);
                    running.fetch_sub(1, Ordering::Release);
                    wake.notify_one();
                };
                self.spawned.spawn_on(run, runtime);
            }
        }
    }
}

/// Turns a timeout into an error, and also a panic while `call` is polled or dropped.
async fn complete(call: Result<Call>, timeout: Duration) -> Output {
    let mut call = call?;
    let polled = poll_fn(|context| caught(|| Ok(call.as_mut().poll(context))).unwrap_or_else(|panic| Poll::Ready(Err(panic))));
    let output = tokio::time::timeout(timeout, polled).await;
    caught(|| {
        drop(call);
        output.unwrap_or_else(|_| Err(Error::new(ErrorKind::Processing, format!("an async call exceeded its timeout of {timeout:?}"))))
    })
}
