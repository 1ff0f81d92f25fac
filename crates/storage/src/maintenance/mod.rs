//! Background work on hosted partitions: opening and removing them, retention, compaction, the scrub, tiering and moves between log directories.

pub mod cleaner;
#[doc(hidden)]
pub mod fixture;
pub mod full_disk;
pub mod held_segments;
pub mod held_topics;
pub mod hosting;
pub mod mover;
pub mod opening;
pub mod retention;
pub mod scrub;
mod second_clock;
mod second_opinion;
mod shared_directories;
pub mod strays;
pub mod tiering;

use std::sync::Arc;

use milena_control::cluster::NodeContext;

use self::cleaner::Cleaner;
use self::hosting::Hosting;
use self::mover::Mover;
use self::retention::Housekeeping;
use self::scrub::Scrub;
use crate::replica::Replicas;

/// The state of a broker's background work on its [`Replicas`].
#[derive(Debug)]
pub struct Maintenance {
    pub node: Arc<NodeContext>,
    pub replicas: Arc<Replicas>,
    pub housekeeping: Housekeeping,
    pub cleaner: Cleaner,
    pub mover: Mover,
    pub(crate) hosting: Hosting,
    pub scrub: Scrub,
}
