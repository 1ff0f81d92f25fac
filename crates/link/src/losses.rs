//! Builds the report of what the copies lack, from the last round and from what the driver remembers of earlier ones.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_engine::metadata::links::{Link, LinkState};
use milena_engine::types::Monotonic;
use milena_reports::health::SCHEMAS_TOPIC;
use milena_reports::link::losses::{Currency, Losses, OpenTransaction};
use milena_reports::link::{Finding, FindingKind, PartitionStatus};
use milena_support::CollectByInsert;

use super::driver::Driver;
use super::overdue::Overdue;
use super::survey::Survey;

/// The report of a round that ended longer ago than this is no longer exact.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(5);
/// A stored report shortens a long line.
const NAMES_PER_NOTE: usize = 8;

/// What a round without the source cannot find again.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// When the source last listed its topics.
    pub(crate) listed_at: Option<Monotonic>,
    pub(crate) groups: Option<Check>,
    pub(crate) acls: Option<Check>,
    pub(crate) users: Option<Check>,
    /// The users that have a SCRAM password in the source, once it has listed them.
    pub(crate) source_users: Option<BTreeSet<String>>,
    /// The groups that have committed a higher offset here than in the source.
    pub(crate) groups_ahead: BTreeSet<String>,
    /// The findings that need an operator, without the stops, which each partition's history has.
    findings: BTreeSet<(FindingKind, String)>,
    /// The report of this driver's failover, in case the controller could not store it.
    pub(crate) failover: Option<Losses>,
    /// The expired records when this driver ended the link. The command may need several attempts to learn of that end.
    pub(crate) overdue: Overdue,
}

/// The last comparison of one subject that has come to an end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Check {
    began_at: Monotonic,
    is_complete: bool,
}

impl Check {
    /// `findings` are those of the comparison, and `kind` is that of the subject.
    pub(crate) fn of(began_at: Monotonic, findings: &[Finding], kind: FindingKind) -> Self {
        Self { began_at, is_complete: findings.iter().all(|finding| finding.kind != kind) }
    }
}

impl Memory {
    /// Keeps the lasting `findings` of a round, and adds the earlier ones to them if the round had no source.
    pub(crate) fn exchange_findings(&mut self, findings: &mut Vec<Finding>, has_source: bool) {
        let lasting: BTreeSet<_> = findings.iter().filter(|it| is_problem(it)).map(|it| (it.kind, it.message.clone())).collect_by_insert();
        if !has_source {
            findings.extend(self.findings.difference(&lasting).map(|(kind, message)| Finding::new(*kind, message)));
        } else if findings.iter().all(|finding| !finding.kind.is_temporary()) {
            self.findings.clear();
        }
        self.findings.extend(lasting);
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        self.findings.iter().map(|(kind, message)| Finding::new(*kind, message)).collect()
    }
}

impl Driver {
    /// `partitions` are the statuses of `survey`. `None` after a promotion.
    pub(crate) fn losses(&self, link: &Link, survey: &Survey, partitions: &[PartitionStatus], findings: &[Finding]) -> Option<Losses> {
        match link.state {
            LinkState::Promoted => None,
            LinkState::FailingOver | LinkState::FailedOver => self.failover_report(link),
            LinkState::Active | LinkState::Paused | LinkState::Frozen => Some(self.present_losses(link, survey, partitions, findings)),
        }
    }

    /// Names what is normal during a migration, but a fault in a standby. The link cannot tell which of the two it serves.
    pub(crate) fn standby_notes(&self) -> Vec<String> {
        let users = name_lists(&self.surplus_users())
            .map(|names| format!("these users have a password only here: {names}; if the source has deleted one, delete it here too"));
        let groups = name_lists(&self.memory.groups_ahead).map(|names| {
            format!(
                "these groups have read further here than in the source: {names}; one that has not moved here will skip records, so stop \
                 it here and run `milena consumer-groups --delete-offsets` for its topics"
            )
        });
        users.chain(groups).collect()
    }

    pub(crate) fn failover_report(&self, link: &Link) -> Option<Losses> {
        self.memory.failover.clone().or_else(|| serde_json::from_str(&self.node.image().link_report(&link.name)).ok())
    }

    /// For a dry run, which does not ask the source: the last round's report if it is recent, because that round has the source's ends.
    pub(crate) fn last_losses(&self, without_source: Losses) -> Losses {
        let last = self.handle.overview.borrow().clone().filter(|last| self.node.monotonic() - last.ended_at <= STALE_AFTER);
        let Some(mut losses) = last.and_then(|last| last.losses.clone()) else { return without_source };
        losses.open_transactions = without_source.open_transactions;
        losses
    }

    pub(crate) fn present_losses(&self, link: &Link, survey: &Survey, partitions: &[PartitionStatus], findings: &[Finding]) -> Losses {
        let now = self.node.monotonic();
        let mut losses = Losses::of(partitions);
        if !survey.has_source() {
            // The source may have gained topics or partitions since.
            let unlisted_ms = self.memory.listed_at.map(|at| millis(now - at).max(1));
            losses.behind_ms = losses.behind_ms.zip(unlisted_ms).map(|(copies_ms, unlisted_ms)| copies_ms.max(unlisted_ms));
            losses.offsets = losses.offsets.or_more();
        }
        // Such a finding names a topic or a partition without a copy.
        if findings.iter().any(|finding| finding.kind == FindingKind::Topics) {
            losses.behind_ms = None;
            losses.offsets = losses.offsets.or_more();
        }
        losses.open_transactions = open_transactions(survey);
        losses.problems = findings.iter().filter(|finding| is_problem(finding)).map(|finding| finding.message.clone()).collect();
        losses.problems.extend(self.standby_notes());
        losses.groups = currency(self.memory.groups, now);
        losses.acls = if link.spec.copies_acls { currency(self.memory.acls, now) } else { Currency::NotCopied };
        losses.users = currency(self.memory.users, now);
        losses.schemas = match partitions.iter().find(|row| row.topic == SCHEMAS_TOPIC) {
            None => Currency::NotCopied,
            Some(row) if row.is_stopped || row.known_source_end > row.copy_end => Currency::Incomplete,
            Some(row) => row.lag_ms.map_or(Currency::Unknown, |age_ms| Currency::Current { age_ms }),
        };
        losses
    }
}

fn name_lists(names: &BTreeSet<String>) -> impl Iterator<Item = String> + use<> {
    let quoted: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    Vec::from_iter(quoted.chunks(NAMES_PER_NOTE).map(|chunk| chunk.join(", "))).into_iter()
}

fn is_problem(finding: &Finding) -> bool {
    !finding.kind.is_temporary() && ![FindingKind::Note, FindingKind::Stopped].contains(&finding.kind)
}

fn currency(check: Option<Check>, now: Monotonic) -> Currency {
    match check {
        Some(check) if check.is_complete => Currency::Current { age_ms: millis(now - check.began_at) },
        Some(_) => Currency::Incomplete,
        None => Currency::Unknown,
    }
}

fn open_transactions(survey: &Survey) -> Vec<OpenTransaction> {
    let mut all = Vec::new();
    for ((topic, partition), compared) in &survey.partitions {
        for &(producer_id, first_offset) in compared.copy.iter().flat_map(|copy| &copy.open) {
            let mut open = OpenTransaction::default();
            open.topic.clone_from(topic);
            open.partition = *partition;
            open.producer_id = producer_id;
            open.first_offset = first_offset;
            all.push(open);
        }
    }
    all
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
