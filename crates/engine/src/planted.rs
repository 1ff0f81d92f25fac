//! Bugs on purpose: rules that this house holds, each of which can be broken to see whether the simulation notices.
//!
//! Compiled in by the feature `planted` alone, which only the simulator turns on; the binary refuses to be built with it. Without it
//! [`Planted::is_on`] is a constant, and a line that asks costs nothing. One bug at a time, per thread: a world of the simulator runs in one.
//!
//! Not here: bugs that leave out a call to the disk, which need no line of ours (`sim/src/planted.rs` has all of them, by name).

/// A rule that is broken where the code asks for it. Each is asked for in one place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Planted {
    /// Recovery keeps the index files of a segment that it has read, as they are (L5).
    TrustIndexes,
    /// Recovery takes the newest snapshot of the producers, also one that tells of batches that were lost.
    TrustSnapshot,
    /// A snapshot of the producers knows the last batch of each, not those before it that may be sent again.
    SnapshotOneBatch,
    /// Recovery goes on from a resume point although the index beside it says otherwise.
    TrustResumePoint,
    /// A log is taken as a clean stop knew it although its folder has changed since.
    TrustClosedLog,
    /// Recovery takes what it finds in memory for written, also where a sync has failed.
    TrustFailedSync,
    /// Recovery keeps the segments behind a torn batch (L9).
    KeepBehindCut,
    /// A frame of the journal is taken for whole although its checksum says that it is torn.
    ReplayTorn,
    /// A file of the journal is written again although a partition in it is not synced (J3).
    RecycleEarly,
    /// The journal is not replayed beyond what recovery found.
    ReplayNothing,
    /// What recovery read back, and the journal does not hold, counts as committed without a sync.
    ReadBackUnsynced,
    /// A leader commits without waiting for its followers (R5).
    CommitIgnoresFollowers,
    /// A follower does not report the epoch of its last record, so it keeps a divergent tail (R6).
    SkipTruncation,
    /// A deposed leader acknowledges the appends that were waiting (R3).
    AckAfterResign,
    /// A follower reports records that are not on stable storage yet.
    FetchBeforeDurable,
    /// Journal replay brings truncated batches back (J4).
    ReplayTruncated,
    /// The controller elects a replica that is neither in sync nor eligible.
    ElectOutsideIsr,
    /// A follower does not index aborted transactions.
    FollowerForgetsAborts,
    /// A partition leader opens a v1 transaction without asking the coordinator.
    SkipVerification,
    /// A coordinator that loads a decided transaction completes it without sending its markers again (T3).
    SkipMarkersAfterLoad,
    /// A v2 EndTxn of the previous epoch ends the ongoing transaction (T4).
    AcceptDelayedEndTxn,
    /// The fsync of a segment that bypasses the journal leaves out its directory entry.
    BypassUnnamed,
    /// A replica whose log ends below its marks does not report it.
    ForgetShortLog,
    /// Recovery does not compare the segments with the manifest.
    IgnoreManifest,
    /// Recovery cuts the log at damage below the synced mark, and forgets what followed.
    DamageIsTornTail,
    /// Data from the disk is sent without verifying it.
    ServeUnverified,
    /// A voter that lost entries votes as if it had never held them.
    VoteWhileDamaged,
    /// Compaction removes tombstones and markers without asking the other replicas.
    PurgeAlone,
    /// A leader that loads a share partition ignores the stored state of the records after its start offset.
    ForgetDeliveryState,
    /// A record is delivered while an earlier one holds its key.
    IgnoreKeyOrder,
    /// A delayed record is delivered at once.
    DeliverEarly,
    /// A rejected record is finished without its dead letter.
    SkipDeadLetter,
    /// The target of a link allocates producer IDs that occur in the copies (K3).
    LinkReusesProducerIds,
    /// A promoted cluster's transaction coordinators keep epochs below those of the copied markers.
    LinkKeepsCoordinatorEpochs,
    /// The leader of a copy starts its own epoch in the log.
    LinkStartsOwnEpoch,
    /// A link continues a copy although the source has replaced its last records.
    LinkIgnoresHistory,
    /// A link is promoted before its copies are complete.
    LinkPromotesEarly,
    /// A replica removes local segments that the manifest does not list yet.
    EvictBeforeUpload,
    /// A leader uploads records of open transactions.
    UploadUndecided,

    /// The log marks do not record that a log starts in the tier.
    ForgetTierStart,
    /// All responses that go through the object store have the same key.
    ReuseTransitKey,
    /// A follower keeps its connection after it could not read a response from the object store.
    KeepConnectionAfterFailedGet,
    /// A leader stops waiting for a leaving follower before its removal is published (R10).
    CommitBeforeRemoval,
    /// A marked follower leaves an ISR that is too small to spare it (R11).
    LeaveBelowFloor,
    /// A member that hangs counts among those that make a marked follower spare (R12).
    SpareBesideHungMember,
    /// Recovery trusts one holder of a topic with `durability=majority`.
    OneHolderSuffices,
    /// A replica joins the ISR with records that it has only written (R13).
    JoinBeforeDurable,
}

/// Whether this build can plant bugs.
pub const COMPILED_IN: bool = cfg!(feature = "planted");

impl Planted {
    /// Whether the rule is broken in this thread.
    #[cfg(not(feature = "planted"))]
    #[inline(always)]
    pub const fn is_on(self) -> bool {
        false
    }

    /// Whether the rule is broken in this thread.
    #[cfg(feature = "planted")]
    pub fn is_on(self) -> bool {
        ON.get() == Some(self)
    }
}

#[cfg(feature = "planted")]
thread_local! {
    static ON: std::cell::Cell<Option<Planted>> = const { std::cell::Cell::new(None) };
}

/// Breaks a rule in this thread, or none.
#[cfg(feature = "planted")]
pub fn plant(bug: Option<Planted>) {
    ON.set(bug);
}
