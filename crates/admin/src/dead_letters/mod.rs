//! Reads the dead letters of share groups (KIP-1191) and sink connectors (KIP-298), and produces their records again.
//!
//! Deliberately absent: choosing which dead letters to replay, and recording progress.
//!
//! Reading order: `letter` (the headers), `sources` (which topics the headers may name), `replay`.

mod letter;
mod replay;
mod sources;

pub use self::letter::{Cause, CauseError, DeadLetter, Field, Writer};
pub use self::replay::{PRODUCER_DEFAULTS, ReplayError, Replayer};
pub use self::sources::{TOPIC_OPTION, configured_topic, configured_topics, consumer_group_topics, share_group_topics};
