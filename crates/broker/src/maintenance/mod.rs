//! Background work on hosted partitions: opening and removing them, retention, compaction, the scrub, tiering and moves between log directories.

pub mod cleaner;
#[doc(hidden)]
pub mod fixture;
pub(crate) mod full_disk;
pub(crate) mod held_segments;
pub(crate) mod held_topics;
pub mod hosting;
pub mod mover;
pub(crate) mod opening;
pub mod retention;
pub(crate) mod scrub;
mod second_clock;
mod second_opinion;
mod shared_directories;
pub(crate) mod strays;
pub(crate) mod tiering;

use std::sync::Arc;

use self::cleaner::Cleaner;
use self::hosting::Hosting;
use self::mover::Mover;
use self::retention::Housekeeping;
use self::scrub::Scrub;
use crate::cluster::NodeContext;
use crate::replica::Replicas;

/// The state of a broker's background work on its [`Replicas`].
#[derive(Debug)]
pub struct Maintenance {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) replicas: Arc<Replicas>,
    pub housekeeping: Housekeeping,
    pub cleaner: Cleaner,
    pub mover: Mover,
    pub(crate) hosting: Hosting,
    pub(crate) scrub: Scrub,
}
