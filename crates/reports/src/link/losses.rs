//! The report of what a standby lacks. `link status`, the metrics and `link failover` all show it.
//!
//! A failover stores its report in the metadata, in the JSON of [`Losses`]. Members may be added, but none may change.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::PartitionStatus;
use crate::health::SCHEMAS_TOPIC;

/// How many entries of each list a stored report keeps, and how many bytes of each message.
const STORED_ENTRIES_MAX: usize = 500;
const STORED_MESSAGE_BYTES_MAX: usize = 400;

/// What a failover would lose, or has lost. The default stands for a link of which nothing is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Losses {
    /// When the failover took the report, in milliseconds since 1970. The ages count back from then.
    pub failed_over_at_ms: Option<i64>,
    /// The offsets that the source has beyond the copies. Transaction markers and compacted records have offsets too.
    pub offsets: Missing,
    /// The copies have every record that the source had this long ago. `None` if that is unknown.
    pub behind_ms: Option<u64>,
    pub gaps: Vec<Gap>,
    /// The transactions that a failover aborts. Only a failover and its dry run look for them.
    pub open_transactions: Vec<OpenTransaction>,
    pub stopped: Vec<Stop>,
    /// How many of the stopped copies the offsets and the time leave out, because the source no longer lists their topics.
    pub unlisted: usize,
    /// The link's other findings that need an operator, including those from before the source was lost.
    pub problems: Vec<String>,
    /// How many entries of these four lists a stored report leaves out.
    pub omitted: usize,
    pub groups: Currency,
    pub acls: Currency,
    /// Only the names and mechanisms of SCRAM users are compared.
    pub users: Currency,
    pub schemas: Currency,
}

/// A number of offsets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "bound", content = "count", rename_all = "kebab-case")]
pub enum Missing {
    Exactly(i64),
    /// It is never 0.
    AtLeast(i64),
    #[default]
    Unknown,
}

/// Offsets that the source has reported and the copy lacks. The source may have later ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub topic: String,
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub topic: String,
    pub partition: i32,
    pub producer_id: i64,
    pub first_offset: i64,
}

/// A copy that cannot continue without an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    pub topic: String,
    pub partition: i32,
    pub cause: String,
}

/// The result of the last comparison of groups, ACLs, users or schemas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Currency {
    /// The standby has what the source had this long ago.
    Current { age_ms: u64 },
    /// Something is missing or could not be read, and a finding says what.
    Incomplete,
    /// The link does not select it, or the source has none.
    NotCopied,
    #[default]
    Unknown,
}

impl Missing {
    /// The total of `partitions`.
    pub fn of(partitions: &[PartitionStatus]) -> Self {
        let known = |row: &PartitionStatus| Some((row.source_end.or(row.known_source_end)? - row.copy_end?).max(0));
        let total = Self::Exactly(partitions.iter().filter_map(known).sum());
        let is_exact = partitions.iter().all(|row| row.lag().is_some() && row.problem.is_none());
        if is_exact { total } else { total.or_more() }
    }

    /// The same number as a lower bound.
    #[must_use]
    pub fn or_more(self) -> Self {
        self.count().filter(|count| *count > 0).map_or(Self::Unknown, Self::AtLeast)
    }

    pub fn count(self) -> Option<i64> {
        match self {
            Self::Exactly(count) | Self::AtLeast(count) => Some(count),
            Self::Unknown => None,
        }
    }
}

impl Losses {
    /// The part of the report that the partitions' own figures give.
    pub fn of(partitions: &[PartitionStatus]) -> Self {
        let gap = |row: &PartitionStatus| {
            let first_offset = row.copy_end?;
            let end = row.source_end.or(row.known_source_end).filter(|end| *end > first_offset)?;
            Some(Gap { topic: row.topic.clone(), partition: row.partition, first_offset, last_offset: end - 1 })
        };
        let stop = |row: &PartitionStatus| {
            let cause = row.problem.clone().filter(|_| row.is_stopped)?;
            Some(Stop { topic: row.topic.clone(), partition: row.partition, cause })
        };
        // One deleted topic must not hide the state of all others. If none is listed, the link has more likely lost its permissions.
        let mut counted: Vec<PartitionStatus> = partitions.iter().filter(|row| !row.is_unlisted).cloned().collect();
        if counted.is_empty() {
            counted = partitions.to_vec();
        }
        Self {
            offsets: Missing::of(&counted),
            behind_ms: counted.iter().try_fold(0, |longest, row| Some(row.lag_ms?.max(longest))),
            unlisted: partitions.len() - counted.len(),
            gaps: partitions.iter().filter_map(gap).collect(),
            stopped: partitions.iter().filter_map(stop).collect(),
            ..Self::default()
        }
    }

    /// Makes the report true of a time `ms` later.
    pub fn age_by(&mut self, ms: u64) {
        self.offsets = self.offsets.or_more();
        self.behind_ms = self.behind_ms.map(|behind_ms| behind_ms.saturating_add(ms));
        for currency in [&mut self.groups, &mut self.acls, &mut self.users, &mut self.schemas] {
            if let Currency::Current { age_ms } = currency {
                *age_ms = age_ms.saturating_add(ms);
            }
        }
    }

    /// The JSON to store, which is shorter than 1 MiB for any names and messages without control characters.
    pub fn encode(&self) -> String {
        let mut kept = self.clone();
        kept.omitted += shorten(&mut kept.gaps) + shorten(&mut kept.open_transactions);
        kept.omitted += shorten(&mut kept.stopped) + shorten(&mut kept.problems);
        for message in kept.stopped.iter_mut().map(|stop| &mut stop.cause).chain(&mut kept.problems) {
            message.truncate(message.floor_char_boundary(STORED_MESSAGE_BYTES_MAX));
        }
        serde_json::to_string(&kept).expect("a report has no maps")
    }

    /// One line for each subject.
    pub fn summary(&self) -> Vec<String> {
        let offsets = match self.offsets {
            Missing::Exactly(0) => "no offset is missing".to_owned(),
            Missing::Exactly(1) => "1 offset is missing".to_owned(),
            Missing::AtLeast(1) => "at least 1 offset is missing".to_owned(),
            Missing::Exactly(count) => format!("{count} offsets are missing"),
            Missing::AtLeast(count) => format!("at least {count} offsets are missing"),
            Missing::Unknown => "the number of missing offsets is unknown".to_owned(),
        };
        let time = match self.behind_ms.map(seconds) {
            Some(0) => None,
            Some(seconds) => Some(format!("records that the source received in the last {seconds} s may be missing")),
            None => Some("it is unknown when the copies were last complete, so any number of records may be missing".to_owned()),
        };
        let stopped = match (self.stopped.len(), self.unlisted) {
            (0, _) => None,
            (count, 0) => Some(format!("stopped copies: {count}")),
            (count, unlisted) => Some(format!(
                "stopped copies: {count}; the figures above leave out the {unlisted} whose topics the source has deleted or hides"
            )),
        };
        let passwords = if matches!(self.users, Currency::Current { .. }) { "; their passwords cannot be compared" } else { "" };
        let schemas = match self.schemas {
            Currency::NotCopied => format!("the link has no topic `{SCHEMAS_TOPIC}`"),
            other => other.to_string(),
        };
        let settings = [
            format!("group offsets: {}", self.groups),
            format!("ACLs: {}", self.acls),
            format!("SCRAM users: {}{passwords}", self.users),
            format!("schemas: {schemas}"),
        ];
        [offsets].into_iter().chain(time).chain(stopped).chain(settings).collect()
    }

    /// One line for each entry of the lists.
    pub fn details(&self) -> Vec<String> {
        let gap = |it: &Gap| format!("{}-{}: offsets {} to {} are missing", it.topic, it.partition, it.first_offset, it.last_offset);
        let transaction = |it: &OpenTransaction| {
            format!(
                "{}-{}: the transaction of producer {} from offset {} is aborted, although it may be committed in the source or in other \
                 partitions",
                it.topic, it.partition, it.producer_id, it.first_offset
            )
        };
        let mut lines: Vec<String> = self.gaps.iter().map(gap).collect();
        lines.extend(self.open_transactions.iter().map(transaction));
        lines.extend(self.stopped.iter().map(|it| format!("{}-{}: the copy had stopped: {}", it.topic, it.partition, it.cause)));
        lines.extend(self.problems.iter().cloned());
        lines.extend((self.omitted > 0).then(|| format!("{} more lines are only in the log, as link_failover_loss", self.omitted)));
        lines
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exactly(count) => write!(f, "{count}"),
            Self::AtLeast(count) => write!(f, "at least {count}"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

impl fmt::Display for Currency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Current { age_ms: 0 } => f.write_str("current"),
            Self::Current { age_ms } => write!(f, "as of {} s earlier", seconds(age_ms)),
            Self::Incomplete => f.write_str("incomplete"),
            Self::NotCopied => f.write_str("not copied"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

fn seconds(ms: u64) -> u64 {
    ms.div_ceil(1000)
}

/// Returns how many entries it has dropped.
fn shorten<T>(entries: &mut Vec<T>) -> usize {
    entries.drain(entries.len().min(STORED_ENTRIES_MAX)..).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(source_end: Option<i64>, known_source_end: Option<i64>, lag_ms: Option<u64>) -> PartitionStatus {
        PartitionStatus { topic: "a".to_owned(), source_end, known_source_end, copy_end: Some(5), lag_ms, ..PartitionStatus::default() }
    }

    #[test]
    fn what_is_unknown_is_never_zero() {
        let current = row(Some(5), Some(5), Some(0));
        let cases = [
            (current.clone(), Missing::Exactly(0), Some(0)),
            (row(Some(9), Some(9), Some(700)), Missing::Exactly(4), Some(700)),
            (row(None, Some(9), Some(700)), Missing::AtLeast(4), Some(700)),
            (row(None, Some(5), Some(700)), Missing::Unknown, Some(700)),
            (row(None, None, None), Missing::Unknown, None),
            (PartitionStatus { copy_end: None, ..row(Some(9), Some(9), None) }, Missing::Unknown, None),
        ];
        for (other, offsets, behind_ms) in cases {
            let losses = Losses::of(&[current.clone(), other.clone()]);
            assert_eq!((losses.offsets, losses.behind_ms), (offsets, behind_ms), "{other:?}");
        }
        let mut stale = Losses::of(&[current]);
        stale.age_by(9000);
        assert_eq!((stale.offsets, stale.behind_ms), (Missing::Unknown, Some(9000)));
    }

    #[test]
    fn a_deleted_topic_is_listed_but_hides_no_figure_of_the_others() {
        let deleted = PartitionStatus { problem: Some("deleted".to_owned()), is_stopped: true, is_unlisted: true, ..row(None, None, None) };
        let losses = Losses::of(&[row(Some(9), Some(9), Some(700)), deleted.clone()]);
        assert_eq!((losses.offsets, losses.behind_ms, losses.stopped.len(), losses.unlisted), (Missing::Exactly(4), Some(700), 1, 1));
        assert!(losses.summary().iter().any(|line| line.contains("leave out the 1")));
        let losses = Losses::of(&[deleted]);
        assert_eq!((losses.offsets, losses.behind_ms, losses.unlisted), (Missing::Unknown, None, 0));
    }

    #[test]
    fn the_line_of_schemas_names_the_only_topic_that_it_knows() {
        let losses = Losses { schemas: Currency::NotCopied, ..Losses::default() };
        assert_eq!(losses.summary().last().unwrap(), "schemas: the link has no topic `_schemas`");
    }

    #[test]
    fn the_largest_report_fits_and_says_what_it_omits() {
        let stopped =
            PartitionStatus { topic: "t".repeat(249), problem: Some("é".repeat(900)), is_stopped: true, ..row(Some(9), None, None) };
        let mut losses = Losses::of(&vec![stopped; 600]);
        losses.open_transactions = vec![OpenTransaction { topic: "t".repeat(249), ..OpenTransaction::default() }; 600];
        losses.problems = vec!["é".repeat(900); 600];
        let encoded = losses.encode();
        assert!(encoded.len() < 1 << 20);
        let stored: Losses = serde_json::from_str(&encoded).unwrap();
        assert_eq!((stored.offsets, stored.omitted), (Missing::AtLeast(2400), 400));
    }
}
