//! Compares the two clusters of a link as a client sees them.
//!
//! It takes the selection, the state and the names of the topics from the link. The ends of an ended link can only add differences.
//! Everything else is read from both clusters through Kafka's public requests.
//!
//! The source is the standard: once a link has ended, later records in this cluster are no difference.
//!
//! Reading order: this file, `ranges`, `records`, `scan`, `groups`, `settings`.

mod groups;
mod ranges;
mod records;
mod scan;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use milena_client::admin::{Admin, TopicDescription};
use milena_client::{ConsumerConfig, ErrorCode, TopicPartition};
use milena_support::CollectByInsert;
use serde::Serialize;

pub use self::settings::{covers, fence};
use super::{LinkStatus, TopicFilter};

/// The schema registry's default topic.
const SCHEMAS: &str = "_schemas";
const SAMPLE_PARTITIONS: usize = 500;

/// The clients of one cluster.
#[derive(Debug)]
pub struct Side {
    admin: Admin,
    consumer: ConsumerConfig,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Depth {
    /// The topics, their ranges of offsets, and the last records of up to 500 partitions. It does not wait for a copy that is behind.
    Sample,
    /// As `Sample`, with all partitions, groups, options, ACLs and quotas.
    Quick,
    /// As `Quick`, with every record.
    Full,
}

/// What an item is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Subject {
    Topics,
    /// The first and last offset of a partition.
    Ranges,
    Records,
    /// The records of a partition that a `read_committed` consumer gets.
    Transactions,
    /// The records of `_schemas`.
    Schemas,
    Groups,
    Options,
    Acls,
    Quotas,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Equal,
    Different,
    Unchecked,
}

/// One thing that was compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Item {
    pub subject: Subject,
    pub name: String,
    pub verdict: Verdict,
    /// What differs, or why it is unknown.
    pub detail: String,
    /// It is a group that has moved here, and has committed later offsets since.
    #[serde(skip)]
    pub has_gone_on: bool,
}

#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Report {
    pub items: Vec<Item>,
    /// How many of the source's records were read and compared.
    pub records: u64,
}

/// Why nothing was compared.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    #[error("the address leads to cluster {found:?}, not to the link's source {expected:?}")]
    OtherCluster { found: String, expected: String },
    #[error("the link's selection is invalid: {0}")]
    Selection(String),
    #[error(transparent)]
    Client(#[from] milena_client::Error),
}

/// Receives the offsets that have been read, and the number to read in the same pass.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

struct Comparison<'a> {
    source: &'a Side,
    copy: &'a Side,
    link: &'a LinkStatus,
    depth: Depth,
    progress: Progress<'a>,
    report: Report,
}

impl Side {
    pub fn new(admin: Admin, consumer: ConsumerConfig) -> Self {
        Self { admin, consumer }
    }

    pub fn admin(&self) -> &Admin {
        &self.admin
    }
}

impl Subject {
    pub fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Ranges => "ranges",
            Self::Records => "records",
            Self::Transactions => "transactions",
            Self::Schemas => "schemas",
            Self::Groups => "groups",
            Self::Options => "options",
            Self::Acls => "acls",
            Self::Quotas => "quotas",
        }
    }

    /// Whether it compares the contents of records that both clusters have.
    pub fn is_contents(self) -> bool {
        matches!(self, Self::Records | Self::Transactions | Self::Schemas)
    }
}

impl Report {
    pub fn count(&self, verdict: Verdict) -> usize {
        self.items.iter().filter(|item| item.verdict == verdict).count()
    }

    fn add(&mut self, subject: Subject, name: impl Display, verdict: Verdict, detail: impl Display) {
        self.items.push(Item { subject, name: name.to_string(), verdict, detail: detail.to_string(), has_gone_on: false });
    }

    /// Equal if there are no `differences`.
    fn add_differences(&mut self, subject: Subject, name: impl Display, differences: &[String]) {
        let verdict = if differences.is_empty() { Verdict::Equal } else { Verdict::Different };
        self.add(subject, name, verdict, differences.join("; "));
    }
}

/// Compares what `link` selects. `copy` is the cluster that has the link.
pub async fn verify(source: &Side, copy: &Side, link: &LinkStatus, depth: Depth, progress: Progress<'_>) -> Result<Report, VerifyError> {
    let found = source.admin.describe_cluster().await?.id;
    if found != link.source_cluster_id {
        return Err(VerifyError::OtherCluster { found, expected: link.source_cluster_id.clone() });
    }
    let mut comparison = Comparison { source, copy, link, depth, progress, report: Report::default() };
    let (names, partitions) = comparison.topics().await?;
    let options = comparison.topic_options(&partitions.iter().map(|it| it.topic().to_owned()).collect_by_insert()).await;
    let mut ranges = comparison.ranges(&partitions).await;
    if depth == Depth::Sample {
        let step = ranges.len().div_ceil(SAMPLE_PARTITIONS).max(1);
        ranges = ranges.into_iter().step_by(step).collect_by_insert();
    }
    comparison.records(&ranges, &settings::compacted(&options)).await;
    if depth != Depth::Sample {
        comparison.compare_options(&options);
        comparison.groups(&names).await;
        comparison.group_options().await;
        comparison.acls(&names).await;
        comparison.quotas().await;
    }
    comparison.report.items.sort_by_key(|item| item.subject);
    Ok(comparison.report)
}

impl Comparison<'_> {
    /// Returns the names of all topics in question, and the partitions that both clusters have.
    async fn topics(&mut self) -> Result<(BTreeSet<String>, Vec<TopicPartition>), VerifyError> {
        let filter = TopicFilter::new(&self.link.selection.topics, &self.link.selection.exclude).map_err(VerifyError::Selection)?;
        let listed = self.source.admin.list_topics().await?.into_iter().filter(|topic| !topic.internal && filter.selects(&topic.name));
        let mut names: BTreeSet<String> = listed.map(|topic| topic.name).collect_by_insert();
        names.extend(self.link.partitions.iter().map(|partition| partition.topic.clone()));
        let (theirs, ours) = tokio::try_join!(partition_counts(self.source, &names), partition_counts(self.copy, &names))?;
        let mut partitions = Vec::new();
        for name in &names {
            let (verdict, detail) = match (&theirs[name], &ours[name]) {
                (Err(error), _) => (Verdict::Unchecked, format!("in the source: {error}")),
                (_, Err(error)) => (Verdict::Unchecked, format!("here: {error}")),
                (Ok(0), _) => (Verdict::Different, "the source no longer has it".to_owned()),
                (_, Ok(0)) => (Verdict::Different, "it has no copy".to_owned()),
                (&Ok(theirs), &Ok(ours)) => {
                    partitions.extend((0..theirs.min(ours)).map(|index| TopicPartition::new(name, index)));
                    match theirs == ours || (theirs < ours && self.link.is_finished()) {
                        true => (Verdict::Equal, String::new()),
                        false => (Verdict::Different, format!("it has {theirs} partitions in the source and {ours} here")),
                    }
                }
            };
            self.report.add(Subject::Topics, name, verdict, detail);
        }
        Ok((names, partitions))
    }
}

/// One entry for each of `names`. A topic that does not exist has no partitions.
async fn partition_counts(side: &Side, names: &BTreeSet<String>) -> milena_client::Result<BTreeMap<String, milena_client::Result<i32>>> {
    let count = |described: milena_client::Result<TopicDescription>| match described {
        Ok(topic) => Ok(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)),
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(0),
        Err(error) => Err(error),
    };
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let described = side.admin.describe_topics(&Vec::from_iter(names.iter().cloned())).await?;
    Ok(described.into_iter().map(|(name, described)| (name, count(described))).collect_by_insert())
}
