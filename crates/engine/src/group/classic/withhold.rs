//! A live seek in a classic group: the coordinator removes the partitions from the assignments that the leader sends.
//!
//! A member has released them once it has received such an assignment and joined again. A join alone is no proof, because some clients keep
//! their position in a partition that they receive again. The last join then waits for the new offsets, so a seek takes two rebalances.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_protocol::records::consumer_protocol::consumer_protocol_assignment::ConsumerProtocolAssignment;
use milena_protocol::{Cursor, Encoder};
use milena_support::ByInsert;

use super::member::Member;
use super::{ClassicGroup, State};
use crate::group::cause::{Cause, TriggeringMember};
use crate::group::hold::Hold;
use crate::group::turn::Turn;
use crate::group::{MemberId, SeekError, subscription};

/// The assignors of Kafka Streams and of `milena-streams`. Their assignments describe tasks, whose state would not match the new offsets.
const STREAMS_ASSIGNORS: [&str; 2] = ["stream", "milena-stream"];

#[derive(Debug, Clone)]
pub(super) struct Withholding {
    hold: Hold,
    /// The last generation that was assigned during the hold.
    generation: Option<i32>,
    /// The members that have released the partitions.
    released: BTreeSet<MemberId>,
    delays_join: bool,
}

impl ClassicGroup {
    pub(in crate::group) fn hold(&self) -> Option<&Hold> {
        self.withholding.as_ref().map(|withholding| &withholding.hold)
    }

    pub(in crate::group) fn may_withhold(&self) -> Result<(), SeekError> {
        let mut protocols = self.members.values().flat_map(|member| &member.protocols);
        if self.state == State::Dead {
            Err(SeekError::UnknownGroup)
        } else if protocols.any(|protocol| STREAMS_ASSIGNORS.contains(&protocol.name.as_str())) {
            Err(SeekError::Streams)
        } else if !self.members.is_empty() && !self.is_consumer() {
            Err(SeekError::OtherProtocol)
        } else {
            Ok(())
        }
    }

    pub(in crate::group) fn withhold(&mut self, hold: Hold) {
        self.withholding = Some(Withholding { hold, generation: None, released: BTreeSet::new(), delays_join: true });
    }

    /// Renews the hold, and begins the next rebalance if one is needed. Returns the members that the group waits for, or `None` once the
    /// partitions are released.
    pub(in crate::group) fn advance_hold(&mut self, turn: &mut Turn<'_>) -> Option<Vec<TriggeringMember>> {
        self.withholding.as_mut().expect("the caller has found the hold").hold.renew(turn);
        let is_read = self.hold().is_some_and(|hold| hold.topics().any(|topic| self.reads(topic)));
        if !is_read || self.have_all_released() {
            return None;
        }
        if self.state == State::Stable && self.unsynced.is_empty() {
            self.prepare_rebalance(turn, Cause::LiveSeek);
        }
        let is_awaited = |member: &&Member| match self.state {
            State::PreparingRebalance => member.joining.is_none(),
            State::CompletingRebalance | State::Stable | State::Empty | State::Dead => self.unsynced.contains(&member.id),
        };
        Some(self.members.values().filter(is_awaited).map(Member::identity).collect())
    }

    fn have_all_released(&self) -> bool {
        self.withholding.as_ref().is_some_and(|withholding| self.members.keys().all(|id| withholding.released.contains(id)))
    }

    /// Whether the next generation waits for the new offsets, so that it can have the partitions again.
    pub(super) fn awaits_offsets(&self) -> bool {
        let delays_join = self.withholding.as_ref().is_some_and(|withholding| withholding.delays_join);
        delays_join && !self.members.is_empty() && self.have_all_released()
    }

    pub(in crate::group) fn stop_delaying_join(&mut self, turn: &mut Turn<'_>) {
        if let Some(withholding) = &mut self.withholding {
            withholding.delays_join = false;
            self.complete_join_if_all_joined(turn);
        }
    }

    /// Ends the hold, if there is one.
    pub(in crate::group) fn give_back(&mut self, turn: &mut Turn<'_>) {
        if !self.drop_hold(turn) {
            return;
        }
        if self.state == State::Stable && self.is_partly_assigned {
            self.prepare_rebalance(turn, Cause::LiveSeek);
        } else {
            self.complete_join_if_all_joined(turn);
        }
    }

    /// Returns whether there was a hold.
    pub(super) fn drop_hold(&mut self, turn: &mut Turn<'_>) -> bool {
        self.withholding.take().map(|withholding| withholding.hold.end(turn)).is_some()
    }

    /// Call it when a member has sent a join, with its new subscription in place.
    pub(super) fn note_rejoin(&mut self, id: &MemberId) {
        let Some(withholding) = &mut self.withholding else { return };
        let Some(member) = self.members.get(id) else { return };
        let has_assignment = withholding.generation == Some(self.generation) && !member.is_new && !self.unsynced.contains(id);
        // The response to its sync may have been lost.
        let subscriptions = member.protocols.iter().filter_map(|protocol| subscription::decode(&protocol.metadata));
        let mut owned = subscriptions.flat_map(|subscription| subscription.owned_partitions);
        if has_assignment && !owned.any(|topic| topic.partitions.iter().any(|index| withholding.hold.has_named(&topic.topic, *index))) {
            withholding.released.insert(id.clone());
        }
    }

    /// Removes the withheld partitions from the leader's assignments. Assignments that it must not or cannot change end the hold.
    pub(super) fn remove_withheld(&mut self, turn: &mut Turn<'_>, shares: &mut BTreeMap<MemberId, Bytes>) {
        self.is_partly_assigned = false;
        let Some(hold) = self.hold() else { return };
        let reduce = |(id, share): (&MemberId, &Bytes)| Some((id.clone(), without(hold, share)?));
        let reduced: Option<BTreeMap<MemberId, Bytes>> =
            self.may_withhold().ok().and_then(|()| shares.iter().map(reduce).collect::<Option<Vec<_>>>().map(ByInsert::by_insert));
        match (reduced, &mut self.withholding) {
            (Some(reduced), Some(withholding)) => {
                withholding.generation = Some(self.generation);
                self.is_partly_assigned = reduced != *shares;
                *shares = reduced;
            }
            _ => _ = self.drop_hold(turn),
        }
    }
}

/// `None` if the assignment cannot be read. Its version, its user data and the fields of later versions stay as they are.
fn without(hold: &Hold, share: &Bytes) -> Option<Bytes> {
    if share.is_empty() {
        return Some(Bytes::new());
    }
    let mut cursor = Cursor::new(share).with_budget(subscription::BUDGET);
    let version = cursor.i16();
    let known_version = version.min(ConsumerProtocolAssignment::HIGHEST);
    let whole = ConsumerProtocolAssignment::decode(&mut cursor, known_version).ok()?;
    let mut reduced = whole.clone();
    for topic in &mut reduced.assigned_partitions {
        topic.partitions.retain(|index| !hold.has_named(&topic.topic, *index));
    }
    if reduced == whole {
        return Some(share.clone());
    }
    reduced.assigned_partitions.retain(|topic| !topic.partitions.is_empty());
    let mut out = Encoder::new();
    out.i16(version);
    reduced.encode(&mut out, known_version).ok()?;
    out.buf.extend_from_slice(cursor.rest());
    Some(Bytes::from(out.buf))
}
