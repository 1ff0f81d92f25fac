//! The ends of a lock: an acknowledgement, a timeout, or the end of the member's session.
//!
//! Source: KIP-932, KIP-1191, KIP-1222.

use super::{Lock, SharePartition, Ticket, WriteId};
use crate::group::MemberId;
use crate::planted::Planted;
use crate::share::{Cause, DeliveryState, Span};
use crate::types::{Now, Offset, Timestamp};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The offset holds no record.
    Gap,
    Accept,
    Release,
    Reject,
    /// Restarts the lock's timeout.
    Renew,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgement {
    pub span: Span,
    pub verdict: Verdict,
}

/// Nothing has been acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgeError {
    #[error("acknowledged offsets must be in ascending order and must not overlap")]
    Unordered,
    #[error("this member does not hold the lock on offset {offset}: it has timed out, or the record is already acknowledged")]
    NotLocked { offset: Offset },
    #[error("this group does not allow renewing locks (share.renew.acknowledge.enable)")]
    RenewDisabled,
}

impl SharePartition {
    /// Applies all or none. Returns the write that must be durable before the member gets its response; renewals need none.
    pub fn acknowledge(&mut self, now: Now, member: &MemberId, all: &[Acknowledgement]) -> Result<Option<WriteId>, AcknowledgeError> {
        self.expire_locks(now);
        if !all.is_sorted_by(|a, b| a.span.last < b.span.first) {
            return Err(AcknowledgeError::Unordered);
        }
        all.iter().try_for_each(|acknowledgement| self.validate(member, acknowledgement))?;
        for Acknowledgement { span, verdict } in all {
            for (part, lock) in self.take_locks(*span) {
                match verdict {
                    Verdict::Gap | Verdict::Accept => self.change(part, DeliveryState::Finished, lock.ticket.key),
                    Verdict::Release => self.on_failed_delivery(now.wall, part, lock.ticket),
                    Verdict::Reject => self.give_up(part, lock.ticket, Cause::Rejected),
                    Verdict::Renew => self.add_lock(part, Lock { expires: now.monotonic + self.config.lock_duration, ..lock }),
                }
            }
        }
        Ok(all.iter().any(|acknowledgement| acknowledgement.verdict != Verdict::Renew).then(|| self.request_write()))
    }

    /// Releases the member's records without a back-off. Their deliveries count, so a record that crashes its consumers reaches the limit.
    pub fn on_session_closed(&mut self, member: &MemberId) {
        for (span, ticket) in self.unlock(member, Span::onward(Offset::ZERO)) {
            if self.config.gives_up && ticket.count >= self.config.delivery_limit {
                self.give_up(span, ticket, Cause::DeliveryLimit);
            } else {
                self.change(span, DeliveryState::Available { count: ticket.count, not_before: Timestamp(0) }, ticket.key);
            }
        }
    }

    /// Undoes deliveries. That needs no write, because acquisition made none.
    pub(super) fn refund(&mut self, member: &MemberId, span: Span) {
        for (part, ticket) in self.unlock(member, span) {
            self.ready.insert(part, Ticket { count: ticket.count - 1, ..ticket });
        }
    }

    fn unlock(&mut self, member: &MemberId, span: Span) -> Vec<(Span, Ticket)> {
        let held = self.locked.within(span).filter(|(_, lock)| lock.member == *member);
        let held: Vec<_> = held.map(|(part, lock)| (part, lock.ticket)).collect();
        held.iter().for_each(|(part, _)| drop(self.take_locks(*part)));
        held
    }

    pub(super) fn expire_locks(&mut self, now: Now) {
        if self.next_expiry.is_none_or(|next| next > now.monotonic) {
            return;
        }
        let expired = self.locked.iter().filter(|(_, lock)| lock.expires <= now.monotonic);
        for (span, ticket) in expired.map(|(span, lock)| (span, lock.ticket)).collect::<Vec<_>>() {
            self.take_locks(span);
            self.losses.lock_timeouts += span.count().unsigned_abs();
            self.on_failed_delivery(now.wall, span, ticket);
        }
        self.next_expiry = self.locked.iter().map(|(_, lock)| lock.expires).min();
    }

    fn validate(&self, member: &MemberId, Acknowledgement { span, verdict }: &Acknowledgement) -> Result<(), AcknowledgeError> {
        if *verdict == Verdict::Renew && !self.config.may_renew {
            return Err(AcknowledgeError::RenewDisabled);
        }
        let mut offset = span.first;
        for (part, lock) in self.locked.within(*span) {
            if part.first != offset || lock.member != *member {
                break;
            }
            offset = part.end();
        }
        if offset == span.end() { Ok(()) } else { Err(AcknowledgeError::NotLocked { offset }) }
    }

    fn on_failed_delivery(&mut self, now: Timestamp, span: Span, ticket: Ticket) {
        if self.config.gives_up && ticket.count >= self.config.delivery_limit {
            return self.give_up(span, ticket, Cause::DeliveryLimit);
        }
        let backoff = self.config.backoff.saturating_mul(1 << (ticket.count - 1).clamp(0, 31)).min(self.config.backoff_max);
        let not_before = if backoff.is_zero() { Timestamp(0) } else { now.plus(backoff) };
        self.change(span, DeliveryState::Available { count: ticket.count, not_before }, ticket.key);
    }

    fn give_up(&mut self, span: Span, ticket: Ticket, cause: Cause) {
        self.losses.given_up += span.count().unsigned_abs();
        let has_topic = self.config.dead_letter_topic.is_some() && !Planted::SkipDeadLetter.is_on();
        self.change(
            span,
            if has_topic { DeliveryState::Archiving { count: ticket.count, cause } } else { DeliveryState::Finished },
            ticket.key,
        );
    }
}
