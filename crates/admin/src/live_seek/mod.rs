//! Moves a consumer group while its members run.
//!
//! The coordinator withholds the partitions until the members have released them. Only then are the new offsets computed and sent, so a
//! seek that ends earlier has certainly moved nothing.
//!
//! Reading order: `wire`, `destination`, `report`, this file.

mod destination;
mod report;

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use milena_client::admin::{Admin, GroupDescription, GroupMember};
use milena_client::{ErrorCode, TopicPartition};
pub use milena_reports::live_seek as wire;
use milena_support::{ByInsert, CollectByInsert};
use tokio::time::{Instant, sleep, timeout};

pub use self::destination::{Destination, Mismatch, Positions, check_skip, resolve};
pub use self::report::{Move, Outcome, Problem, Report};
use self::wire::{Action, Partition, Replacement, SeekRequest, SeekStatus};
pub use self::wire::{Member, Obstacle};
use crate::extension::{self, Request, Response, call_broker_briefly};
use crate::partitions::Offsets;

/// Their names fit the size limit of a request.
pub const PARTITIONS_MAX: usize = 3000;
/// An eager group is paused from its last join until the next poll.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// For each request. It is half of the time after which the coordinator gives the partitions back.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the election of a new coordinator.
const INFERENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The epoch of a static member that has left for a while.
const AWAY: i32 = -2;

#[derive(Debug, Clone)]
pub struct Seek {
    pub group: String,
    /// A random number.
    pub id: u64,
    pub destinations: BTreeMap<TopicPartition, Destination>,
    /// How long the members have to release the partitions, and again to receive them.
    pub timeout: Duration,
    /// At the timeout, removes the members that the group has awaited for half of it, and waits once more.
    pub removes_late: bool,
}

/// Why a seek has not begun.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the group cannot be moved while it runs, because {0}")]
    Obstacle(Obstacle),
    #[error("the group's coordinator is Apache Kafka, which cannot move a running group; stop its consumers")]
    Unsupported,
    #[error("a live seek moves at most {PARTITIONS_MAX} partitions; name fewer topics")]
    TooManyPartitions,
    #[error(transparent)]
    Coordinator(extension::Error),
}

impl From<extension::Error> for Error {
    fn from(error: extension::Error) -> Self {
        match error {
            extension::Error::Unsupported => Self::Unsupported,
            other => Self::Coordinator(other),
        }
    }
}

/// Checks everything that [`run`] checks before it begins, and changes nothing. Returns whether a member that does not poll would pause
/// the other members, because they revoke all of their partitions in a rebalance.
pub async fn check(admin: &Admin, group: &str, partitions: impl Iterator<Item = &TopicPartition>) -> Result<bool, Error> {
    let described = describe(admin, group).await?;
    Coordinator { admin, broker: described.coordinator.id, group, id: 0 }.open(Action::Check(named(partitions)?)).await?;
    Ok(described.group_type == "Classic" && described.assignor != "cooperative-sticky")
}

/// Ends a seek that is in progress elsewhere. It has no effect once the offsets are stored.
pub async fn cancel(admin: &Admin, group: &str, id: u64) -> Result<(), Error> {
    let broker = describe(admin, group).await?.coordinator.id;
    Coordinator { admin, broker, group, id }.call(Action::End).await?;
    Ok(())
}

/// Runs the seek to its end, or until `cancelled` resolves.
pub async fn run(admin: &Admin, seek: &Seek, cancelled: impl Future<Output = ()>) -> Result<Report, Error> {
    let broker = describe(admin, &seek.group).await?.coordinator.id;
    let coordinator = Coordinator { admin, broker, group: &seek.group, id: seek.id };
    let mut status = coordinator.open(Action::Begin(named(seek.destinations.keys())?)).await?;
    let partitions = seek.destinations.keys().map(|partition| (partition.clone(), Move::default())).collect_by_insert();
    let report = Report { partitions, removed: Vec::new(), problem: None };
    let mut run =
        Run { coordinator, seek, report, deadline: Instant::now() + seek.timeout, awaited_since: BTreeMap::new(), last_late: Vec::new() };
    let mut cancelled = pin!(cancelled);
    let problem = loop {
        let prepared = tokio::select! {
            prepared = run.prepare(status) => prepared,
            () = &mut cancelled => Err(Problem::Cancelled),
        };
        let offsets = match prepared {
            Ok(offsets) => offsets,
            Err(problem) => {
                // Without a response, the coordinator gives the partitions back by itself.
                let _ = coordinator.call(Action::End).await;
                break Some(problem);
            }
        };
        status = match coordinator.call(Action::Store(run.replacements(&offsets))).await {
            Ok(SeekStatus::Stored { unread }) => {
                run.note_moves(&offsets, |_, _| Outcome::Moved);
                let _ = tokio::select! {
                    received = timeout(seek.timeout, run.await_receivers(&unread)) => received,
                    () = &mut cancelled => Ok(()),
                };
                break Some(run.unreceived(&unread)).filter(|partitions| !partitions.is_empty()).map(Problem::NotReceived);
            }
            // A member has committed meanwhile, or another one has joined.
            Ok(status @ (SeekStatus::Waiting { .. } | SeekStatus::Released(_))) => status,
            // A retry of a request that had succeeded finds the seek ended.
            Ok(_) | Err(_) => break Some(run.infer_moves(&offsets).await),
        };
    };
    Ok(Report { problem, ..run.report })
}

async fn describe(admin: &Admin, group: &str) -> Result<GroupDescription, Error> {
    let error = match admin.describe_group(group).await {
        Ok(described) => return Ok(described),
        Err(error) => error,
    };
    let is_unknown = error.code() == Some(ErrorCode::GroupIdNotFound);
    if is_unknown && admin.describe_share_group(group).await.is_ok() {
        Err(Error::Obstacle(Obstacle::Share))
    } else if is_unknown && admin.describe_streams_group(group).await.is_ok() {
        Err(Error::Obstacle(Obstacle::Streams))
    } else {
        Err(Error::Coordinator(error.into()))
    }
}

fn named<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> Result<Vec<Partition>, Error> {
    let named = Vec::from_iter(partitions.map(on_the_wire));
    if named.len() > PARTITIONS_MAX { Err(Error::TooManyPartitions) } else { Ok(named) }
}

fn on_the_wire(partition: &TopicPartition) -> Partition {
    (partition.topic().to_owned(), partition.partition())
}

fn from_the_wire((topic, index): Partition) -> TopicPartition {
    TopicPartition::new(topic, index)
}

#[derive(Clone, Copy)]
struct Coordinator<'a> {
    admin: &'a Admin,
    broker: i32,
    group: &'a str,
    id: u64,
}

impl Coordinator<'_> {
    async fn call(self, action: Action) -> Result<SeekStatus, extension::Error> {
        let request = Request::Seek(SeekRequest { group: self.group.to_owned(), id: self.id, action });
        match call_broker_briefly(self.admin, self.broker, &request, CALL_TIMEOUT).await? {
            Response::Seek(status) => Ok(status),
            _ => Err(extension::Error::InvalidResponse),
        }
    }

    async fn open(self, action: Action) -> Result<SeekStatus, Error> {
        match self.call(action).await? {
            SeekStatus::Refused(obstacle) => Err(Error::Obstacle(obstacle)),
            status => Ok(status),
        }
    }
}

struct Run<'a> {
    coordinator: Coordinator<'a>,
    seek: &'a Seek,
    report: Report,
    deadline: Instant,
    /// By member ID, for the members that every poll since then has named.
    awaited_since: BTreeMap<String, Instant>,
    /// The members that were late most recently. The group's own rebalance timeout may have removed them since.
    last_late: Vec<Member>,
}

impl Run<'_> {
    /// Polls until the partitions are released, and computes their new offsets.
    async fn prepare(&mut self, mut status: SeekStatus) -> Result<Offsets, Problem> {
        let released = loop {
            match status {
                SeekStatus::Released(offsets) => break offsets,
                SeekStatus::Waiting { members, in_transactions } => self.wait(members, in_transactions).await?,
                _ => return Err(Problem::Ended),
            }
            status = self.coordinator.call(Action::Poll).await.map_err(Problem::Coordinator)?;
        };
        let positions = Positions::by_insert(released.into_iter().map(|(partition, offset)| (from_the_wire(partition), offset)));
        for (partition, own) in &mut self.report.partitions {
            own.released = positions.get(partition).copied().flatten();
        }
        let resolved = timeout(CALL_TIMEOUT, resolve(self.coordinator.admin, &self.seek.destinations, &positions)).await;
        resolved.unwrap_or(Err(Mismatch::SlowLeader)).map_err(Problem::Mismatch)
    }

    async fn wait(&mut self, members: Vec<Member>, in_transactions: Vec<Partition>) -> Result<(), Problem> {
        let now = Instant::now();
        let since = |member: &Member| (member.member_id.clone(), self.awaited_since.get(&member.member_id).copied().unwrap_or(now));
        self.awaited_since = members.iter().map(since).collect_by_insert();
        // A healthy member is awaited too, from the start of each rebalance until its next heartbeat.
        let is_late = |member: &&Member| now - self.awaited_since[&member.member_id] >= self.seek.timeout / 2;
        let late = Vec::from_iter(members.iter().filter(is_late).cloned());
        if !late.is_empty() {
            self.last_late.clone_from(&late);
        }
        if now < self.deadline {
            sleep(POLL_INTERVAL).await;
            return Ok(());
        }
        if late.is_empty() || !self.seek.removes_late || !self.report.removed.is_empty() {
            let in_transactions = in_transactions.into_iter().map(from_the_wire).collect();
            return Err(Problem::Late { members: std::mem::take(&mut self.last_late), in_transactions, after: self.seek.timeout });
        }
        for member in late {
            match self.coordinator.admin.remove_member(&self.seek.group, &member.member_id).await {
                Err(error) if error.code() != Some(ErrorCode::UnknownMemberId) => return Err(Problem::Coordinator(error.into())),
                Ok(()) | Err(_) => self.report.removed.push(member),
            }
        }
        self.last_late.clear();
        self.deadline = Instant::now() + self.seek.timeout;
        Ok(())
    }

    fn replacements(&self, offsets: &Offsets) -> Vec<Replacement> {
        let replacement = |(partition, offset): (&TopicPartition, &i64)| Replacement {
            partition: on_the_wire(partition),
            expected: self.report.partitions[partition].released,
            offset: *offset,
        };
        offsets.iter().map(replacement).collect()
    }

    fn note_moves(&mut self, offsets: &Offsets, outcome: impl Fn(&TopicPartition, &Move) -> Outcome) {
        for (partition, own) in &mut self.report.partitions {
            own.offset = offsets.get(partition).copied();
            own.outcome = outcome(partition, own);
        }
    }

    async fn infer_moves(&mut self, offsets: &Offsets) -> Problem {
        // After this, a request that is still on its way cannot store anything.
        let _ = self.coordinator.call(Action::End).await;
        let present = timeout(INFERENCE_TIMEOUT, self.coordinator.admin.list_group_offsets(&self.seek.group)).await;
        self.note_moves(offsets, |partition, own| match &present {
            Ok(Ok(present)) => Outcome::inferred(own.released, offsets[partition], present.get(partition).map(|it| it.offset)),
            _ => Outcome::Unknown,
        });
        Problem::Unconfirmed
    }

    async fn await_receivers(&mut self, unread: &[String]) {
        while !self.unreceived(unread).is_empty() {
            sleep(POLL_INTERVAL).await;
            // A failure leaves the partitions without a receiver, which the report says.
            let members = self.coordinator.admin.describe_group(&self.seek.group).await.map(|group| group.members).unwrap_or_default();
            for member in members.iter().filter(|member| member.epoch != Some(AWAY)) {
                for partition in &member.assignment {
                    self.report.partitions.entry(partition.clone()).and_modify(|own| own.receiver = Some(identity(member)));
                }
            }
        }
    }

    fn unreceived(&self, unread: &[String]) -> Vec<TopicPartition> {
        let is_read = |partition: &TopicPartition| !unread.iter().any(|topic| topic == partition.topic());
        let waiting = self.report.partitions.iter().filter(|(partition, own)| own.receiver.is_none() && is_read(partition));
        waiting.map(|(partition, _)| partition.clone()).collect()
    }
}

fn identity(member: &GroupMember) -> Member {
    Member {
        member_id: member.id.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        host: member.host.trim_start_matches('/').to_owned(),
    }
}
