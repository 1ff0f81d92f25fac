//! Background work on hosted partitions: opening and removing them, retention, compaction and moves between log directories.

pub mod cleaner;
pub mod hosting;
pub mod mover;
pub mod retention;

use std::sync::Arc;

use self::cleaner::Cleaner;
use self::hosting::Hosting;
use self::mover::Mover;
use self::retention::Housekeeping;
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
}
