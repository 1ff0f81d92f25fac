//! A partition replica on this broker: the engine's log and replication state behind one short lock, its files beside it.
//!
//! Deliberately not here: any rule (they are in `engine/log` and `engine/replica`), file layout and I/O (`milena_node::log`).
//!
//! Two things order what happens:
//! - the *state lock*, held for memory only; a panic under it poisons it, and the partition is out of service until it is loaded anew;
//! - the *append turn* (`turn`): batches get their offsets and places under the lock, and whoever finds the turn free writes them,
//!   his own and those that queue meanwhile, in offset order.
//!
//! Invariants: P1: bytes are written in offset order, each place once. P2: `high_watermark` and `written` only grow while in service.
//! P3: a partition whose file could not be written answers nothing more until it is loaded anew.
//!
//! Where it lies may change while it is served (`moving`): who appends has the turn, who changes files otherwise holds [`Partition::stay`],
//! readers plan anew where files were taken.
//!
//! Reading order: this file, `turn`, `durable`, `read`, `role`, `leading`, `following`, `quiet`, `linked`,
//! `rewriting`, `truncating`, `transactions`, `committed`, `syncing`, `moving`,
//! `integrity`, `verifying`, `walking`, `log_start`, `tiered`, `table`, `figures`.

pub mod committed;
mod doubt;
mod durable;
pub mod figures;
pub mod following;
mod integrity;
mod leading;
pub mod linked;
mod log_start;
pub mod moving;
pub mod name;
mod quiet;
pub mod read;
pub mod rewriting;
pub mod role;
pub(crate) mod syncing;
pub mod table;
#[cfg(test)]
mod tests;
pub(crate) mod tiered;
pub mod time;
pub mod transactions;
pub mod truncating;
pub mod turn;
pub mod verifying;
mod walking;
mod write_back;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use arc_swap::{ArcSwap, Guard};
use milena_config::TopicConfig;
use milena_config::topic_config;
use milena_control::cluster::NodeContext;
use milena_engine::journal::compression::Attempts;
use milena_engine::journal::route::Route;
use milena_engine::log::transactions::TransactionError;
use milena_engine::log::verified::Verified;
use milena_engine::log::{self, AbortedTransaction, ClosedLog, Durability, Log, LogOptions, ProducerError, ResumePoint};
use milena_engine::replica::integrity::Integrity;
use milena_engine::replica::leader::{self, Leader, TooFewReplicas, UpTo};
use milena_engine::replica::link::LinkMode;
use milena_engine::replica::state::Replica;
use milena_engine::replica::view::View;
use milena_engine::types::{LeaderEpoch, Now, Offset, PartitionIndex, Timestamp, TopicId, Waiter};
use milena_node::log::PartitionFiles;
use milena_node::log::closing::Left;
use milena_node::runtime::io_tracker::UnderWay;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::batch::TimestampType;
use milena_protocol::batch::validate::Checked;
use milena_support::lock;

use self::moving::{Moving, Stays};
use self::rewriting::{Repair, Rewrite};
use self::role::Status;
use self::transactions::Origin;
use self::turn::{Place, Turn, Turns};
use crate::replica::Replicas;
use crate::replica::append_watchdog::AppendCount;
use crate::replica::journal::Journal;
use crate::replica::log_dirs::{Opened, Standing};
use crate::replica::space::AtomicPressure;

/// A partition replica on this broker.
#[derive(Debug)]
pub struct Partition {
    pub topic: name::TopicName,
    /// Stands for the topic in the names of directories and in the checkpoint files (`engine/metadata/labels`).
    pub(crate) stored_name: Arc<str>,
    pub topic_id: TopicId,
    pub index: PartitionIndex,
    /// `durability=power-safe`: appends become durable in a journal.
    journaled: bool,
    site: ArcSwap<Site>,
    stays: Stays,
    /// Its way to another directory.
    moving: Mutex<Option<Arc<Moving>>>,
    state: Mutex<State>,
    /// Tells whether an append hangs.
    pub append_count: AppendCount,
    /// Copies for those who only look; they never run ahead of the state.
    high_watermark: AtomicI64,
    log_end: AtomicI64,
    log_start: AtomicI64,
    /// Where the partition starts if that is below `log_start`.
    tier_start: AtomicI64,
    durable_end: AtomicI64,
    /// Whether appends go to the journal.
    routing: Mutex<Route>,
    /// Only the holder of the append turn uses it.
    pub(super) compression_attempts: Mutex<Attempts>,
    /// 0: in service; else the number of an `OutOfService`.
    out_of_service: AtomicU8,
    /// Where the last compaction ended; -1: there was none.
    cleaned_to: AtomicI64,
    /// The recovery point that the directory's checkpoint says.
    checkpointed: AtomicI64,
    /// Where its next recovery may begin inside a segment: everything below is synced.
    resume: Mutex<Option<Arc<ResumePoint>>>,
    /// Bytes that went out to consumers since the start.
    sent_bytes: AtomicU64,
    /// Segments below this offset are being compacted, and stay out of the manifest.
    unlisted_below: AtomicI64,
    /// That of its log directory.
    pressure: AtomicPressure,
    /// It has refused the leader's records for lack of space.
    stalled: AtomicBool,
    /// Threads that sync in the background do so one after another: none counts what another has taken and not yet written.
    syncing: Mutex<()>,
    /// Taken for the syncs themselves, also by who has the append turn.
    flushing: Mutex<()>,
    status: Status,
    /// Batches up to this end bypass the journal and are fsynced in their segment instead.
    unjournaled_end: AtomicI64,
    /// Held while its files are being truncated.
    truncating: Mutex<()>,
    /// It is out of service because a truncated copy replaces it.
    truncated: AtomicBool,
    /// Mirrors [`Integrity::unconfirmed_start`] for fetches.
    is_start_unconfirmed: AtomicBool,
    /// The log end when this process saw the topic undeleted, or -1.
    undeleted_at: AtomicI64,
    /// Mirrors [`Integrity::purged_to`] for fetches.
    purged_to: AtomicI64,
    /// Mirrors [`Integrity::copied_compacted_to`].
    copied_compacted_to: AtomicI64,
}

/// Where a partition lies.
#[derive(Debug)]
pub struct Site {
    pub files: PartitionFiles,
    /// Where appends become durable; `None` with `durability=page-cache`.
    pub(crate) journal: Option<Arc<Journal>>,
}

#[derive(Debug)]
struct State {
    log: Log,
    /// The log start once it is on disk; at or below the present one, nothing is to come.
    start_to_come: Offset,
    /// The log start that a leader last reported to this follower, and that leader's epoch.
    leader_start: (LeaderEpoch, Offset),
    replica: Replica,
    /// The published ISR has this replica, and a leader.
    is_in_sync: bool,
    integrity: Integrity,
    verified: Verified,
    /// The segments that start here got their largest timestamp from a file, and have not been checked.
    undated: Range<Offset>,
    rewrite: Option<Rewrite>,
    /// The files for a queued [`Rewrite::Repair`].
    repair: Option<Box<Repair>>,
    /// The leader has only the tier's copy of this follower's next records.
    moved_to_tier: Option<tiered::Moved>,
    /// The producer snapshot for a queued restart in the tier.
    seed: Option<Vec<u8>>,
    /// When a link last found that the copy has the options of its source.
    options_confirmed_at: Timestamp,
    /// The fetcher that waits for the last append to become durable.
    awaits_flush: Option<Waiter>,
    turn: Turn,
    /// The `.txnindex` entries, with their segments, of abort markers that are reserved and not written yet.
    unindexed_aborts: Vec<(Offset, AbortedTransaction)>,
    appended: figures::Appended,
    /// Used again for every event.
    released: leader::Effects,
    /// `Some` while this replica measures which one its commits wait for (`engine/replica/delay`).
    delay_clock: Option<milena_os::clock::Clock>,
}

/// What DeleteRecords asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StartMoves {
    /// The log start, or what it will be.
    pub start: Offset,
    /// Whether it is still to move.
    pub moves: bool,
}

/// The log starts that await their checkpoint.
#[derive(Debug, Clone, Copy)]
pub struct NotedStart {
    pub(crate) local: Offset,
    tier: Option<Offset>,
}

impl NotedStart {
    /// The partition's first offset afterwards.
    pub(crate) fn first_offset(self) -> Offset {
        self.tier.map_or(self.local, |tier| tier.min(self.local))
    }
}

/// One of the places where a partition's log lies; while it moves there are two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placed {
    pub folder: PathBuf,
    /// Of its segments.
    pub bytes: u64,
    /// Offsets that it lacks of what is served.
    pub lag: i64,
    /// Whether it is to take the other's place once it has everything.
    pub future: bool,
}

/// Why the partition cannot be used any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OutOfService {
    #[error("the partition is offline until it is reloaded: its log directory failed, or its state is uncertain")]
    Failed,
    #[error("the topic was deleted")]
    Deleted,
}

impl OutOfService {
    const fn number(self) -> u8 {
        match self {
            Self::Failed => 1,
            Self::Deleted => 2,
        }
    }
}

/// Why a batch is not appended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    #[error(transparent)]
    OutOfService(#[from] OutOfService),
    #[error(transparent)]
    TooFewReplicas(#[from] TooFewReplicas),
    #[error(transparent)]
    Refused(#[from] log::AppendError),
}

/// Why a leader's append is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LeaderAppendError {
    #[error("this broker does not lead the partition")]
    NotLeader,
    #[error("the broker's disk is full; it accepts records again when space is freed")]
    DiskFull,
    #[error("the partition is being repaired")]
    Repairing,
    #[error("the topic is a read-only copy until its cluster link is promoted")]
    Linked,
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

/// Who must have a batch before it counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// Nobody: the client awaits no answer.
    None,
    /// The leader's segment.
    Leader,
    /// Every in-sync replica; at least `min.insync.replicas` of them.
    All,
}

/// A batch that has its offsets; it counts when the high watermark reaches `counts_at`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    pub base_offset: Offset,
    /// One past its last offset. For a duplicate of a stored batch it may be reached already.
    pub counts_at: Offset,
    /// Set where the topic stamps records itself.
    pub log_append_time: Option<Timestamp>,
    pub log_start: Offset,
}

/// A validated batch.
#[derive(Debug)]
pub struct Incoming<'a> {
    pub bytes: &'a mut [u8],
    /// Where `bytes` lie in what `Turns::perform` will be handed; `None`: they are kept by the turn.
    pub at: Option<Range<usize>>,
    pub checked: &'a Checked,
    pub acks: Acks,
    pub by: Waiter,
}

/// The topic's name in the folder of `files`, which shares the allocation of `topic` if the two are equal.
fn stored_name(files: &PartitionFiles, topic: &Arc<str>) -> Arc<str> {
    let in_folder = files.folder().file_name().and_then(|name| milena_node::log::names::partition_of(name.to_str()?));
    in_folder.filter(|(name, _)| **name != **topic).map_or_else(|| Arc::clone(topic), |(name, _)| name.into())
}

impl Partition {
    /// Begins to lead what was recovered: a lone replica's high watermark is its log end.
    pub fn new(topic: Arc<str>, topic_id: TopicId, index: PartitionIndex, opened: Opened, epoch: LeaderEpoch) -> Self {
        let end = opened.log.end();
        let partition = Self::unassigned(topic, topic_id, index, (opened, Integrity::default()), end);
        partition.lead(epoch).expect("a new partition is in service");
        partition
    }

    /// The topic's name in `image`. While a publication is in progress, [`Partition::topic`] may still be one that another topic has taken.
    pub(crate) fn name_in<'a>(&'a self, image: &'a milena_engine::metadata::Image) -> &'a str {
        image.topic_or_held(self.topic_id).map_or(&*self.topic, |topic| &*topic.name)
    }

    /// A replica that neither leads nor follows until [`Partition::assign`]. `high_watermark` is the last one it knew.
    pub(crate) fn unassigned(
        topic: Arc<str>,
        topic_id: TopicId,
        index: PartitionIndex,
        (opened, integrity): (Opened, Integrity),
        high_watermark: Offset,
    ) -> Self {
        let Opened { log, files, cleaned_to, checkpointed, scanned_bytes: _, resume, journal } = opened;
        let (start, end) = (log.start(), log.end());
        let replica = Replica::new(&log, high_watermark);
        let high_watermark = replica.high_watermark();
        assert_eq!(log.acknowledgeable(), end, "R1: the high watermark counts, so it is as safe as the topic asks for");
        Self {
            stored_name: stored_name(&files, &topic),
            topic: name::TopicName::new(topic),
            topic_id,
            index,
            journaled: journal.is_some(),
            site: ArcSwap::from_pointee(Site { files, journal }),
            stays: Stays::default(),
            moving: Mutex::new(None),
            is_start_unconfirmed: AtomicBool::new(integrity.unconfirmed_start().is_some()),
            undeleted_at: AtomicI64::new(Offset::NONE.get()),
            purged_to: AtomicI64::new(integrity.purged_to().get()),
            copied_compacted_to: AtomicI64::new(integrity.copied_compacted_to().get()),
            tier_start: AtomicI64::new(integrity.tier.first_offset(Offset(i64::MAX)).get()),
            state: Mutex::new(State {
                verified: Verified::none_of(&log),
                undated: Offset::ZERO..end,
                log,
                start_to_come: Offset::ZERO,
                leader_start: (LeaderEpoch::NONE, Offset::ZERO),
                replica,
                is_in_sync: false,
                integrity,
                rewrite: None,
                repair: None,
                moved_to_tier: None,
                seed: None,
                options_confirmed_at: Timestamp::NONE,
                awaits_flush: None,
                turn: Turn::default(),
                unindexed_aborts: Vec::new(),
                appended: figures::Appended::default(),
                released: leader::Effects::default(),
                delay_clock: None,
            }),
            append_count: AppendCount::default(),
            high_watermark: AtomicI64::new(high_watermark.get()),
            log_end: AtomicI64::new(end.get()),
            log_start: AtomicI64::new(start.get()),
            durable_end: AtomicI64::new(end.get()),
            routing: Mutex::default(),
            compression_attempts: Mutex::default(),
            out_of_service: AtomicU8::new(0),
            cleaned_to: AtomicI64::new(cleaned_to.unwrap_or(Offset::NONE).get()),
            checkpointed: AtomicI64::new(checkpointed.get()),
            resume: Mutex::new(resume),
            sent_bytes: AtomicU64::new(0),
            unlisted_below: AtomicI64::new(0),
            pressure: AtomicPressure::default(),
            stalled: AtomicBool::new(false),
            syncing: Mutex::new(()),
            flushing: Mutex::new(()),
            status: Status::default(),
            unjournaled_end: AtomicI64::new(0),
            truncating: Mutex::new(()),
            truncated: AtomicBool::new(false),
        }
    }

    /// Where the last compaction ended; `None`: there was none.
    pub fn cleaned_to(&self) -> Option<Offset> {
        Some(Offset(self.cleaned_to.load(Ordering::Acquire))).filter(|offset| *offset >= Offset::ZERO)
    }

    pub(crate) fn note_cleaned(&self, to: Offset) {
        self.cleaned_to.store(to.get(), Ordering::Release);
    }

    /// The recovery point that the directory's checkpoint says: a recovery would begin there.
    pub(crate) fn checkpointed(&self) -> Offset {
        Offset(self.checkpointed.load(Ordering::Acquire))
    }

    pub(crate) fn note_checkpointed(&self, recovery_point: Offset) {
        self.checkpointed.fetch_max(recovery_point.get(), Ordering::AcqRel);
    }

    fn resume(&self) -> MutexGuard<'_, Option<Arc<ResumePoint>>> {
        lock(&self.resume)
    }

    /// Everything below the point is synced where the partition lies.
    pub(crate) fn note_resume_point(&self, point: ResumePoint) {
        *self.resume() = Some(Arc::new(point));
    }

    /// The turn of who syncs in the background.
    pub(crate) fn syncing(&self) -> MutexGuard<'_, ()> {
        lock(&self.syncing)
    }

    /// Gives a batch its offsets and its place, and stages or queues its write.
    ///
    /// `incoming.bytes` is patched in place. After this the caller performs `turns` before it awaits anything.
    /// Errors: nothing has changed.
    pub fn append(
        self: &Arc<Self>,
        now: Now,
        incoming: Incoming<'_>,
        origin: Origin,
        turns: &mut Turns,
    ) -> Result<Appended, LeaderAppendError> {
        let mut state = self.lock().map_err(AppendError::from)?;
        self.admit(&state, Some(origin))?;
        let State { log, replica, turn, appended: counted, .. } = &mut *state;
        let all = matches!(incoming.acks, Acks::All);
        if all {
            replica.accepts_acks_all().map_err(AppendError::from)?;
        }
        let leader = replica.commits();
        let verification = match origin {
            Origin::Client(verification) | Origin::Coordinator(verification) | Origin::AfterGap { verification, .. } => verification,
        };
        log.check_transaction(leader.epoch(), &incoming.checked.header, verification)?;
        let appended = match origin {
            Origin::Client(_) => log.append(now, leader.epoch(), incoming.bytes, &incoming.checked.header),
            Origin::AfterGap { end, .. } => log.append_after_failover(now, leader.epoch(), incoming.bytes, &incoming.checked.header, end),
            Origin::Coordinator(_) => log.append_unsequenced(now, leader.epoch(), incoming.bytes, &incoming.checked.header),
        };
        let appended = match appended {
            Ok(appended) => appended,
            // A repeat is answered like the first time, once its offsets count (rule 17).
            Err(log::AppendError::Producer(ProducerError::Duplicate { base_offset, last_offset, timestamp })) => {
                let counts_at = last_offset.plus(1);
                leader.park_duplicate(counts_at, incoming.by);
                let stamps = incoming.checked.header.timestamp_type() == TimestampType::LogAppendTime;
                return Ok(Appended { base_offset, counts_at, log_append_time: stamps.then_some(timestamp), log_start: self.log_start() });
            }
            Err(refused) => return Err(AppendError::from(refused).into()),
        };
        counted.note(&incoming.checked.header, incoming.bytes.len());
        let counts_at = appended.last_offset.plus(1);
        let place = Place {
            segment: appended.segment,
            position: appended.position,
            roll: appended.rolled,
            epoch_began: appended.epoch_began,
            // What waits for the journal is safe when it is acknowledged.
            sync: log.flush_is_due() && !(all && self.journaled),
            counts_at,
        };
        let queued = match turn.take(incoming.by) {
            turn::Taken::Mine => {
                turns.stage(self, place, incoming.bytes, incoming.at);
                false
            }
            turn::Taken::Anothers => {
                turn.queue(place, incoming.bytes, turns.admission());
                true
            }
        };
        // What its own connection writes is written when that looks again; only the journal or a follower lets it wait.
        if all && (queued || self.journaled || self.is_replicated()) {
            leader.park_ack(counts_at, incoming.by);
        } else if queued {
            leader.park_written(counts_at, incoming.by);
        }
        Ok(Appended {
            base_offset: appended.base_offset,
            counts_at,
            log_append_time: appended.log_append_time,
            log_start: self.log_start(),
        })
    }

    /// The ends that readers see, at this moment.
    pub fn view(&self) -> Result<View, OutOfService> {
        let state = self.lock()?;
        Ok(state.view())
    }

    /// Where its log lies; none if it is out of service.
    pub fn placed(&self) -> Vec<Placed> {
        let Ok((bytes, start, end)) = self.look(|log, _| (log.size(), log.start(), log.end())) else { return Vec::new() };
        let moving = self.moving();
        let mut placed = vec![Placed { folder: self.site().files.folder().to_owned(), bytes, lag: 0, future: false }];
        if let Some(moving) = moving.filter(|moving| !moving.leads_to(&placed[0].folder)) {
            let lag = end.get() - moving.end().max(start).min(end).get();
            placed.push(Placed { folder: moving.folder().to_owned(), bytes: moving.bytes(), lag, future: true });
        }
        placed
    }

    /// Where it lies at this moment. Who writes there has the append turn, or stays.
    pub fn site(&self) -> Guard<Arc<Site>> {
        self.site.load()
    }

    /// Whether its folder is in `directory`.
    pub fn lies_in(&self, directory: &Path) -> bool {
        self.site().files.folder().parent() == Some(directory)
    }

    /// Runs `look` with the log and the view, under the state lock: memory only, short.
    pub fn look<T>(&self, look: impl FnOnce(&Log, View) -> T) -> Result<T, OutOfService> {
        let state = self.lock_to_read()?;
        Ok(look(&state.log, state.view()))
    }

    /// Runs `change` on the log under the state lock: memory only, short, and nothing that moves the high watermark.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Log, &Leader) -> T) -> Result<T, OutOfService> {
        let mut state = self.lock()?;
        let State { log, replica, .. } = &mut *state;
        let changed = change(log, replica.commits());
        self.log_start.store(log.start().get(), Ordering::Release);
        Ok(changed)
    }

    /// Exclusive; everything below is committed. Never ahead of what readers get.
    pub fn high_watermark(&self) -> Offset {
        Offset(self.high_watermark.load(Ordering::Acquire))
    }

    /// Exclusive; everything below is in its segment.
    pub fn log_end(&self) -> Offset {
        Offset(self.log_end.load(Ordering::Acquire))
    }

    /// Exclusive; everything below is on stable storage.
    pub fn durable_end(&self) -> Offset {
        Offset(self.durable_end.load(Ordering::Acquire))
    }

    /// Nothing below is given to readers any more.
    pub fn log_start(&self) -> Offset {
        // In this order, because an eviction sets the tier's start before it moves the local one.
        self.local_start().min(Offset(self.tier_start.load(Ordering::Acquire)))
    }

    /// Producers may have written their next sequences to another topic of the same name meanwhile.
    pub(crate) fn on_undeleted(&self) {
        self.undeleted_at.store(self.log_end().get(), Ordering::Release);
    }

    /// The log end at the topic's undelete.
    pub fn undeleted_at(&self) -> Option<Offset> {
        Some(Offset(self.undeleted_at.load(Ordering::Acquire))).filter(|end| *end != Offset::NONE)
    }

    /// The first offset on the local disk. Records from [`Partition::log_start`] up to it are in the object store.
    pub fn local_start(&self) -> Offset {
        Offset(self.log_start.load(Ordering::Acquire))
    }

    /// Everything below `up_to` is on stable storage; who waited for that goes into `woken`.
    pub(crate) fn on_durable(&self, up_to: Offset, woken: &mut Vec<Waiter>) {
        // Out of service, everybody was woken already.
        let Ok(mut state) = self.lock() else { return };
        state.log.on_durable(up_to);
        self.on_ends(&mut state, woken);
    }

    /// The log's ends moved: the high watermark follows, and who waited for either goes into `woken`.
    fn on_ends(&self, state: &mut State, woken: &mut Vec<Waiter>) {
        let State { log, replica, released, awaits_flush, delay_clock, .. } = state;
        released.clear();
        replica.on_log(log, released);
        if let Some(clock) = delay_clock {
            replica.measure_delay(log, || milena_engine::types::Monotonic(clock.monotonic()));
        }
        log.on_high_watermark(replica.high_watermark());
        woken.append(&mut released.wake);
        let has_advanced = log.durable_end().get() > self.durable_end.load(Ordering::Relaxed);
        woken.extend(awaits_flush.take_if(|_| has_advanced || log.acknowledgeable() == log.reserved_end()));
        self.high_watermark.store(replica.high_watermark().get(), Ordering::Release);
        self.log_end.store(log.end().get(), Ordering::Release);
        self.durable_end.store(log.durable_end().get(), Ordering::Release);
    }

    /// Whether everything below `end` is in synced segments, or is not this partition's any more.
    pub(crate) fn is_safe_without_journal(&self, end: Offset) -> bool {
        // After a truncation the journal may know of a higher end than the log has.
        match self.look(|log, _| log.synced() >= end.min(log.reserved_end())) {
            Ok(is_synced) => is_synced || milena_engine::planted::Planted::RecycleEarly.is_on(),
            Err(OutOfService::Deleted) => true,
            Err(OutOfService::Failed) => false,
        }
    }

    pub fn is_out_of_service(&self) -> bool {
        self.out_of_service().is_some()
    }

    /// Why it cannot be used; `None`: it can.
    pub fn out_of_service(&self) -> Option<OutOfService> {
        match self.out_of_service.load(Ordering::Acquire) {
            0 => None,
            2 => Some(OutOfService::Deleted),
            _ => Some(OutOfService::Failed),
        }
    }

    /// Parks a reader until the high watermark passes `seen`; `false` if it has, or if there is nothing to wait for.
    pub fn park_reader(&self, seen: Offset, waiter: Waiter) -> bool {
        self.lock().is_ok_and(|mut state| state.replica.commits().park_reader(seen, waiter))
    }

    pub fn unpark_reader(&self, waiter: Waiter) {
        if let Ok(mut state) = self.lock() {
            state.replica.unpark(waiter);
        }
    }

    /// Leads as the only replica in `epoch` from now on, if it is newer: it is known although it has no records yet.
    pub fn lead(&self, epoch: LeaderEpoch) -> io::Result<()> {
        let mut effects = log::Effects::default();
        let _stays = self.stay().map_err(io::Error::other)?;
        {
            let mut state = self.lock().map_err(io::Error::other)?;
            let State { log, replica, .. } = &mut *state;
            replica.lead_alone(epoch, log, &mut effects);
            self.status.publish(replica);
        }
        if effects.epochs_changed {
            self.site().files.note_epochs();
        }
        Ok(())
    }

    /// Writes what a clean stop leaves, for [`LogDirectories::make_durable`] and [`Partition::on_closed`]; `None`: it is there already.
    /// Nothing may be in work any more.
    ///
    /// [`LogDirectories::make_durable`]: crate::replica::log_dirs::LogDirectories::make_durable
    pub(crate) fn leave(&self) -> io::Result<Option<Left>> {
        let (is_written, is_as_found) =
            self.look(|log, _| (log.end() == log.reserved_end(), log.is_as_found())).map_err(io::Error::other)?;
        if !is_written {
            // Producers would be known for batches that are not there: the next start looks at what is.
            return Err(io::Error::other(format!("a write to {}-{} has not ended", self.topic, self.index.get())));
        }
        if is_as_found {
            return Ok(None);
        }
        let mut effects = log::Effects::default();
        let _stays = self.stay().map_err(io::Error::other)?;
        let (snapshot, end, unsynced, epochs) = self
            .change(|log, _| (log.on_stop(&mut effects), log.end(), log.unsynced_segments(), log.epochs().to_text()))
            .map_err(io::Error::other)?;
        self.site().files.leave(end, &snapshot, &effects.index, unsynced, &epochs).map(Some)
    }

    /// What it left is durable.
    pub(crate) fn on_closed(&self) -> io::Result<()> {
        self.change(|log, _| log.on_flushed(log.covered())).map_err(io::Error::other)
    }

    /// What the next start is to know of it, once nothing in its folder changes any more; `None`: that one is to look itself.
    pub(crate) fn closed(&self) -> io::Result<Option<((TopicId, PartitionIndex), ClosedLog)>> {
        let Some(log) = self.look(|log, _| log.clone()).ok().filter(|_| !self.is_damaged()) else { return Ok(None) };
        Ok(self.site().files.closed(&log)?.map(|closed| ((self.topic_id, self.index), closed)))
    }

    /// Where this partition stands, and its copy in another directory, for the checkpoints of the directories. Out of service it stands
    /// where it stood: a checkpoint without it would bring back what DeleteRecords took. Deleted it stands nowhere: its name may be
    /// another's by now.
    pub(crate) fn standings(&self) -> Vec<Standing> {
        // First the way, then the site: what arrives in between is told once, and not left out.
        let moving = self.moving();
        let site = self.site();
        let state = lock(&self.state);
        let is_truncated = self.is_truncated();
        if self.out_of_service() == Some(OutOfService::Deleted) && !is_truncated {
            return Vec::new();
        }
        let log = &state.log;
        let present = Standing {
            folder: site.files.folder().to_owned(),
            topic: self.stored_name.to_string(),
            index: self.index,
            recovery_point: log.recovery_point(),
            high_watermark: state.replica.stored_high_watermark(log),
            log_start: state.checkpointed_start(),
            cleaned_to: self.cleaned_to(),
            resume: self.resume().as_ref().map(|point| (self.topic_id, Arc::clone(point))),
        };
        if is_truncated {
            return vec![state.rewritten(present)];
        }
        let copy = moving.filter(|moving| !moving.leads_to(&present.folder)).map(|moving| Standing {
            folder: moving.folder().to_owned(),
            recovery_point: moving.synced().min(log.recovery_point()),
            resume: None,
            ..present.clone()
        });
        [Some(present), copy].into_iter().flatten().collect()
    }

    fn epochs_text(&self) -> io::Result<String> {
        self.look(|log, _| log.epochs().to_text()).map_err(io::Error::other)
    }

    /// Performs what an event of the log asks for. Returns the files that are to be removed later.
    pub(crate) fn perform(&self, effects: &log::Effects) -> io::Result<Vec<PathBuf>> {
        let _stays = self.stay().map_err(io::Error::other)?;
        self.perform_staying(effects)
    }

    /// As [`Partition::perform`], for who stays already.
    pub(crate) fn perform_staying(&self, effects: &log::Effects) -> io::Result<Vec<PathBuf>> {
        self.site().files.perform(effects)
    }

    /// Notes where the log is to begin by DeleteRecords. It does once the directory's log starts are checkpointed.
    pub fn delete_records(&self, up_to: UpTo) -> Result<StartMoves, Refusal> {
        let mut state = self.lock()?;
        if !state.replica.is_leader() {
            return Err(Refusal::of(ErrorCode::NotLeaderOrFollower));
        }
        if state.replica.link() != LinkMode::Unlinked {
            return Err(Refusal::because(ErrorCode::PolicyViolation, &LeaderAppendError::Linked));
        }
        let first_kept = state.replica.commits().first_kept(up_to)?;
        let start = state.first_offset();
        state.advance_start(first_kept);
        self.confirm_start(&mut state, first_kept);
        Ok(StartMoves { start: first_kept.max(start), moves: first_kept > start })
    }

    /// Where the log is to begin and does not yet; `None`: nothing is to come, or it is out of service.
    pub fn start_to_come(&self) -> Option<NotedStart> {
        let state = self.lock_to_read().ok()?;
        let is_pending = state.start_to_come > state.log.start() || state.integrity.tier.awaits_checkpoint();
        is_pending.then(|| NotedStart { local: state.start_on_disk(), tier: state.integrity.tier.noted() })
    }

    /// `start` was noted and is checkpointed: the log begins there, for everybody to see.
    pub(crate) fn begin_at(&self, start: NotedStart) -> io::Result<()> {
        let mut effects = log::Effects::default();
        // Out of service, it begins there when it is loaded anew.
        if let Ok(mut state) = self.lock() {
            state.integrity.tier.on_checkpointed(start.tier);
            self.publish_tier_start(&state);
            state.log.advance_start(start.local, &mut effects);
            self.log_start.store(state.log.start().get(), Ordering::Release);
        }
        self.perform(&effects).map(drop)
    }

    /// Something about the files is in doubt: nothing more is served (P3), and everybody who waits is woken to find out. The first
    /// reason stands: who is at work on a topic while it is deleted fails by that, and no disk is to blame.
    pub(crate) fn take_out_of_service(&self, why: OutOfService, woken: &mut Vec<Waiter>) {
        self.note_out_of_service(why);
        // A poisoned lock holds state in doubt; its waiters are still sound numbers.
        let mut state = lock(&self.state);
        let State { replica, released, turn, awaits_flush, .. } = &mut *state;
        turn.abandon();
        released.clear();
        replica.on_resign(released);
        woken.append(&mut released.wake);
        woken.extend(awaits_flush.take());
        woken.extend(turn.asks());
    }

    /// Syncs segments, for who stays or has the turn. After an error nobody knows which bytes the disk has, and another sync may claim to
    /// have what the kernel dropped: so the partition is out of service, and the journal keeps what it holds of it.
    pub fn sync_segments(&self, replicas: &Replicas, segments: Vec<Offset>) -> io::Result<()> {
        let began = replicas.node.now().monotonic;
        let site = self.site();
        // The kernel tells of a failed write once. Who syncs the same files at that moment is told that all is well, so he must find the partition out of service.
        let _told_first = lock(&self.flushing);
        let under_way = replicas.log_directories.calls_in(site.files.folder()).map(|calls| calls.begin());
        // All of them may take a busy disk long, and it is no dead one.
        let one_by_one = segments.into_iter().inspect(|_| under_way.iter().for_each(UnderWay::again));
        if let Err(error) = site.files.flush(one_by_one, || self.epochs_text()) {
            self.note_out_of_service(OutOfService::Failed);
            return Err(error);
        }
        replicas.node.metrics.log_sync_time.observe(replicas.node.now().monotonic - began);
        Ok(())
    }

    /// Who is at work on a topic while it is deleted finds its files gone, and has nothing to do any more.
    pub(crate) fn unless_deleted(&self, done: io::Result<()>) -> io::Result<()> {
        if self.out_of_service() == Some(OutOfService::Deleted) { Ok(()) } else { done }
    }

    fn note_out_of_service(&self, why: OutOfService) {
        // Fails only where an earlier reason stands.
        let _ = self.out_of_service.compare_exchange(0, why.number(), Ordering::AcqRel, Ordering::Acquire);
    }

    fn lock(&self) -> Result<MutexGuard<'_, State>, OutOfService> {
        let state = self.lock_to_read()?;
        self.status.quiet.set(&state, false);
        self.status.listed.clear(&state);
        Ok(state)
    }

    /// Leaves the partition quiet, so the caller must not change the state.
    ///
    /// Whether it is in service is asked under the lock: who asked before it could park after everybody was woken, for ever.
    fn lock_to_read(&self) -> Result<MutexGuard<'_, State>, OutOfService> {
        let locked = self.state.lock();
        if locked.is_err() {
            self.note_out_of_service(OutOfService::Failed);
        }
        match (self.out_of_service(), locked) {
            (None, Ok(state)) => Ok(state),
            (why, _) => Err(why.unwrap_or(OutOfService::Failed)),
        }
    }
}

impl State {
    /// The journal replays whole batches, so a start inside one holds only once everything below it is synced.
    fn checkpointed_start(&self) -> Offset {
        match self.log.options().durability {
            Durability::PageCache => self.start_on_disk(),
            Durability::PowerSafe => self.start_on_disk().min(self.log.synced()),
        }
    }

    /// What a checkpoint says of the log start: it comes before everybody else learns of it.
    fn start_on_disk(&self) -> Offset {
        self.start_to_come.max(self.log.start())
    }

    /// The partition's log start, in either tier.
    fn first_offset(&self) -> Offset {
        self.integrity.tier.first_offset(self.log.start())
    }

    /// Notes that the records below `start` are deleted from both tiers. Returns whether that needs a checkpoint.
    fn advance_start(&mut self, start: Offset) -> bool {
        let moves = start > self.start_on_disk();
        assert!(!moves || start <= self.replica.high_watermark(), "R1: the log start passes only committed records");
        self.start_to_come = self.start_to_come.max(start);
        self.integrity.tier.advance(start) || moves
    }

    fn view(&self) -> View {
        let high_watermark = self.replica.high_watermark();
        View {
            epoch: self.replica.epoch(),
            log_start: self.first_offset(),
            high_watermark,
            last_stable: self.log.last_stable(high_watermark),
            log_end: self.log.end(),
        }
    }
}

/// A topic's options as its logs go by them.
pub(crate) fn log_options(config: &TopicConfig, node: &NodeContext) -> LogOptions {
    let options = LogOptions {
        segment_bytes: config.segment_bytes.unsigned_abs(),
        segment_ms: config.segment_ms,
        segment_jitter_ms: 0,
        index_bytes: config.segment_index_bytes.unsigned_abs(),
        index_interval_bytes: config.index_interval_bytes.unsigned_abs(),
        delete: config.cleanup_policy.delete,
        compact: config.cleanup_policy.compact,
        min_dirty_share_ppm: (config.min_cleanable_dirty_ratio.clamp(0.0, 1.0) * 1e6) as u32,
        min_compaction_lag_ms: config.min_compaction_lag_ms,
        max_compaction_lag_ms: config.max_compaction_lag_ms,
        delete_retention_ms: config.delete_retention_ms,
        preallocate: config.preallocate,
        retention_ms: config.retention_ms,
        retention_bytes: config.retention_bytes.map(i64::unsigned_abs),
        flush_messages: config.flush_messages,
        producer_id_expiration_ms: i64::try_from(node.options.config().transactions.producer_id_expiration.as_millis()).unwrap_or(i64::MAX),
        durability: match config.durability {
            topic_config::Durability::PageCache => Durability::PageCache,
            topic_config::Durability::PowerSafe => Durability::PowerSafe,
        },
    };
    options.with_jitter(config.segment_jitter_ms, node.os.entropy.next_u64())
}
