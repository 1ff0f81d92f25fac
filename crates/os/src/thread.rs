//! Named threads, and the worker that does what blocks for long: syncs, reads of cold pages, deletions.
//!
//! Not here: anything on the produce or fetch path of warm data; that runs on the connection's own task.
//! Who starts a worker joins it: dropping one ends its loop once the jobs that it has are done.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use milena_support::lock;
use tokio::sync::{mpsc, oneshot};

use crate::clock::Clock;
use crate::disk::sim::SimDisk;

/// Starts a thread called `name` (the kernel shows the first 15 bytes).
pub fn spawn_named<T: Send + 'static>(name: &str, body: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(body)
}

/// Runs `task` on a thread called `name`, with timers of its own: it goes on where every thread of the caller's runtime hangs. Where time is simulated
/// nothing hangs, and it is the caller's task. Returns who waits for its end; without that it ends when it is done, or not at all.
pub fn run_apart<T: Future<Output = ()> + Send + 'static>(
    name: &str,
    clock: &Clock,
    task: T,
) -> io::Result<impl Future<Output = ()> + Send + use<T>> {
    let (ends, ended) = oneshot::channel::<()>();
    let task = async move {
        task.await;
        drop(ends);
    };
    match clock {
        Clock::Real => {
            let (tell, told) = std::sync::mpsc::sync_channel(1);
            // Made where it ends: dropping a runtime inside another one is a panic.
            let serve = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    drop(tell.send(Ok(())));
                    runtime.block_on(task);
                }
                Err(error) => drop(tell.send(Err(error))),
            };
            spawn_named(name, serve)?;
            told.recv().map_err(io::Error::other)??;
        }
        Clock::Simulated(_) | Clock::Manual(_) => drop(tokio::spawn(task)),
    }
    Ok(async move { drop(ended.await) })
}

/// Lets whoever waits for this processor have it first. Who works for long beside others says so every tenth of a millisecond: else the scheduler
/// lets it go on for a tick of the kernel, and a request that comes meanwhile waits those 4 ms.
pub fn give_way() {
    std::thread::yield_now();
}

/// Does nothing for so long. For who works in the background, and leaves the disk to others meanwhile.
pub fn pause(length: Duration) {
    if !length.is_zero() {
        std::thread::sleep(length);
    }
}

/// For fewer things than this another thread is not worth its start.
const EACH_LEAST: usize = 16;

/// Does `job` with every one of `things`, on at most so many threads: the caller's, and others called `name`. Returns what came of each, in their order.
/// Panics if a job does, once the other threads are done.
pub fn in_parallel<'a, T: Sync, D: Send>(name: &str, threads: usize, things: &'a [T], job: impl Fn(&'a T) -> D + Sync) -> Vec<D> {
    let next = AtomicUsize::new(0);
    let work = || {
        let take = || {
            let at = next.fetch_add(1, Ordering::Relaxed);
            things.get(at).map(|thing| (at, job(thing)))
        };
        std::iter::from_fn(take).collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        let more = 1..threads.min(things.len() / EACH_LEAST);
        // One that does not start leaves its share to the others.
        let start = |_| std::thread::Builder::new().name(name.to_owned()).spawn_scoped(scope, work).ok();
        let others: Vec<_> = more.filter_map(start).collect();
        let mut done = work();
        for other in others {
            done.extend(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        done.sort_unstable_by_key(|(at, _)| *at);
        done.into_iter().map(|(_, done)| done).collect()
    })
}

#[derive(Debug)]
enum Job {
    Once(Once),
    Again(Repeated),
}

impl Job {
    fn run(self) {
        let job = || match self {
            Self::Once(Once(job)) => job(),
            Self::Again(Repeated(job)) => job(),
        };
        // A job that panics loses its own result only; the thread serves on.
        let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
    }
}

struct Once(Box<dyn FnOnce() + Send>);

/// A job that is handed over again and again, without an allocation each time.
#[derive(Clone)]
pub struct Repeated(Arc<dyn Fn() + Send + Sync>);

impl Repeated {
    pub fn new(job: impl Fn() + Send + Sync + 'static) -> Self {
        Self(Arc::new(job))
    }
}

impl std::fmt::Debug for Once {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Once")
    }
}

impl std::fmt::Debug for Repeated {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Repeated")
    }
}

/// One loop over blocking jobs, in order: a thread for real, the caller itself in simulation (where nothing blocks and one thread is all there is).
#[derive(Debug)]
pub enum Worker {
    Thread(ThreadWorker),
    Inline,
}

/// The thread behind a [`Worker`] and the queue to it.
#[derive(Debug)]
pub struct ThreadWorker {
    name: String,
    jobs: Option<mpsc::Sender<Job>>,
    queue: Arc<Queue>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// A task serves the queue instead of a thread.
    simulated: bool,
}

/// Jobs, and which thread takes them.
#[derive(Debug)]
struct Queue {
    jobs: Mutex<mpsc::Receiver<Job>>,
    /// Number of the thread whose turn it is; those before it end after their job.
    thread: AtomicU64,
}

impl Queue {
    fn serve(&self, thread: u64) {
        loop {
            let next = {
                let mut jobs = lock(&self.jobs);
                if self.thread.load(Ordering::Acquire) != thread {
                    return;
                }
                jobs.blocking_recv()
            };
            let Some(job) = next else { return };
            job.run();
        }
    }

    async fn serve_with_latency(&self, disk: &SimDisk) {
        let jobs = || lock(&self.jobs);
        while let Some(job) = std::future::poll_fn(|context| jobs().poll_recv(context)).await {
            let latency = disk.next_latency();
            if !latency.is_zero() {
                tokio::time::sleep(latency).await;
            }
            job.run();
        }
    }
}

/// The worker has stopped, or the job panicked; either way it has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the job ended without a result")]
pub struct JobLost;

impl Worker {
    /// `depth`: how many jobs may wait before [`Worker::run`] waits as well.
    pub fn start(name: &str, depth: usize) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel::<Job>(depth.max(1));
        let queue = Arc::new(Queue { jobs: Mutex::new(queue), thread: AtomicU64::new(0) });
        let serving = Arc::clone(&queue);
        let thread = spawn_named(name, move || serving.serve(0))?;
        Ok(Self::Thread(ThreadWorker {
            name: name.to_owned(),
            jobs: Some(jobs),
            queue,
            thread: Mutex::new(Some(thread)),
            simulated: false,
        }))
    }

    /// A task of the current runtime that runs each job after the latency of `disk`. Dropping it does not wait for queued jobs.
    pub(crate) fn simulated(name: &str, depth: usize, disk: Arc<SimDisk>) -> Self {
        let (jobs, queue) = mpsc::channel::<Job>(depth.max(1));
        let queue = Arc::new(Queue { jobs: Mutex::new(queue), thread: AtomicU64::new(0) });
        let serving = Arc::clone(&queue);
        drop(tokio::spawn(async move { serving.serve_with_latency(&disk).await }));
        Self::Thread(ThreadWorker { name: name.to_owned(), jobs: Some(jobs), queue, thread: Mutex::new(None), simulated: true })
    }

    /// Another thread does what waits and what comes: the job under way may never return. If it does, its thread ends; nobody waits for it.
    pub fn replace_thread(&self) -> io::Result<()> {
        let Self::Thread(worker) = self else { return Ok(()) };
        if worker.simulated {
            // Simulated jobs are late but never hang.
            return Ok(());
        }
        let mut thread = lock(&worker.thread);
        let number = worker.queue.thread.fetch_add(1, Ordering::AcqRel) + 1;
        let serving = Arc::clone(&worker.queue);
        *thread = Some(spawn_named(&worker.name, move || serving.serve(number))?);
        Ok(())
    }

    /// Runs `job` on the worker, after those before it.
    ///
    /// Errors: [`JobLost`] if the job panicked or the worker has stopped.
    /// A caller that stops waiting does not stop the job.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Result<T, JobLost> {
        match self {
            Self::Inline => Ok(job()),
            Self::Thread(worker) => {
                let (reply, answer) = oneshot::channel();
                let jobs = worker.jobs.as_ref().ok_or(JobLost)?;
                let job = Once(Box::new(move || {
                    let _ = reply.send(job()); // who no longer waits needs no answer
                }));
                jobs.send(Job::Once(job)).await.map_err(|_| JobLost)?;
                answer.await.map_err(|_| JobLost)
            }
        }
    }

    /// Hands `job` over without waiting for it. Errors: [`JobRefused`] if the queue is full or the worker has stopped.
    pub fn try_hand_over<J: FnOnce() + Send + 'static>(&self, job: J) -> Result<(), JobRefused> {
        match self {
            Self::Inline => {
                job();
                Ok(())
            }
            Self::Thread(worker) => {
                let jobs = worker.jobs.as_ref().ok_or(JobRefused)?;
                jobs.try_send(Job::Once(Once(Box::new(job)))).map_err(|_| JobRefused)
            }
        }
    }

    /// As [`Worker::try_hand_over`], once more.
    pub fn try_repeat(&self, job: &Repeated) -> Result<(), JobRefused> {
        match self {
            Self::Inline => {
                (job.0)();
                Ok(())
            }
            Self::Thread(worker) => {
                let jobs = worker.jobs.as_ref().ok_or(JobRefused)?;
                jobs.try_send(Job::Again(job.clone())).map_err(|_| JobRefused)
            }
        }
    }
}

/// The worker's queue is full, or it has stopped: the job was not run and is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the worker takes no more jobs")]
pub struct JobRefused;

impl Drop for ThreadWorker {
    fn drop(&mut self) {
        self.jobs = None;
        let thread = self.thread.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take() {
            // Dropped by its own job, it would wait for itself.
            if thread.thread().id() != std::thread::current().id() {
                let _ = thread.join();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn disk_latency_delays_jobs_and_keeps_their_order() {
        let os = crate::Os::simulated(1);
        let latency = Duration::from_millis(40);
        os.sim_disk().unwrap().set_latency(latency..=latency);
        let (worker, done) = (os.worker("test", 4).unwrap(), Arc::new(AtomicU64::new(0)));
        let (began, first) = (os.clock.monotonic(), Arc::clone(&done));
        worker.try_hand_over(move || first.store(7, Ordering::Release)).unwrap();
        assert_eq!(done.load(Ordering::Acquire), 0);
        assert_eq!(worker.run(move || done.load(Ordering::Acquire)).await, Ok(7));
        assert_eq!(os.clock.monotonic() - began, 2 * latency);
    }

    #[tokio::test]
    async fn jobs_run_in_order_on_the_named_thread() {
        let worker = Worker::start("cold-reads", 4).expect("a thread");
        let name = worker.run(|| std::thread::current().name().map(str::to_owned)).await;
        assert_eq!(name, Ok(Some("cold-reads".to_owned())));
        assert_eq!(worker.run(|| 6 * 7).await, Ok(42));
    }

    #[test]
    fn things_are_done_by_several_threads_and_keep_their_order() {
        let things: Vec<usize> = (0..1000).collect();
        let both_came = std::sync::Barrier::new(2);
        let job = |thing: &usize| {
            if *thing < 2 {
                both_came.wait();
            }
            thing * 2
        };
        assert_eq!(in_parallel("two", 2, &things, job), things.iter().map(|thing| thing * 2).collect::<Vec<_>>());
        assert_eq!(in_parallel("none", 2, &[], |thing: &usize| *thing), [0_usize; 0]);
    }

    #[tokio::test]
    async fn a_panic_loses_one_job_only() {
        let worker = Worker::start("syncs", 4).expect("a thread");
        let lost: Result<(), _> = worker.run(|| panic!("on purpose")).await;
        assert_eq!(lost, Err(JobLost));
        assert_eq!(worker.run(|| 1).await, Ok(1));
    }

    #[tokio::test]
    async fn a_full_queue_refuses() {
        let worker = Worker::start("deletes", 1).expect("a thread");
        let (release, wait) = std::sync::mpsc::channel::<()>();
        let (started, running) = oneshot::channel();
        worker
            .try_hand_over(move || {
                let _ = started.send(());
                let _ = wait.recv();
            })
            .expect("the first job starts");
        running.await.expect("the first job runs");
        worker.try_hand_over(|| {}).expect("one may wait");
        assert_eq!(worker.try_hand_over(|| {}), Err(JobRefused));
        drop(release);
    }

    #[tokio::test]
    async fn another_thread_goes_on_where_one_hangs() {
        let worker = Worker::start("housekeeping", 4).expect("a thread");
        assert_eq!(worker.run(|| 1).await, Ok(1));
        worker.replace_thread().expect("a thread");
        assert_eq!(worker.run(|| 2).await, Ok(2), "the first was idle");
        let (release, wait) = std::sync::mpsc::channel::<()>();
        worker.try_hand_over(move || _ = wait.recv()).expect("it takes jobs");
        let mut waits = Box::pin(worker.run(|| 3));
        assert!(tokio::time::timeout(std::time::Duration::from_millis(20), &mut waits).await.is_err());
        worker.replace_thread().expect("a thread");
        assert_eq!((waits.await, worker.run(|| 4).await), (Ok(3), Ok(4)));
        drop(worker);
        drop(release);
    }

    #[tokio::test]
    async fn inline_runs_at_once() {
        assert_eq!(Worker::Inline.run(|| 5).await, Ok(5));
    }
}
