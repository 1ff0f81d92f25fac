//! Runs blocking library calls on a bounded number of threads.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use tokio::sync::{Semaphore, oneshot};

use super::KerberosError;

/// A thread lives for one call, so an idle client has none, and shutdown never waits for an unresponsive KDC.
#[derive(Debug)]
pub(super) struct Threads(AssertUnwindSafe<Arc<Semaphore>>);

impl Threads {
    pub(super) fn new(limit: usize) -> Self {
        // A panic returns its permit, so it leaves the semaphore consistent.
        Self(AssertUnwindSafe(Arc::new(Semaphore::new(limit))))
    }

    /// Callers wait in order. A call that has begun counts against the limit until it returns, even if its caller stops waiting.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> Result<T, KerberosError> + Send + 'static,
    ) -> Result<T, KerberosError> {
        let failed = |error: &dyn std::fmt::Display| KerberosError { reason: format!("the Kerberos thread: {error}"), is_transient: true };
        let permit = Arc::clone(&*self.0).acquire_owned().await.map_err(|error| failed(&error))?;
        let (sender, result) = oneshot::channel();
        let body = move || drop((sender.send(call()), permit));
        std::thread::Builder::new().name("kerberos".to_owned()).spawn(body).map_err(|error| failed(&error))?;
        result.await.map_err(|error| failed(&error))?
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;
    use std::task::{Context, Waker};
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_abandoned_call_counts_until_it_returns() {
        let (threads, mut context) = (Threads::new(1), Context::from_waker(Waker::noop()));
        let ((release, hang), (report, ran)) = (mpsc::channel::<()>(), mpsc::channel());
        assert!(pin!(threads.run(move || Ok(hang.recv()))).poll(&mut context).is_pending());
        let mut second = pin!(threads.run(move || Ok(report.send(std::thread::current().name().map(str::to_owned)))));
        assert!(second.as_mut().poll(&mut context).is_pending());
        assert!(ran.recv_timeout(Duration::from_millis(50)).is_err());
        drop(release);
        while second.as_mut().poll(&mut context).is_pending() {
            std::thread::yield_now();
        }
        assert_eq!(ran.recv().unwrap().as_deref(), Some("kerberos"));
    }
}
