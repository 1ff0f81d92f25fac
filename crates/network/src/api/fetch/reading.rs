//! Reads the partitions of a fetch, and parks the fetch at them while it has too few bytes.

use milena_config::throttle::Throttle as Side;
use milena_engine::replica::fetch_session::{FetchSession, HIGH_WATERMARK_WAIT};
use milena_engine::replica::pipeline::Cursor;
use milena_engine::replica::view::{Isolation, View};
use milena_engine::types::{Monotonic, Waiter};
use milena_protocol::ErrorCode;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::read::{Ask, Read, WakeOn};
use milena_storage::replica::partition::verifying::{Access, Sought};
use milena_storage::replica::partition::{OutOfService, Partition};

use super::listing::list_activated;
use super::{Found, Item, PendingFetch, tiered};

/// Searches in cold pages that one request has under way; its other partitions wait for those.
const SEARCHES_MAX: usize = 128;

/// Reads every partition that has moved since it was parked at, or was not read yet. Settled when it is enough, or when nothing more is to be
/// waited for; else it is parked.
///
/// Returns whether it is settled.
pub(crate) fn look_again(replicas: &Replicas, pending: &mut PendingFetch, by: Waiter) -> bool {
    loop {
        list_activated(replicas, pending);
        let enough = read_all(replicas, pending, by);
        // Who holds the last of the memory for requests must not do so for as long as the client likes.
        let holds_up = pending.charge.is_some() && replicas.node.admission.is_used_up() && !pending.cold;
        let is_over = !enough && replicas.node.monotonic() >= pending.deadline();
        if is_over && pending.follower.is_none() && pending.activate_all() {
            continue;
        }
        if enough || holds_up || is_over {
            unpark(pending, by);
            pending.settled = true;
            return true;
        }
        if park(pending, by) {
            return false;
        }
        // Something came between reading and parking: read again.
    }
}

/// Whether what was found must be answered at once.
fn read_all(replicas: &Replicas, pending: &mut PendingFetch, by: Waiter) -> bool {
    let isolation = pending.isolation.unwrap_or(Isolation::ReadUncommitted);
    let mut left = pending.max_bytes;
    let mut total = 0_u64;
    let mut at_once = pending.items.is_empty() && pending.session.as_ref().is_none_or(|session| session.is_empty());
    let is_pipelined = pending.is_pipelined();
    let is_direct_follower = pending.follower.is_some() && !pending.asks_for_store();
    let serves_consumers = pending.follower.is_some_and(|follower| follower.serves_consumers);
    let mut descriptors = 0;
    let needs_leader = pending.follower.is_some() || pending.reply.is_some_and(|reply| reply.version < 11);
    // Bytes of throttled partitions, which are charged when the response is made.
    let mut throttled = 0;
    pending.cold = false;
    let mut is_downloading = false;
    for (nth, item) in pending.items.iter_mut().enumerate() {
        let allowance = pending.follower.zip(item.place.as_ref().ok()).and_then(|(to, from)| replicas.allowance(Side::Leader, from, to.id));
        let is_paused = is_pipelined && item.want.max_bytes == 0;
        let is_withheld = is_paused || item.preferred.is_some() || allowance.is_some_and(|allowance| allowance <= throttled);
        let max_bytes = if is_withheld { 0 } else { item.max_bytes(replicas, is_direct_follower || allowance.is_some()).min(left) };
        let ask = Ask { isolation, want: item.want, max_bytes, one_at_least: total == 0 && !is_withheld };
        item.throttled = allowance.is_some();
        if item.throttled || !item.stands(ask) {
            item.unpark(by);
            item.look(replicas, ask, needs_leader);
            item.is_whole = matches!(&item.found, Found::Read(read) if !read.at_once && read.bytes() < max_bytes);
            item.look_in_tier(replicas, ask, by);
        }
        match &mut item.found {
            Found::Read(read) => {
                if let Some(session) = pending.session.as_ref().filter(|_| serves_consumers) {
                    match high_watermark_news(replicas, session, nth, read.view) {
                        News::None => {}
                        News::Urgent => at_once = true,
                        News::DueAt(due) => pending.deadline = pending.deadline.min(due),
                    }
                }
                at_once |= item.preferred.is_some();
                throttled += if item.throttled { read.bytes() } else { 0 };
                borrow_descriptor(replicas, read, &mut descriptors);
                let bytes = read.bytes();
                total += bytes;
                left = left.saturating_sub(bytes);
                at_once |= read.at_once;
                pending.cold |= read.cold.is_some();
            }
            Found::Tiered(found) => {
                let bytes = found.1.len() as u64;
                (total, left) = (total + bytes, left.saturating_sub(bytes));
                at_once |= bytes > 0 || item.preferred.is_some();
                is_downloading |= item.download.is_some();
            }
            Found::NotYet | Found::Refused(_) => at_once = true,
        }
    }
    if pending.cold {
        begin_searches(replicas, &mut pending.items, by);
    }
    pending.download_deadline = pending.reply.filter(|_| is_downloading).map(|reply| reply.began + tiered::max_wait(replicas));
    // Who is content with no bytes waits for nobody to write, but gets what there is.
    at_once || (total >= pending.min_bytes && (total > 0 || !(pending.cold || is_downloading)))
}

/// How soon a follower that serves consumers must learn a partition's high watermark.
enum News {
    None,
    Urgent,
    /// The high watermark travels with the next records, if those come by then.
    DueAt(Monotonic),
}

fn high_watermark_news(replicas: &Replicas, session: &FetchSession, nth: usize, view: View) -> News {
    if session.known_high_watermark(nth).is_none_or(|known| known >= view.high_watermark) {
        return News::None;
    }
    let now = replicas.node.monotonic();
    let is_busy = session.nth(nth).is_some_and(|partition| partition.is_busy(now));
    if is_busy { News::DueAt(now + HIGH_WATERMARK_WAIT) } else { News::Urgent }
}

/// A reply holds its files until its client has read it. Where the partition does not keep one open, or may give it up (a closed segment's), that takes a
/// descriptor; without one the records are left to a later request. `held`: counts those of this reply.
fn borrow_descriptor(replicas: &Replicas, read: &mut Read, held: &mut usize) {
    let Some(slice) = read.slice.as_mut().filter(|slice| read.at_once || slice.is_only_user()) else { return };
    slice.descriptor = slice.descriptor.take().or_else(|| replicas.log_directories.open_files().lend_to_reply(*held));
    match slice.descriptor {
        Some(_) => *held += 1,
        None => (read.slice, read.at_once) = (None, false),
    }
}

/// Has what is cold read elsewhere. One search at least is under way afterwards, and wakes `by`.
fn begin_searches(replicas: &Replicas, items: &mut [Item], by: Waiter) {
    let mut under_way = items.iter().filter(|item| item.cold.is_some()).count();
    let most_bytes = |item: &Item| u64::try_from(item.want.max_bytes).unwrap_or(0);
    let mut bytes: u64 = items.iter().filter(|item| item.cold.is_some()).map(most_bytes).sum();
    for item in items {
        if under_way < SEARCHES_MAX
            && bytes <= replicas.cold_reads.prefetch_bytes
            && let (None, Ok(partition), Found::Read(Read { cold: Some(search), .. })) = (&item.cold, &item.place, &item.found)
        {
            let sought = Sought { from: item.want.fetch_offset, must_find: true };
            item.cold = Some(replicas.cold_reads.search(&replicas.waiters, partition, (**search, sought), by));
            under_way += 1;
            bytes += most_bytes(item);
        }
    }
}

impl Item {
    /// Reads the partition again. If its records are not cached, the result is empty until another thread has loaded them.
    fn look(&mut self, replicas: &Replicas, ask: Ask, needs_leader: bool) {
        let partition = match &self.place {
            Ok(partition) if partition.is_leader() || partition.out_of_service() == Some(OutOfService::Failed) => partition,
            Ok(partition) if !needs_leader && partition.following().is_some() => partition,
            Ok(_) => {
                self.found = Found::Refused(ErrorCode::NotLeaderOrFollower);
                return;
            }
            Err(error) => {
                self.found = Found::Refused(*error);
                return;
            }
        };
        // A reader at the end gets what was written since. Records behind an open transaction may be old, and no longer cached.
        let end =
            |read: &Read| if ask.isolation == Isolation::ReadCommitted { read.view.high_watermark } else { read.view.end(ask.isolation) };
        let at_end = matches!(&self.found, Found::Read(read) if read.slice.is_none() && end(read) == self.want.fetch_offset);
        let was_cold = self.cold.take().is_some();
        let access = [(was_cold, Access::Blocking), (at_end, Access::Fresh)].into_iter().find(|(applies, _)| *applies);
        let read = partition.read_with(replicas, ask, access.map_or(Access::Warm, |(_, access)| access));
        let is_cut_off = || ask.isolation != Isolation::Replica && partition.is_cut_off(replicas);
        let is_ahead_of_follower = || !partition.is_leader() && ask.want.fetch_offset >= partition.log_start();
        self.found = match read {
            // A follower that lags has not diverged from what the consumer read at the leader.
            Ok(read) if read.diverging.is_some() && !partition.is_leader() => Found::Refused(ErrorCode::NotLeaderOrFollower),
            // Only the leader knows where the log ends. librdkafka may reset its position on a follower's OFFSET_OUT_OF_RANGE.
            Err(refusal) if refusal.error == ErrorCode::OffsetOutOfRange && is_ahead_of_follower() => {
                Found::Refused(ErrorCode::NotLeaderOrFollower)
            }
            Ok(read) if self.want.fetch_offset >= read.view.end(ask.isolation) && is_cut_off() => {
                Found::Refused(ErrorCode::NotLeaderOrFollower)
            }
            Err(refusal) if refusal.error == ErrorCode::OffsetOutOfRange && is_cut_off() => Found::Refused(ErrorCode::NotLeaderOrFollower),
            Ok(read) => Found::Read(read),
            Err(refusal) => Found::Refused(refusal.error),
        };
    }

    /// Whether the last read is still current. Each partition can wake a wide fetch, which must not read all the others again.
    fn stands(&self, ask: Ask) -> bool {
        if let Some(searching) = &self.cold {
            return !searching.is_over();
        }
        match (&self.place, &self.found) {
            (Ok(partition), Found::Read(read)) if self.parked => {
                let View { epoch, log_start, high_watermark, log_end, .. } = read.view;
                let unmoved = partition.high_watermark() == high_watermark && partition.log_start() == log_start;
                let unmoved = unmoved && (ask.isolation != Isolation::Replica || partition.log_end() == log_end);
                let is_served = !partition.is_out_of_service() && partition.leader_epoch() == epoch;
                unmoved && is_served && (ask.one_at_least || read.bytes() <= ask.max_bytes)
            }
            _ => false,
        }
    }

    /// Where a pipelined fetch continues after the records of `read`.
    pub(super) fn cursor_after(&self, partition: &Partition, read: &Read) -> Cursor {
        let (leader_epoch, end) = (self.want.current_leader_epoch, read.view.log_end);
        let last_epoch = self.is_whole.then(|| partition.look(|log, _| log.epochs().epoch_of(end.plus(-1))).ok()).flatten().flatten();
        match last_epoch {
            Some(last_epoch) => Cursor::SentTo { leader_epoch, end, last_epoch },
            None => Cursor::SentFrom { leader_epoch, start: self.want.fetch_offset },
        }
    }

    fn unpark(&mut self, by: Waiter) {
        if std::mem::take(&mut self.parked)
            && let Ok(partition) = &self.place
        {
            partition.unpark_reader(by);
        }
    }
}

/// Parks the fetch at each partition where it is not parked yet. Returns `false` if a partition has changed since its last read.
///
/// A partition with a pending disk read is skipped, because the end of that read wakes the fetch. The partition is not read again before
/// then, so an append to it would make every attempt to park fail.
fn park(pending: &mut PendingFetch, by: Waiter) -> bool {
    let follower = pending.follower;
    pending.items.iter_mut().filter(|item| !item.parked && item.cold.is_none()).all(|item| match (&item.place, &item.found) {
        (Ok(partition), Found::Read(read)) if read.cold.is_none() => {
            let wake_on = match follower {
                None => WakeOn::Commit,
                Some(follower) if follower.serves_consumers => WakeOn::AppendOrCommit,
                Some(_) => WakeOn::Append,
            };
            item.parked = partition.park_fetch(read.view, wake_on, by);
            item.parked
        }
        _ => true,
    })
}

pub(super) fn unpark(pending: &mut PendingFetch, by: Waiter) {
    pending.items.iter_mut().for_each(|item| item.unpark(by));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use milena_engine::replica::fetch_session::Want;
    use milena_engine::types::{Offset, PartitionIndex};
    use milena_os::Os;
    use milena_storage::maintenance::fixture::{append, with_orders};
    use milena_storage::replica::cold_reads::Searching;
    use milena_storage::replica::partition::turn::Turns;

    use super::*;

    /// What is read from the disk wakes the request by itself. To look again before that would be to look again and again.
    #[tokio::test]
    async fn who_waits_for_the_disk_parks_whatever_is_written_meanwhile() {
        let (server, partition) = with_orders(&Os::in_memory(), &[]).await;
        let broker = server.broker();
        let want = Want { fetch_offset: Offset::ZERO, max_bytes: 1000, current_leader_epoch: -1, last_fetched_epoch: -1 };
        let ask = Ask { isolation: Isolation::ReadUncommitted, want, max_bytes: 1000, one_at_least: true };
        let item = Item {
            named: None,
            index: PartitionIndex(0),
            want,
            found: Found::Read(partition.read(&broker.replicas, ask).expect("an empty log")),
            place: Ok(Arc::clone(&partition)),
            hosted: None,
            parked: false,
            cold: Some(Searching(tokio::sync::oneshot::channel().1)),
            download: None,
            preferred: None,
            throttled: false,
            is_whole: false,
        };
        let mut turns = Turns::of_client(&broker.replicas);
        append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
        turns.perform(&[], &broker.replicas);
        assert_eq!(partition.high_watermark(), Offset(1));
        assert!(park(&mut PendingFetch { items: vec![item], ..PendingFetch::default() }, Waiter(u64::MAX)));
        server.shutdown(Duration::from_secs(10)).await;
    }
}
