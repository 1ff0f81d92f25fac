//! The bugs that the simulation must find: by name, what each breaks, and in which world it shows.
//!
//! Most leave out a call to the disk, which [`SimDisk::leave_out`] does without a line in what ships; the others break a rule of the engine where
//! [`milena_engine::planted`] is asked, which takes the feature `planted`.
//!
//! A new mechanism of storage brings its bugs here; one that nothing finds within [`SEEDS_MAX`] seeds is a hole in the simulation.

use milena_engine::planted::Planted;
use milena_os::disk::sim::{Operation, SimDisk};

use crate::world::World;

/// Seeds within which each must be found.
pub const SEEDS_MAX: u64 = 500;

/// A bug on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bug {
    pub name: &'static str,
    /// What is forgotten.
    pub what: &'static str,
    pub world: World,
    how: How,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum How {
    /// Calls of a kind are left out where the path contains one of these strings, which `|` separates.
    LeftOut(Operation, &'static str),
    /// A line of the engine or the broker goes wrong.
    Line(Planted),
}

/// This build has no lines that could go wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotCompiledIn;

const fn left_out(name: &'static str, what: &'static str, world: World, operation: Operation, path: &'static str) -> Bug {
    Bug { name, what, world, how: How::LeftOut(operation, path) }
}

const fn line(name: &'static str, what: &'static str, world: World, planted: Planted) -> Bug {
    Bug { name, what, world, how: How::Line(planted) }
}

impl Bug {
    /// The bugs of the single-node worlds.
    pub const ALL: [Self; 20] = [
        left_out("acknowledge-before-sync", "the journal's writes are not synced", World::Broker, Operation::Sync, "/milena-journal."),
        left_out("skip-directory-sync", "no directory is synced", World::Log, Operation::SyncDirectory, "/"),
        line("trust-indexes", "recovery keeps indexes as they are", World::Log, Planted::TrustIndexes),
        line("trust-snapshot", "recovery takes a snapshot of producers beyond what is left", World::Log, Planted::TrustSnapshot),
        line("snapshot-one-batch", "a snapshot knows the last batch of a producer alone", World::Broker, Planted::SnapshotOneBatch),
        line("trust-resume-point", "recovery goes on from a resume point beside a rotten index", World::Log, Planted::TrustResumePoint),
        line("trust-closed-log", "a start believes what an earlier stop knew of a changed folder", World::Log, Planted::TrustClosedLog),
        line("trust-failed-sync", "recovery takes for written what a failed sync has left in memory", World::Log, Planted::TrustFailedSync),
        line("keep-behind-cut", "recovery keeps segments behind a torn batch or a gap", World::Log, Planted::KeepBehindCut),
        line("replay-torn", "the journal's torn entries are replayed", World::Broker, Planted::ReplayTorn),
        line("replay-nothing", "the journal is not replayed", World::Broker, Planted::ReplayNothing),
        line(
            "recycle-early",
            "a file of the journal is written again before its partitions are synced",
            World::Broker,
            Planted::RecycleEarly,
        ),
        line("read-back-unsynced", "what a start reads back counts as committed", World::Broker, Planted::ReadBackUnsynced),
        left_out("checkpoint-before-sync", "the recovery point passes what is not synced", World::Log, Operation::Sync, ".log"),
        left_out(
            "forget-log-start",
            "a log start that was moved is not noted",
            World::Log,
            Operation::Rename,
            "/log-start-offset-checkpoint",
        ),
        left_out(
            "forget-deletion",
            "the same, behind DeleteRecords",
            World::Broker,
            Operation::Rename,
            "/log-start-offset-checkpoint|/milena-log-marks",
        ),
        left_out("forget-cut", "a torn tail is not cut off the file", World::Log, Operation::SetLength, ".log"),
        left_out("forget-epochs", "leader epochs are not noted", World::Log, Operation::Rename, "/leader-epoch-checkpoint"),
        left_out("swap-unsynced", "a compacted segment takes its place unsynced", World::Log, Operation::Sync, ".log.cleaned"),
        left_out("metadata-unsynced", "the metadata log is not synced", World::Broker, Operation::Sync, "/__cluster_metadata-0/0000"),
    ];

    /// The bugs that only a cluster shows.
    pub const REPLICATION: [Self; 6] = [
        line("commit-ignores-followers", "the high watermark does not wait for followers", World::Cluster, Planted::CommitIgnoresFollowers),
        line("skip-truncation", "a follower keeps a divergent tail", World::Cluster, Planted::SkipTruncation),
        line("ack-after-resign", "a deposed leader acknowledges waiting appends", World::Cluster, Planted::AckAfterResign),
        line("fetch-before-durable", "a follower reports records before they are durable", World::Cluster, Planted::FetchBeforeDurable),
        line("replay-truncated", "journal replay restores truncated batches", World::Cluster, Planted::ReplayTruncated),
        line("elect-outside-isr", "the controller elects a replica that is not in sync", World::Cluster, Planted::ElectOutsideIsr),
    ];

    /// The bugs in transactions, which the cluster world shows.
    pub const TRANSACTIONS: [Self; 4] = [
        line("follower-forgets-aborts", "a follower does not index aborted transactions", World::Cluster, Planted::FollowerForgetsAborts),
        line("skip-verification", "a late v1 batch opens a transaction", World::Cluster, Planted::SkipVerification),
        line("skip-markers-after-load", "a new coordinator does not send markers again", World::Cluster, Planted::SkipMarkersAfterLoad),
        line("accept-delayed-end-txn", "a delayed v2 EndTxn ends the next transaction", World::Cluster, Planted::AcceptDelayedEndTxn),
    ];

    /// The bugs of partitions that bypass the journal.
    const BYPASS: [Self; 2] = [
        left_out("bypass-unsynced", "a segment that bypasses the journal is not fsynced", World::Broker, Operation::Sync, ".log"),
        line("bypass-unnamed", "its directory entry is not fsynced", World::Broker, Planted::BypassUnnamed),
    ];

    /// The bugs in the detection and repair of damage.
    const REPAIR: [Self; 6] = [
        line("forget-short-log", "a replica that lost the end of its log does not report it", World::Cluster, Planted::ForgetShortLog),
        line("ignore-manifest", "recovery does not notice a lost or short segment", World::Cluster, Planted::IgnoreManifest),
        line("damage-is-torn-tail", "recovery cuts a log at damage to flushed data", World::Cluster, Planted::DamageIsTornTail),
        line("serve-unverified", "records from the disk are sent unverified", World::Cluster, Planted::ServeUnverified),
        line("vote-while-damaged", "a voter that lost entries elects a log without them", World::Cluster, Planted::VoteWhileDamaged),
        line("purge-alone", "compaction removes tombstones that a replica has not seen", World::Cluster, Planted::PurgeAlone),
    ];

    /// The bugs in share groups.
    const QUEUES: [Self; 4] = [
        line("forget-delivery-state", "a new leader delivers accepted jobs again", World::Cluster, Planted::ForgetDeliveryState),
        line("ignore-key-order", "a job overtakes an earlier one of its key", World::Cluster, Planted::IgnoreKeyOrder),
        line("deliver-early", "a delayed job is delivered at once", World::Cluster, Planted::DeliverEarly),
        line("skip-dead-letter", "a rejected job gets no dead letter", World::Cluster, Planted::SkipDeadLetter),
    ];

    /// The bugs in cluster links.
    const LINKS: [Self; 5] = [
        line("link-reuses-producer-ids", "a new producer gets the ID of a copied one", World::Link, Planted::LinkReusesProducerIds),
        line("link-keeps-coordinator-epochs", "copied markers fence the new coordinator", World::Link, Planted::LinkKeepsCoordinatorEpochs),
        line("link-starts-own-epoch", "a copy's log gets an epoch of the target", World::Link, Planted::LinkStartsOwnEpoch),
        line("link-ignores-history", "a copy continues after the source lost records", World::Link, Planted::LinkIgnoresHistory),
        line("link-promotes-early", "a link is promoted before its copies are complete", World::Link, Planted::LinkPromotesEarly),
    ];

    /// The bugs in tiered storage.
    const TIER: [Self; 3] = [
        line("evict-before-upload", "a replica removes segments that the store lacks", World::Tier, Planted::EvictBeforeUpload),
        line("upload-undecided", "records of open transactions are uploaded", World::Tier, Planted::UploadUndecided),
        line("forget-tier-start", "a restarted replica starts at its local records", World::Tier, Planted::ForgetTierStart),
    ];

    /// The bugs in replication through the object store.
    const TRANSIT: [Self; 2] = [
        line("reuse-transit-key", "a follower accepts the object of an earlier response", World::Cluster, Planted::ReuseTransitKey),
        line(
            "keep-after-failed-get",
            "a follower keeps a connection that lost a response",
            World::Cluster,
            Planted::KeepConnectionAfterFailedGet,
        ),
    ];

    /// The bugs in `milena.maintenance.leave.isr`.
    const LEAVING: [Self; 3] = [
        line("commit-before-removal", "commits skip a follower that is still in the ISR", World::Leave, Planted::CommitBeforeRemoval),
        line("leave-below-floor", "a follower leaves an ISR that cannot spare it", World::Leave, Planted::LeaveBelowFloor),
        line("spare-beside-hung-member", "a hung member keeps a marked follower out", World::Leave, Planted::SpareBesideHungMember),
    ];

    /// The bugs in `durability=majority`.
    const MAJORITY: [Self; 2] = [
        line(
            "one-holder-suffices",
            "recovery elects a holder that may lack committed records",
            World::Majority,
            Planted::OneHolderSuffices,
        ),
        line(
            "join-before-durable",
            "a replica joins the ISR with records that are not durable",
            World::Majority,
            Planted::JoinBeforeDurable,
        ),
    ];

    /// The bugs of every world.
    pub fn of_all_worlds() -> Vec<Self> {
        [
            &Self::ALL[..],
            &Self::REPLICATION,
            &Self::TRANSACTIONS,
            &Self::BYPASS,
            &Self::REPAIR,
            &Self::QUEUES,
            &Self::LINKS,
            &Self::TIER,
            &Self::TRANSIT,
            &Self::LEAVING,
            &Self::MAJORITY,
        ]
        .concat()
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::of_all_worlds().into_iter().find(|bug| bug.name == name)
    }

    /// Whether it needs a line that this build may not have.
    pub fn is_compiled_in(self) -> bool {
        milena_engine::planted::COMPILED_IN || matches!(self.how, How::LeftOut(..))
    }

    /// What a world does with its disk at its beginning.
    pub(crate) fn plant_in(self, disk: &SimDisk) {
        if let How::LeftOut(operation, paths) = self.how {
            paths.split('|').for_each(|path| disk.leave_out(operation, path));
        }
    }
}

/// Plants what takes a line in this thread, and takes what was planted before away.
pub(crate) fn plant_line(bug: Option<Bug>) -> Result<(), NotCompiledIn> {
    let line = bug.and_then(|bug| match bug.how {
        How::Line(line) => Some(line),
        How::LeftOut(..) => None,
    });
    plant(line)
}

#[cfg(feature = "planted")]
fn plant(line: Option<Planted>) -> Result<(), NotCompiledIn> {
    milena_engine::planted::plant(line);
    Ok(())
}

#[cfg(not(feature = "planted"))]
fn plant(line: Option<Planted>) -> Result<(), NotCompiledIn> {
    line.map_or(Ok(()), |_| Err(NotCompiledIn))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_has_a_name_of_its_own() {
        for bug in Bug::of_all_worlds() {
            assert_eq!(Bug::named(bug.name), Some(bug));
        }
    }

    /// Those that need no feature; the others are planted by CI (`cargo xtask simulate`).
    #[test]
    fn a_bug_that_is_planted_is_found() {
        for name in ["checkpoint-before-sync", "acknowledge-before-sync"] {
            let bug = Bug::named(name).expect("it is in the list");
            let found = (0..40).find(|seed| !bug.world.run_with(*seed, Some(bug)).violations.is_empty());
            assert!(found.is_some(), "{name}");
        }
    }
}
