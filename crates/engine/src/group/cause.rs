//! Why groups share their partitions out anew. For who watches them; nothing is decided by it.

use super::{GroupId, InstanceId, MemberId};

/// An event that began a rebalance, or a member's departure during one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Trigger {
    pub group: GroupId,
    pub cause: Cause,
    /// `None` if no member caused it, and in share and streams groups.
    pub member: Option<TriggeringMember>,
    /// The client's own explanation (KIP-800).
    pub reason: Option<String>,
}

impl Trigger {
    /// One without a member or a reason.
    pub fn new(group: GroupId, cause: Cause) -> Self {
        Self { group, cause, member: None, reason: None }
    }
}

/// The member of a [`Trigger`], which may no longer be in the group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TriggeringMember {
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub client_id: String,
    /// As Kafka writes it: `/127.0.0.1`.
    pub client_host: String,
}

/// What began a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    MemberJoined,
    MemberLeft,
    /// A member was not heard for its session timeout.
    SessionOver,
    /// A member did not sync, or did not give up what it had to, in its time.
    MemberLate,
    /// A member's subscription or protocols changed; in a streams group, its profile or the number of standbys.
    SubscriptionChanged,
    /// The leader of a classic group joins again: what it assigns by has changed.
    LeaderAsked,
    /// Topics that a consumer or streams group uses came, went or got more partitions.
    TopicsChanged,
    /// A group turned into a classic one, or a classic group was loaded whose last assignment a live seek had reduced.
    ProtocolChanged,
    /// A classic group was loaded that has more members than are allowed today.
    OverTheLimit,
    /// A live seek takes partitions away, or gives them back.
    LiveSeek,
}

impl Cause {
    pub const ALL: [Self; 10] = [
        Self::MemberJoined,
        Self::MemberLeft,
        Self::SessionOver,
        Self::MemberLate,
        Self::SubscriptionChanged,
        Self::LeaderAsked,
        Self::TopicsChanged,
        Self::ProtocolChanged,
        Self::OverTheLimit,
        Self::LiveSeek,
    ];

    /// As metrics show it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::MemberJoined => "member_joined",
            Self::MemberLeft => "member_left",
            Self::SessionOver => "session_over",
            Self::MemberLate => "member_late",
            Self::SubscriptionChanged => "subscription_changed",
            Self::LeaderAsked => "leader_asked",
            Self::TopicsChanged => "topics_changed",
            Self::ProtocolChanged => "protocol_changed",
            Self::OverTheLimit => "over_the_limit",
            Self::LiveSeek => "live_seek",
        }
    }
}
