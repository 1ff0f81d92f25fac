//! The health model behind `milena cluster status`, `can-stop`, `doctor`, the console, `/ready` and the health metrics.
//!
//! `milena_admin::health::collect` gathers a [`ClusterView`] from the brokers. [`assess`], [`can_stop`] and [`rejoin_obstacles`] are pure functions of a
//! view, so a node applies the same rules to the view that it builds from its own state.
//!
//! Invariants
//! - H1: collection does not need an active controller.
//! - H2: a broker that does not respond is neither a leader nor in sync, whatever the metadata says.
//! - H3: whatever could not be collected is a [`Gap`], and a view with a gap is never healthy.
//!
//! Reading order: `view` and `finding`; `rules` and `restart`; `report` (what nodes send).

mod finding;
mod registry;
mod report;
mod restart;
mod rules;
#[cfg(test)]
mod tests;
mod view;
pub mod wording;

pub use self::finding::{Finding, Health, Severity, Status};
pub use self::registry::{RegistryHealth, SCHEMAS_TOPIC, deleted_schemas, held_schema_topics};
pub use self::report::{
    AclsWithoutEffect, BrokenLink, ClusterReport, CommitDelay, DiskReport, FailedLookup, HealthOptions, HealthResponse, NodeReport,
    RefusedReload, Registration, RetentionWait, VoterProbe,
};
pub use self::restart::{can_stop, rejoin_obstacles, security_obstacle};
pub use self::rules::{Assessor, assess};
pub use self::view::{BrokerView, ClusterView, Contact, Gap, NodeState, NodeView, PartitionView, QuorumView, TopicView, VoterView};
