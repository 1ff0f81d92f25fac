//! The obstacles to a node's stop, without those that the operator accepts. `can-stop` and `rolling-restart` share its flags.

use milena_admin::health::{self, ClusterView, Finding};

#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct Accepted {
    /// Accept the outage of a quorum or of partitions that cannot tolerate the loss of any node, such as those with one replica.
    #[arg(long)]
    allow_downtime: bool,
    /// Accept that a node starts with security files that it has refused to reload, such as a certificate with other names.
    #[arg(long)]
    allow_security_change: bool,
}

impl Accepted {
    pub(super) fn obstacles(self, view: &ClusterView, id: i32) -> Vec<Finding> {
        let mut obstacles = health::can_stop(view, id, self.allow_downtime);
        let accepted = view.nodes.get(&id).filter(|_| self.allow_security_change).and_then(health::security_obstacle);
        obstacles.retain(|obstacle| Some(obstacle) != accepted.as_ref());
        obstacles
    }

    pub(super) fn without_downtime(self) -> Self {
        Self { allow_downtime: false, ..self }
    }
}
