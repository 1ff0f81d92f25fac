//! openraft's state machine: applies committed entries to the metadata image.
//!
//! It decides nothing and runs no subscriber; `publisher` does that, so a slow data disk cannot stall consensus. A restarted node
//! starts from its snapshot and applies the rest of its log again once it knows what is committed.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use futures_core::Stream;
use milena_engine::metadata::Delta;
use milena_node::runtime::watch;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, RaftSnapshotBuilder};

use super::publisher::Mailbox;
use super::snapshot::{Applied, Snapshot};
use super::store::Store;
use super::types::{LogId, RaftEntry, StoredMembership, Types, place};

#[derive(Debug)]
pub(super) struct Machine {
    store: Store,
    applied: watch::Sender<Applied>,
    mailbox: Arc<Mailbox>,
}

impl Machine {
    /// Starts from the store's snapshot. The receiver sees each new state.
    pub(super) fn new(store: Store, mailbox: Arc<Mailbox>) -> (Self, watch::Receiver<Applied>) {
        let state = store.snapshot().map(|snapshot| snapshot.state).unwrap_or_default();
        if state.log_id.is_some() {
            mailbox.put(state.image.clone(), None);
        }
        let (applied, receiver) = watch::channel(state);
        (Self { store, applied, mailbox }, receiver)
    }

    fn set(&self, state: Applied, delta: Option<Delta>) {
        self.mailbox.put(state.image.clone(), delta);
        self.applied.send_replace(state);
    }
}

fn apply_entry(state: &mut Applied, delta: &mut Delta, entry: RaftEntry) -> io::Result<()> {
    match entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Normal(facts) => facts.0.iter().for_each(|fact| delta.apply(&mut state.image, fact)),
        EntryPayload::Membership(membership) => state.membership = StoredMembership::new(Some(entry.log_id), membership),
    }
    let (offset, leader_epoch) = place(&entry.log_id)?;
    state.image.end_entry(offset, leader_epoch);
    state.log_id = Some(entry.log_id);
    Ok(())
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Snapshot;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.applied.borrow();
        Ok((state.log_id, state.membership.clone()))
    }

    async fn apply<Entries>(&mut self, mut entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut state = self.applied.borrow().clone();
        let (mut delta, mut responders) = (Delta::default(), vec![]);
        while let Some(next) = poll_fn(|context| Pin::new(&mut entries).poll_next(context)).await {
            let (entry, responder) = next?;
            apply_entry(&mut state, &mut delta, entry)?;
            responders.extend(responder);
        }
        self.set(state, Some(delta));
        responders.into_iter().for_each(|responder| responder.send(()));
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { store: self.store.clone(), state: self.applied.borrow().clone() }
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, snapshot: Snapshot) -> io::Result<()> {
        self.store.save_snapshot(snapshot.clone()).await?;
        tracing::info!(offset = snapshot.state.image.offset().get(), bytes = snapshot.bytes.len(), "metadata_snapshot_installed");
        self.set(snapshot.state, None);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Snapshot>>> {
        Ok(self.store.snapshot().map(Snapshot::into_raft))
    }
}

#[derive(Debug)]
pub(super) struct Builder {
    store: Store,
    state: Applied,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Snapshot;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Snapshot>> {
        Ok(self.store.create_snapshot(self.state.clone()).await?.into_raft())
    }
}
