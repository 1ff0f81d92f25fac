//! What a live seek has done in each partition, and why it stopped early.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use milena_client::TopicPartition;
use serde::Serialize;

use super::{Member, Mismatch};

#[derive(Debug)]
pub struct Report {
    pub partitions: BTreeMap<TopicPartition, Move>,
    /// The late members that were removed from the group.
    pub removed: Vec<Member>,
    /// `None` if every offset was stored, and a member has received each partition that the group reads.
    pub problem: Option<Problem>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Move {
    pub outcome: Outcome,
    /// The committed offset when the members had released the partition.
    pub released: Option<i64>,
    /// `None` if no offset was sent to the coordinator.
    pub offset: Option<i64>,
    /// The member that was assigned the partition afterwards. That is no proof that the application has read from the new offset.
    pub receiver: Option<Member>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    #[default]
    NotMoved,
    Moved,
    /// The coordinator's response was lost, and the group's offset fits both cases.
    Unknown,
}

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("the seek was cancelled, and nothing was moved")]
    Cancelled,
    #[error("nothing was moved, because the seek has ended early: it was cancelled, or the group has changed its coordinator or protocol")]
    Ended,
    #[error("nothing was moved, because the group's coordinator has failed or changed: {0}")]
    Coordinator(crate::extension::Error),
    #[error("nothing was moved, because {}", waiting_for(members, in_transactions, *after))]
    Late { members: Vec<Member>, in_transactions: Vec<TopicPartition>, after: Duration },
    #[error("nothing was moved, because {0}")]
    Mismatch(Mismatch),
    #[error("the coordinator did not confirm the new offsets, so the result is inferred from the group's present offsets")]
    Unconfirmed,
    #[error("the offsets were moved, but no member has received {} yet", listed(.0))]
    NotReceived(Vec<TopicPartition>),
}

fn waiting_for(members: &[Member], in_transactions: &[TopicPartition], after: Duration) -> String {
    let seconds = after.as_secs_f64();
    if !in_transactions.is_empty() {
        format!("an open transaction still had offsets of {} after {seconds} s", listed(in_transactions))
    } else if members.is_empty() {
        format!("the group's rebalance had not ended after {seconds} s")
    } else {
        format!("the group still waited for {} after {seconds} s", listed(members))
    }
}

fn listed(items: &[impl Display]) -> String {
    crate::health::wording::list(items.iter().map(ToString::to_string).collect()).unwrap_or_default()
}

impl Outcome {
    /// Infers whether `new` was stored from the `present` offset. Members only advance from the offset that they received.
    pub(super) fn inferred(released: Option<i64>, new: i64, present: Option<i64>) -> Self {
        match (present, Some(new).cmp(&released)) {
            (Some(present), _) if present == new => Self::Moved,
            (Some(_), Ordering::Less) if present < released => Self::Moved,
            (_, Ordering::Greater) if present < Some(new) => Self::NotMoved,
            _ => Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inferred_outcome_is_never_wrong() {
        for (released, new, progress) in (0..5).flat_map(|a| (0..5).flat_map(move |b| (0..5).map(move |c| (a, b, c)))) {
            assert_ne!(Outcome::inferred(Some(released), new, Some(new + progress)), Outcome::NotMoved);
            if released + progress != new {
                assert_ne!(Outcome::inferred(Some(released), new, Some(released + progress)), Outcome::Moved);
            }
        }
        assert_eq!(Outcome::inferred(Some(100), 10, Some(40)), Outcome::Moved);
        assert_eq!(Outcome::inferred(Some(100), 10, Some(100)), Outcome::Unknown);
        assert_eq!(Outcome::inferred(Some(5), 6, Some(5)), Outcome::NotMoved);
        assert_eq!(Outcome::inferred(None, 6, None), Outcome::NotMoved);
    }
}
