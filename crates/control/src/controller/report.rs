//! What a node of the quorum reports about itself for the health model. It travels as JSON, so fields can be added.

use std::collections::BTreeMap;

use milena_config::broker::AUDIT_ENABLE;
use milena_engine::metadata::advertised_features;
use milena_engine::types::BrokerId;
use milena_reports::health::{DiskReport, NodeReport};
use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};

use super::Controller;

/// The response to a `Report` request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct VoterReport {
    pub(super) node: NodeReport,
    /// The node has lost acknowledged entries (K5).
    pub(super) is_repairing: bool,
    /// Present on the active controller.
    pub(super) leadership: Option<Leadership>,
    /// The lowest and highest supported level of each feature.
    pub(super) features: BTreeMap<String, (i16, i16)>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Leadership {
    pub(super) epoch: i32,
    pub(super) voters: BTreeMap<i32, Progress>,
}

/// A voter as the leader sees it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// `None` if the leader has not heard from it.
    pub(super) lag: Option<i64>,
    pub(super) is_silent: bool,
}

impl Controller {
    /// The part of a node's report that does not depend on the broker role: the incarnation and the certificates.
    pub fn process_report(&self) -> NodeReport {
        let (origin, mut report) = (&self.quorum.origin, NodeReport::default());
        report.incarnation = Some(self.quorum.incarnation().to_string());
        report.version = Some(env!("CARGO_PKG_VERSION").to_owned());
        report.rack.clone_from(&self.quorum.config.rack);
        report.certificates = origin.dialer.security().certificate_lifetimes();
        report.revocation_lists = origin.dialer.security().due_revocation_lists();
        report.refused_reloads = origin.dialer.security().refused_reloads();
        report.missing_key_sets = origin.dialer.security().missing_key_sets();
        report.has_groups = origin.dialer.security().has_groups();
        report
    }

    /// The space of the metadata directory. `None` if that is one of a broker's log directories, which the quorum must not wait for (K4).
    pub fn metadata_disk(&self) -> Option<DiskReport> {
        let (config, disk) = (&self.quorum.config, &self.quorum.origin.os.disk);
        let path = &config.metadata_log_dir;
        if config.roles().broker && config.log_dirs.contains(path) {
            return None;
        }
        let mut report = DiskReport::default();
        (report.path, report.is_metadata_only) = (disk.absolute(path).display().to_string(), true);
        (report.total_bytes, report.free_bytes) = (disk.capacity_bytes(path).ok(), disk.free_bytes(path).ok());
        Some(report)
    }

    pub(super) fn voter_report(&self) -> VoterReport {
        let (quorum, mut node) = (&*self.quorum, self.process_report());
        node.disks.extend(self.metadata_disk());
        let options = quorum.applied.borrow().image.broker_levels(&quorum.config.settings, Some(BrokerId(quorum.config.node_id)));
        node.is_auditing = options.effective().get(AUDIT_ENABLE);
        let leadership = self.describe().map(|description| {
            let voters = description.voters.iter().map(|voter| {
                let lag = voter.log_end.map(|end| (description.high_watermark - end).max(0));
                (voter.id.get(), Progress { lag, is_silent: voter.since_contact.is_none_or(|since| since >= quorum.fetch_timeout()) })
            });
            Leadership { epoch: description.epoch, voters: voters.collect_by_insert() }
        });
        let features =
            advertised_features().into_iter().map(|feature| (feature.name, (feature.lowest, feature.highest))).collect_by_insert();
        VoterReport { node, is_repairing: !quorum.may_elect(quorum.store.last_log_id()), leadership, features }
    }
}
