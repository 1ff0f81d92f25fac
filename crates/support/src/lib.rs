//! Small mechanisms that several of Milena's components share. They are not part of the offered API.

mod backoff;
mod clock;
mod collect;
mod limiter;
mod lock;

pub use backoff::Backoff;
pub use clock::wall_clock_ms;
pub use collect::{ByInsert, CollectByInsert};
pub use limiter::{Counts, Limiter};
pub use lock::lock;
