//! A partition on its way into another log directory: what it knows of that, and the moment in which its files are exchanged.
//!
//! Not here: copying, and what comes before and after that moment (`mover`).
//!
//! Invariant P4: files are exchanged only by who has the append turn and everybody's leave ([`Partition::alone`]); then nobody writes.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use milena_engine::log::relocate::Relocation;
use milena_engine::types::{Offset, Waiter};
use milena_node::runtime::watch;
use milena_support::lock;

use super::{OutOfService, Partition, Site};
use crate::replica::Replicas;

/// It goes on.
const UNDER_WAY: u8 = 0;
/// Nobody wants it any more.
const CALLED_OFF: u8 = 1;
/// It can no more be called off.
const SETTLING: u8 = 2;
/// The directory that it was settling into hangs, and nobody waits for it any more.
const GIVEN_UP: u8 = 3;
/// The directory has done all that it was asked for.
const SETTLED: u8 = 4;

/// One move: where to, and how far.
#[derive(Debug)]
pub struct Moving {
    directory: PathBuf,
    folder: PathBuf,
    word: AtomicU8,
    bytes: AtomicU64,
    end: AtomicI64,
    synced: AtomicI64,
    over: watch::Sender<bool>,
}

impl Moving {
    /// `folder`: the copy's, in the directory that it is to come to.
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self {
            directory: folder.parent().map(Path::to_owned).unwrap_or_default(),
            folder,
            word: AtomicU8::new(UNDER_WAY),
            bytes: AtomicU64::new(0),
            end: AtomicI64::new(0),
            synced: AtomicI64::new(0),
            over: watch::Sender::new(false),
        }
    }

    /// Where the partition is to come to.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Of the copy.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Whether `folder` lies where it leads to.
    pub(crate) fn leads_to(&self, folder: &Path) -> bool {
        folder.parent() == Some(self.directory())
    }

    /// Bytes of segments in the copy.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Up to where the copy has everything.
    pub(crate) fn end(&self) -> Offset {
        Offset(self.end.load(Ordering::Relaxed))
    }

    /// Up to where the copy is on stable storage.
    pub(crate) fn synced(&self) -> Offset {
        Offset(self.synced.load(Ordering::Acquire))
    }

    /// Tells how far it is.
    pub(crate) fn note(&self, relocation: &Relocation) {
        self.bytes.store(relocation.bytes(), Ordering::Relaxed);
        self.end.store(relocation.end().get(), Ordering::Relaxed);
        self.synced.store(relocation.synced().get(), Ordering::Release);
    }

    /// Nobody wants it any more; `false`: it is too late, and over in a moment.
    pub(crate) fn call_off(&self) -> bool {
        self.turn_to(CALLED_OFF) || self.is_given_up()
    }

    /// From here on it cannot be called off; `false`: it was.
    pub(crate) fn settle(&self) -> bool {
        self.turn_to(SETTLING)
    }

    fn turn_to(&self, word: u8) -> bool {
        let turned = self.word.compare_exchange(UNDER_WAY, word, Ordering::AcqRel, Ordering::Acquire);
        turned.is_ok() || self.word.load(Ordering::Acquire) == word
    }

    pub(crate) fn is_called_off(&self) -> bool {
        matches!(self.word.load(Ordering::Acquire), CALLED_OFF | GIVEN_UP)
    }

    /// The copy has the partition's name, and nothing more is asked of its directory; `false`: that took so long that the move was given up.
    pub(crate) fn has_settled(&self) -> bool {
        self.word.compare_exchange(SETTLING, SETTLED, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Its directory hangs; `false`: nothing more is asked of that.
    fn give_up(&self) -> bool {
        let waits = |word| matches!(word, UNDER_WAY | SETTLING).then_some(GIVEN_UP);
        let given_up = self.word.try_update(Ordering::AcqRel, Ordering::Acquire, waits).is_ok();
        if given_up {
            self.over.send_replace(true);
        }
        given_up
    }

    fn is_given_up(&self) -> bool {
        self.word.load(Ordering::Acquire) == GIVEN_UP
    }

    /// Returns when it has ended, one way or the other.
    pub(crate) async fn over(&self) {
        let mut over = self.over.subscribe();
        // It ends with the sender too, which is here.
        let _ = over.wait_for(|over| *over).await;
    }
}

/// Who counts on a partition's files to stay where they are, and who is about to exchange them.
#[derive(Debug, Default)]
pub(super) struct Stays {
    present: Mutex<Present>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Present {
    /// How many count on it.
    staying: usize,
    /// The move that exchanges them; then nobody does.
    alone: Option<Arc<Moving>>,
}

/// As long as this is there, the files are not exchanged for others.
#[derive(Debug)]
pub struct Stay<'a>(&'a Stays);

/// As long as this is there, nobody stays.
struct Alone<'a>(&'a Stays);

impl Stays {
    /// Guards memory only.
    fn present(&self) -> MutexGuard<'_, Present> {
        lock(&self.present)
    }
}

impl Drop for Stay<'_> {
    fn drop(&mut self) {
        self.0.present().staying -= 1;
    }
}

impl Drop for Alone<'_> {
    fn drop(&mut self) {
        self.0.present().alone = None;
        self.0.changed.notify_all();
    }
}

impl Partition {
    /// For who changes files outside the append turn, so that they are not exchanged meanwhile; may be held while that blocks.
    ///
    /// Errors: who is about to exchange them hangs in a disk, and the partition is out of service.
    pub fn stay(&self) -> Result<Stay<'_>, OutOfService> {
        let is_exchanged = |present: &mut Present| present.alone.as_ref().is_some_and(|moving| !moving.is_given_up());
        let waited = self.stays.changed.wait_while(self.stays.present(), is_exchanged);
        let mut present = waited.unwrap_or_else(PoisonError::into_inner);
        if present.alone.is_some() {
            return Err(self.out_of_service().unwrap_or(OutOfService::Failed));
        }
        present.staying += 1;
        Ok(Stay(&self.stays))
    }

    /// `directory` hangs: who is about to take the partition there may never come back with its files. Then it is out of service, and nobody waits
    /// for him any more. Whether that is so.
    pub(crate) fn give_move_up(&self, directory: &Path) -> bool {
        let present = self.stays.present();
        let given_up = present.alone.as_ref().is_some_and(|moving| moving.directory() == directory && moving.give_up());
        if given_up {
            self.note_out_of_service(OutOfService::Failed);
            self.stays.changed.notify_all();
        }
        given_up
    }

    /// Its way to another directory; `None`: it stays where it is.
    pub(crate) fn moving(&self) -> Option<Arc<Moving>> {
        self.moving_slot().clone()
    }

    pub fn is_moving(&self) -> bool {
        self.moving_slot().is_some()
    }

    /// Whether it is on its way to `directory`.
    pub(crate) fn is_bound_for(&self, directory: &Path) -> bool {
        self.moving_slot().as_ref().is_some_and(|moving| moving.directory() == directory)
    }

    /// Guards who begins and ends moves; may be held while a folder is made.
    pub(crate) fn moving_slot(&self) -> MutexGuard<'_, Option<Arc<Moving>>> {
        lock(&self.moving)
    }

    /// `moving` has ended. Another one may have begun.
    pub(crate) fn end_move(&self, moving: &Arc<Moving>) {
        let mut slot = self.moving_slot();
        if slot.as_ref().is_some_and(|present| Arc::ptr_eq(present, moving)) {
            *slot = None;
        }
        moving.over.send_replace(true);
    }

    /// Nobody wants the move any more that is under way, if there is one. Its copy goes with the thread that makes it.
    pub fn call_move_off(&self) {
        let mut slot = self.moving_slot();
        if slot.as_ref().is_some_and(|moving| moving.call_off()) {
            *slot = None;
        }
    }

    /// Runs `with`, the end of `moving`, while nobody but who has the append turn changes files. `None`: somebody is at it.
    pub(crate) fn alone<T>(&self, moving: &Arc<Moving>, with: impl FnOnce() -> T) -> Option<T> {
        let mut present = self.stays.present();
        if present.staying > 0 || present.alone.is_some() {
            return None;
        }
        present.alone = Some(Arc::clone(moving));
        drop(present);
        let _alone = Alone(&self.stays);
        Some(with())
    }

    /// From here on `site` is read and written, which has every byte that is written, synced (P4). Who waited for that goes into `woken`.
    pub(crate) fn settle_in(&self, site: Site, woken: &mut Vec<Waiter>) {
        // Out of service it moves all the same: what is to be removed lies there then.
        let mut state = lock(&self.state);
        self.status.quiet.set(&state, false);
        state.log.on_relocated();
        if !self.is_out_of_service() {
            self.on_ends(&mut state, woken);
        }
        // What was synced was so in the other directory's file of resume points.
        *self.resume() = None;
        self.site.store(Arc::new(site));
    }
}

/// The append turn, taken or asked for by somebody who does not append. Dropped, it is given back, and what queued meanwhile is written.
#[derive(Debug)]
pub(crate) struct HeldTurn {
    replicas: Arc<Replicas>,
    partition: Arc<Partition>,
    by: Waiter,
}

impl HeldTurn {
    /// Asks for the turn; `by` is woken when it is there.
    pub(crate) fn ask(replicas: &Arc<Replicas>, partition: &Arc<Partition>, by: Waiter) -> Result<Self, OutOfService> {
        partition.lock()?.turn.ask(by);
        Ok(Self { replicas: Arc::clone(replicas), partition: Arc::clone(partition), by })
    }

    /// Whether it is there.
    pub(crate) fn is_there(&self) -> Result<bool, OutOfService> {
        Ok(self.partition.lock()?.turn.is_held_by(self.by))
    }
}

impl Drop for HeldTurn {
    fn drop(&mut self) {
        let Ok(mut state) = self.partition.lock() else { return };
        state.turn.stop_asking(self.by);
        let held = state.turn.is_held_by(self.by);
        drop(state);
        if held && std::thread::panicking() {
            // Nobody knows which files are its own.
            let mut woken = Vec::new();
            self.partition.take_out_of_service(OutOfService::Failed, &mut woken);
            self.replicas.waiters.wake(&woken);
        } else if held {
            self.partition.give_turn_back(&self.replicas);
        }
    }
}
