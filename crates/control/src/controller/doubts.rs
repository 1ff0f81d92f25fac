//! Answers the requests whose entries were still uncommitted when this node stopped being the active controller.
//!
//! A leader that is short of CPU loses its lease for a moment, and its entries usually commit all the same. The log tells which ones did,
//! so their callers get the real result. A dropped answer means "unknown".

use std::time::Duration;

use milena_engine::metadata::Reply;
use milena_engine::types::Offset;
use tokio::sync::oneshot;

use super::quorum::Quorum;
use super::snapshot::Applied;
use super::types::{end_of, offset_of, term_of};
use super::{Answer, ControllerError};

/// How long a node waits to learn the outcome. It is enough for several elections.
const PATIENCE: Duration = Duration::from_secs(10);

/// A request whose entry is in this node's log.
pub(super) struct Doubt {
    pub(super) index: u64,
    pub(super) answer: oneshot::Sender<Answer>,
    pub(super) reply: Reply,
}

/// Answers `doubts`, which `term` has proposed in this order, in a task of their own.
pub(super) fn settle(quorum: &Quorum, term: u64, doubts: Vec<Doubt>) {
    let clock = quorum.origin.os.clock.clone();
    let store = quorum.store.clone();
    let mut applied = quorum.applied.clone();
    let answer_all = async move {
        for Doubt { index, answer, reply } in doubts {
            let is_decided = |applied: &Applied| applied.log_id.is_some_and(|last| last.index >= index || term_of(&last) > term);
            if applied.wait_for(is_decided).await.is_err() {
                return;
            }
            let has_passed = end_of(applied.borrow().log_id) > index;
            // An entry cannot commit after one of a later term.
            let result = match store.term_at(index) {
                Some(committed) if has_passed && committed == term => Ok((reply, Offset(offset_of(index)))),
                None if has_passed => Err(ControllerError::Unknown),
                Some(_) | None => Err(ControllerError::NotController),
            };
            drop(answer.send(result));
        }
    };
    tokio::spawn(async move { clock.timeout(PATIENCE, answer_all).await });
}
