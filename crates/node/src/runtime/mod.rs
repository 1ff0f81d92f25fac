//! Primitives that every layer uses: memory admission, wake-ups, shutdown, and the current metadata image and options.

pub mod admission;
pub mod background;
pub mod caught;
pub mod compression;
pub mod dial;
pub mod dirty_flag;
pub mod disk_turns;
pub mod image;
pub(crate) mod interval;
pub mod io_tracker;
pub mod letter_case;
pub mod memory_limit;
pub mod options;
pub mod peer;
pub mod reachability;
pub mod refusal;
pub mod resolver;
pub mod security;
pub mod shutdown;
pub mod tls;
pub mod transport;
pub mod waiters;
pub mod watch;

use std::pin::Pin;

/// A future whose code is compiled in the crate that returns it.
///
/// The body of an `async fn`, and every task that it spawns, is compiled again in each crate that awaits it, at that crate's optimization
/// level. A plain function that erases the future's type prevents this; `Box::pin` inside the `async fn` does not.
pub type Compiled<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A task that appends or sends records yields after this many bytes. While a worker runs a task, no idle worker polls the sockets in its place, and
/// tokio's own budget would let a flood keep the worker for tens of milliseconds.
pub const YIELD_BYTES: usize = 512 << 10;
