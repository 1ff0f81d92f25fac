//! The soft state of a streams group: timers, caches and the shutdown request. A new coordinator starts without it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_config::GroupConfig;

use super::StreamsGroup;
use super::endpoints::Endpoints;
use super::layout::Layout;
use super::member::Member;
use crate::group::timers::{Armed, Session, Timer};
use crate::group::turn::Turn;
use crate::group::{MemberId, Reconciliation};
use crate::metadata::{ConfigKind, ConfigResource, Image};
use crate::types::{Monotonic, Offset};

#[derive(Debug, Clone, Default)]
pub(in crate::group) struct Live {
    timers: BTreeMap<MemberId, MemberTimers>,
    /// The first assignment of a group that was empty waits for more members until then.
    pub(super) assign_after: Option<Monotonic>,
    /// The member that asked the whole application to shut down. Cleared when the last member has left.
    pub(super) shutdown_by: Option<MemberId>,
    /// The layout, and the offset of the metadata image that it was computed from.
    pub(super) layout: Option<(Offset, Arc<Layout>)>,
    /// Cleared by every record of the group.
    pub(super) endpoints: Option<Arc<Endpoints>>,
}

#[derive(Debug, Clone, Default)]
struct MemberTimers {
    session: Session,
    /// Armed while the member has tasks to revoke.
    revocation: Armed,
}

impl Live {
    pub(in crate::group) fn is_idle(&self) -> bool {
        self.timers.is_empty()
    }

    /// After loading, every member has its full timeouts.
    pub(in crate::group) fn resume(&mut self, turn: &mut Turn<'_>, image: &Image, group: &StreamsGroup) {
        let timeout = config(turn, image).streams.session_timeout;
        for (id, member) in &group.members {
            self.extend_session(turn, id, timeout);
            self.time_revocation(turn, id, member);
        }
    }

    pub(in crate::group) fn reset(&mut self, turn: &mut Turn<'_>) {
        while let Some(id) = self.timers.keys().next().cloned() {
            self.forget(turn, &id);
        }
        *self = Self::default();
    }

    pub(super) fn extend_session(&mut self, turn: &mut Turn<'_>, id: &MemberId, timeout: Duration) {
        let session = &mut self.timers.entry(id.clone()).or_default().session;
        session.move_to(turn.timers, turn.now.monotonic + timeout, || Timer::StreamsSession(turn.id.clone(), id.clone()));
    }

    /// Starts or cancels the rebalance timeout, according to the member's state.
    pub(super) fn time_revocation(&mut self, turn: &mut Turn<'_>, id: &MemberId, member: &Member) {
        let armed = &mut self.timers.entry(id.clone()).or_default().revocation;
        let timer = Timer::StreamsRevocation(turn.id.clone(), id.clone());
        match member.current.state {
            Reconciliation::Unrevoked => turn.timers.arm(armed, turn.now.monotonic + member.profile.rebalance_timeout, timer),
            Reconciliation::Stable | Reconciliation::Unreleased => turn.timers.disarm(armed, timer),
        }
    }

    /// Called when the session timer fires. If a heartbeat has extended the session, the timer is armed again.
    pub(super) fn has_expired(&mut self, turn: &mut Turn<'_>, id: &MemberId) -> bool {
        let Some(timers) = self.timers.get_mut(id) else { return false };
        timers.session.is_over(turn.timers, turn.now.monotonic, || Timer::StreamsSession(turn.id.clone(), id.clone()))
    }

    pub(super) fn forget(&mut self, turn: &mut Turn<'_>, id: &MemberId) {
        let Some(mut timers) = self.timers.remove(id) else { return };
        timers.session.end(turn.timers, Timer::StreamsSession(turn.id.clone(), id.clone()));
        turn.timers.disarm(&mut timers.revocation, Timer::StreamsRevocation(turn.id.clone(), id.clone()));
    }
}

/// The group's options in force.
pub(super) fn config(turn: &Turn<'_>, image: &Image) -> GroupConfig {
    let settings = &turn.options.consumer.settings;
    match image.configs(&ConfigResource { kind: ConfigKind::Group, name: turn.id.to_string() }) {
        Some(overrides) => GroupConfig::effective(overrides, settings),
        None => GroupConfig::effective(&BTreeMap::new(), settings),
    }
}
