//! Compares what a pass has read with the other in-sync replicas (`engine/replica/compare`). A replica repairs only itself.
//!
//! A run goes to the next replica in the assignment, and to the others only if that one does not confirm it. A gap goes to all of them.
//! Replicas compact independently, so only the gaps of a compacted log are compared, and only above every replica's compaction.

use std::ops::Range;
use std::time::Duration;

use milena_engine::replica::compare::{Run, Span, Verdict};
use milena_engine::types::{BrokerId, Offset};
use milena_os::clock::Clock;

use crate::replica::Replicas;
use crate::replica::partition::Partition;
use crate::replica::peers::{Action, Peers};

/// A log with more gaps was compacted by a replica that no longer exists.
const GAPS_MAX: u32 = 1000;
/// The requests for one gap. A larger gap takes several passes.
const REQUESTS_PER_GAP: usize = 1000;
/// How often, and how long each time, a replica may take to commit the offsets in question.
const COMMIT_WAITS: u32 = 4;
const COMMIT_WAIT: Duration = Duration::from_millis(250);

/// How much of a replica has been compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Coverage {
    #[default]
    Whole,
    /// No other replica has confirmed some run.
    RunUnchecked,
    /// Some replica was not asked about a gap.
    GapUnchecked,
}

/// The comparison of one pass.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) coverage: Coverage,
    pub(super) has_dispute: bool,
    /// Connected at the first span.
    peers: Option<Peers>,
    /// The highest offset below which a replica is known to have compacted.
    compacted_below: Offset,
    gaps: u32,
}

impl Comparison {
    pub(super) async fn compare(&mut self, replicas: &Replicas, partition: &Partition, segment: Offset, span: Span) {
        let Some((in_sync, is_everyone)) = other_replicas(replicas, partition) else { return };
        self.compacted_below = self.compacted_below.max(partition.compacted_below());
        self.peers.get_or_insert_with(|| Peers::of(&replicas.node, partition));
        let is_compacted = partition.look(|log, _| log.options().compact).unwrap_or(true);
        let missing = match span {
            Span::Records(run) if is_compacted || run.offsets.start < self.compacted_below => return,
            Span::Records(run) => self.compare_run(replicas, partition, &run, &in_sync).await.then_some(run.offsets).into_iter().collect(),
            Span::Gap(gap) if gap.end <= self.compacted_below || self.gaps >= GAPS_MAX => return,
            Span::Gap(gap) => self.fill_gap(&replicas.node.os.clock, gap, &in_sync, (is_everyone, is_compacted)).await,
        };
        let floor = self.compacted_below.max(partition.compacted_below());
        for offsets in missing.into_iter().filter(|offsets| offsets.start >= floor) {
            if partition.change_integrity(replicas, |integrity, _| integrity.on_missing(segment, offsets)).is_ok() {
                partition.announce_damage(replicas);
            }
        }
    }

    /// The first run that `replica` has in `offsets`. The outer `None` means that it did not respond.
    async fn ask(&mut self, clock: &Clock, replica: BrokerId, offsets: &Range<Offset>) -> Option<Option<Run>> {
        let (peers, action) = (self.peers.as_mut()?, Action::Digest { offsets: offsets.start.get()..offsets.end.get() });
        let mut response = peers.call(replica, action.clone()).await?;
        // A follower learns the high watermark with its next fetch response.
        for _ in 0..COMMIT_WAITS {
            if response.high_watermark < offsets.end.get() {
                clock.sleep(COMMIT_WAIT).await;
                response = peers.call(replica, action.clone()).await?;
            }
        }
        self.compacted_below = self.compacted_below.max(Offset(response.compacted_below));
        Some(response.run())
    }

    /// Returns whether the other replicas outvote `run`.
    async fn compare_run(&mut self, replicas: &Replicas, partition: &Partition, run: &Run, in_sync: &[BrokerId]) -> bool {
        let (mut others, mut dissenters) = (Vec::new(), Vec::new());
        for &replica in in_sync {
            let Some(other) = self.ask(&replicas.node.os.clock, replica, &run.offsets).await.flatten() else { continue };
            dissenters.extend(run.is_contradicted_by(&other).then_some(replica));
            others.push(other);
            if others.contains(run) {
                break;
            }
        }
        match run.judge(&others) {
            _ if run.offsets.start < self.compacted_below => {}
            Verdict::Confirmed => {
                if let (Some(replica), Some(peers)) = (dissenters.first(), &mut self.peers) {
                    peers.call(*replica, Action::Scrub).await;
                }
            }
            Verdict::Unknown => self.coverage = self.coverage.max(Coverage::RunUnchecked),
            Verdict::Outvoted => return true,
            Verdict::Disputed => self.report_dispute(replicas, partition, &run.offsets),
        }
        false
    }

    fn report_dispute(&mut self, replicas: &Replicas, partition: &Partition, offsets: &Range<Offset>) {
        if std::mem::replace(&mut self.has_dispute, true) {
            return;
        }
        let (first_offset, last_offset) = (offsets.start.get(), offsets.end.get() - 1);
        let hint = "compare them with `milena dump-log`, and remove the wrong replica's directory while its broker is stopped";
        tracing::error!(topic = %partition.topic, partition = partition.index.get(), first_offset, last_offset, hint, "replicas_differ");
        if partition.change_integrity(replicas, |integrity, _| integrity.on_compared(Some(offsets.clone()))).is_ok() {
            partition.announce_damage(replicas);
        }
    }

    /// The parts of `gap` that other replicas have.
    async fn fill_gap(
        &mut self,
        clock: &Clock,
        gap: Range<Offset>,
        in_sync: &[BrokerId],
        (mut is_everyone, is_compacted): (bool, bool),
    ) -> Vec<Range<Offset>> {
        self.gaps += 1;
        let mut found: Vec<Range<Offset>> = Vec::new();
        for &replica in in_sync {
            let (mut rest, mut theirs) = (gap.clone(), Vec::<Range<Offset>>::new());
            for _ in 0..REQUESTS_PER_GAP {
                let response = self.ask(clock, replica, &rest).await;
                is_everyone &= response.is_some();
                let Some(run) = response.flatten().filter(|run| rest.start <= run.offsets.start && run.offsets.end <= rest.end) else {
                    break;
                };
                rest.start = run.offsets.end.max(rest.start.plus(1));
                match theirs.last_mut().filter(|last| last.end == run.offsets.start) {
                    Some(last) => last.end = run.offsets.end,
                    None => theirs.push(run.offsets),
                }
            }
            found.append(&mut theirs);
        }
        if !is_everyone {
            self.coverage = Coverage::GapUnchecked;
        }
        // The absent replica may be the one whose compaction made the gap.
        if is_compacted && !is_everyone { Vec::new() } else { found }
    }
}

/// The other in-sync replicas, starting with the next in the assignment, and whether they are all. `None` if there is no other replica.
fn other_replicas(replicas: &Replicas, partition: &Partition) -> Option<(Vec<BrokerId>, bool)> {
    let (image, me) = (replicas.node.image(), replicas.node.id());
    let published = image.topic_or_held(partition.topic_id)?.partitions.get(&partition.index).filter(|it| it.replicas.len() > 1)?;
    let others =
        published.replicas.iter().cycle().skip(published.replicas.iter().position(|id| *id == me)? + 1).take(published.replicas.len() - 1);
    let in_sync: Vec<BrokerId> = others.copied().filter(|id| published.isr.contains(id) && published.isr.contains(&me)).collect();
    let is_everyone = in_sync.len() + 1 == published.replicas.len();
    Some((in_sync, is_everyone))
}
