//! Creates, changes, ends and deletes links.

use milena_config::topic::RETENTION_PAUSED_UNTIL_MS;
use milena_support::CollectByInsert;

use super::stored::{
    self, CONNECTION, EARLIER_PRODUCERS, FORMER_LINK, GROUPS, IMPORTED_PRODUCERS, INDEX, LINK, PRODUCER_ID_FLOOR, QUOTAS, REPORT,
    SHARED_ACLS, Values, resource,
};
use super::topics::raised;
use super::{CopiedState, Link, LinkChange, LinkConnection, LinkError, LinkNotice, LinkSpec, LinkState, LinkStep};
use crate::metadata::configs::MAX_TEXT;
use crate::metadata::gates;
use crate::metadata::producer_ids::RANDOM_IDS;
use crate::metadata::{ConfigResource, Metadata, Record, Reply, check_topic_name};
use crate::planted::Planted;
use crate::types::{BrokerId, LeaderEpoch, PartitionIndex, ProducerId, Timestamp};

const LINKS_MAX: usize = 32;
const NAME_MAX: usize = 64;
const CONNECTION_BYTES_MAX: usize = 1 << 20;
/// The first link moves the allocator by a random multiple of this, so that not even another former target has the same IDs. All stay
/// below 2^53, which JSON numbers hold exactly.
const PRODUCER_ID_STEP: i64 = 1 << 32;
const PRODUCER_ID_STEPS: u64 = 1 << 20;
/// Clients ignore metadata with a lower epoch than they have seen, and the source may have held elections that the link has missed.
const FAILOVER_EPOCH_STEP: i32 = 100;
const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The progress of `milena link reverse`, which is of no use without a link.
const WAY_BACK_TOPIC: &str = "__milena_link_reverse";

pub(super) type Decided = Result<(Vec<Record>, Vec<LinkNotice>), LinkError>;

impl Metadata {
    pub(in crate::metadata) fn change_link(&self, now: Timestamp, change: LinkChange) -> (Vec<Record>, Reply) {
        match self.decide_link(now, change) {
            Ok((records, notices)) => (records, Reply::Link(Ok(notices))),
            Err(error) => (Vec::new(), Reply::Link(Err(error))),
        }
    }

    fn decide_link(&self, now: Timestamp, LinkChange { name, generation, random, step }: LinkChange) -> Decided {
        use LinkState::{Active, FailedOver, FailingOver, Frozen, Paused, Promoted};
        let Some(link) = self.image.link(&name) else {
            let LinkStep::Create { spec, connection } = step else {
                return Err(LinkError::Unknown(name));
            };
            return Ok((self.create_link(now, name, (*spec, &connection), random)?, Vec::new()));
        };
        if generation.is_some_and(|generation| generation != link.generation) {
            return Err(LinkError::Stale);
        }
        let enter =
            |state| stored::link_records(&self.image, &Link { state, generation: link.generation + 1, changed_at: now, ..link.clone() });
        let records = match (step, link.state) {
            (LinkStep::Create { .. }, _) => return Err(LinkError::Exists(name)),
            (LinkStep::Select { topics, exclude, groups }, Active | Paused) => {
                self.select(&link, LinkSpec { topics, exclude, groups, ..link.spec.clone() })?
            }
            (LinkStep::Split(wave), Active | Paused) => self.split(now, &link, wave)?,
            (LinkStep::Update { connection, bytes_per_second }, _) => self.update_link(link.clone(), connection, bytes_per_second)?,
            (LinkStep::Delete { with_topics }, _) => self.delete_link(&link, with_topics)?,
            (LinkStep::Pause, Paused) | (LinkStep::Resume, Active) => Vec::new(),
            (LinkStep::Pause, Active | Frozen) => enter(Paused),
            (LinkStep::Resume, Paused | Frozen) => enter(Active),
            (LinkStep::Freeze, Active | Paused | Frozen) => enter(Frozen),
            (LinkStep::CopyTopics(topics), Active) => return Ok(self.copy_topics(&link, &topics, random)),
            (LinkStep::CopyAccess(access), Active) => return Ok(self.copy_access(&link, access)),
            (LinkStep::HoldGroups(groups), Active) => {
                let storable = groups.into_iter().filter(|group| group.len() <= MAX_TEXT);
                stored::replace(&self.image, &resource(GROUPS, &name), &storable.map(|group| (group, String::new())).collect_by_insert())
            }
            (LinkStep::NoteSourceFenced, Active) => self.note_fences(link.clone()),
            (LinkStep::NoteCopies(notes), Active | Paused) => {
                notes.into_iter().filter_map(|note| stored::note_record(&self.image, &name, note)).collect()
            }
            (LinkStep::NoteStops(causes), Active | Paused) => self.note_stops(&link, &causes),
            (LinkStep::NoteConflicts(groups), Active) => self.note_conflicts(&link, &groups),
            (LinkStep::Promote(copied), Frozen) => [
                enter(Promoted),
                self.end_copying(&link, &copied, 1)?,
                self.pause_retention(now, &link, &copied),
                self.release_groups(&link),
            ]
            .concat(),
            (LinkStep::BeginFailover(copied), Frozen) => {
                let report = self.report_records(&link, &copied.report);
                [
                    report,
                    enter(FailingOver),
                    self.end_copying(&link, &copied, FAILOVER_EPOCH_STEP)?,
                    self.pause_retention(now, &link, &copied),
                ]
                .concat()
            }
            (LinkStep::CompleteFailover, FailingOver) => [enter(FailedOver), self.release_groups(&link)].concat(),
            (_, state) => return Err(LinkError::State(state)),
        };
        Ok((records, Vec::new()))
    }

    fn create_link(&self, now: Timestamp, name: String, given: (LinkSpec, &LinkConnection), random: u64) -> Result<Vec<Record>, LinkError> {
        let (image, (spec, connection)) = (&self.image, given);
        self.check_new_link(&name)?;
        let higher_level = self.check_selection(&spec)?;
        let level = image.level_record(gates::LINKS);
        let index = resource(INDEX, "");
        let mut records = vec![stored::set(&index, &format!("{LINK}{name}"), "")];
        if !image.has_been_linked() {
            records.extend(level);
            let next = image.next_producer_id().get();
            records.extend((next > 0 && !RANDOM_IDS.contains(&next)).then(|| stored::set(&index, EARLIER_PRODUCERS, next)));
            let steps = i64::try_from(1 + random % PRODUCER_ID_STEPS).expect("at most 2^20");
            let floor = next.checked_add(RANDOM_IDS.end + steps * PRODUCER_ID_STEP).ok_or(LinkError::Exhausted)?;
            if !Planted::LinkReusesProducerIds.is_on() {
                records.extend([stored::set(&index, PRODUCER_ID_FLOOR, floor), allocate_from(floor)]);
            }
        }
        records.extend(higher_level);
        records.extend(image.has_producers_from_outside(&spec.source_cluster_id).then(|| self.mark_foreign_producers()));
        records.extend(self.connection_records(&name, connection)?);
        let generation = self.first_generation();
        let link =
            Link { name, spec, state: LinkState::Active, generation, changed_at: now, is_source_fenced: false, had_producers: false };
        Ok([records, stored::link_records(image, &link)].concat())
    }

    pub(super) fn check_new_link(&self, name: &str) -> Result<(), LinkError> {
        if name.len() > NAME_MAX || check_topic_name(name).is_err() {
            Err(LinkError::Name)
        } else if self.image.link(name).is_some() {
            Err(LinkError::Exists(name.to_owned()))
        } else if self.image.links().len() >= LINKS_MAX {
            Err(LinkError::TooMany(LINKS_MAX))
        } else {
            Ok(())
        }
    }

    /// Seeded, so that a step for a deleted link of the same name is stale.
    pub(super) fn first_generation(&self) -> u64 {
        self.image.offset().get().unsigned_abs() << 16
    }

    fn update_link(&self, mut link: Link, connection: Option<LinkConnection>, rate: Option<u64>) -> Result<Vec<Record>, LinkError> {
        link.spec.bytes_per_second = rate.unwrap_or(link.spec.bytes_per_second);
        link.generation += 1;
        let connection = connection.map(|connection| self.connection_records(&link.name, &connection)).transpose()?;
        Ok([stored::link_records(&self.image, &link), connection.unwrap_or_default()].concat())
    }

    fn connection_records(&self, name: &str, connection: &LinkConnection) -> Result<Vec<Record>, LinkError> {
        if connection.0.len() > CONNECTION_BYTES_MAX {
            return Err(LinkError::TooLarge(CONNECTION_BYTES_MAX));
        }
        Ok(stored::connection_records(&self.image, name, connection))
    }

    fn delete_link(&self, link: &Link, with_topics: bool) -> Result<Vec<Record>, LinkError> {
        let (image, topics) = (&self.image, self.image.linked_topics(&link.name));
        let mut records = Vec::new();
        match (link.state.is_finished(), with_topics) {
            // Clients may have written to them.
            (true, true) => return Err(LinkError::State(link.state)),
            (false, false) if !topics.is_empty() => return Err(LinkError::HasTopics(topics.len())),
            (false, true) if !self.options.delete_topic_enable => return Err(LinkError::DeletionDisabled),
            (false, true) => {
                if let Some(protected) = topics.iter().find(|linked| image.is_protected(&linked.topic.name)) {
                    return Err(LinkError::Protected(protected.topic.name.to_string()));
                }
                records.extend(topics.iter().map(|linked| Record::RemoveTopic { topic_id: linked.topic.id }));
            }
            (_, false) => {}
        }
        let is_last = image.links().len() == 1 && self.options.delete_topic_enable && !image.is_protected(WAY_BACK_TOPIC);
        let progress = image.topic(WAY_BACK_TOPIC).filter(|topic| is_last && !image.was_linked(topic.id));
        records.extend(progress.map(|topic| Record::RemoveTopic { topic_id: topic.id }));
        records.extend(image.topic_resources(&link.name).flat_map(|topic| stored::retire(image, topic, link.state)));
        records.push(stored::set(&resource(INDEX, ""), &format!("{FORMER_LINK}{}", link.name), &link.spec.source_cluster_id));
        for prefix in [LINK, CONNECTION, GROUPS, QUOTAS, SHARED_ACLS, REPORT] {
            records.extend(stored::replace(image, &resource(prefix, &link.name), &Values::new()));
        }
        records.push(Record::Config { resource: resource(INDEX, ""), name: format!("{LINK}{}", link.name), value: None });
        Ok(records)
    }

    /// Records where the copies end, and starts a leader epoch of this cluster's own in each.
    fn end_copying(&self, link: &Link, copied: &CopiedState, epoch_step: i32) -> Result<Vec<Record>, LinkError> {
        // The waves of one migration have the same producers. After a failover, the source may be restored and reuse their IDs.
        let source = link.spec.source_cluster_id.as_str();
        let is_sole_source = epoch_step != FAILOVER_EPOCH_STEP && !self.image.has_producers_from_outside(source);
        let mut records = vec![stored::set(&resource(INDEX, ""), IMPORTED_PRODUCERS, if is_sole_source { source } else { "" })];
        let is_other = |other: &Link| !other.state.is_finished() && other.spec.source_cluster_id != source;
        records.extend(self.image.links().iter().any(is_other).then(|| self.mark_foreign_producers()));
        for linked in self.image.linked_topics(&link.name) {
            let topic = &linked.topic;
            let ends = copied.ends.get(&*topic.name).filter(|ends| ends.len() == topic.partitions.size()).ok_or(LinkError::Stale)?;
            let resource = stored::topic_resource(topic.id);
            records.extend((0..).map(PartitionIndex).zip(ends).map(|(index, end)| stored::set(&resource, &stored::end_key(index), end)));
            for &(index, first) in copied.first_open.get(&*topic.name).into_iter().flatten() {
                records.push(stored::set(&resource, &stored::aborted_key(PartitionIndex(index)), first));
            }
            for (index, partition) in &topic.partitions {
                let epoch = partition.leader_epoch.get().checked_add(epoch_step).ok_or(LinkError::Exhausted)?;
                records.extend(raised(topic.id, *index, partition, LeaderEpoch(epoch)));
            }
        }
        // A partition refuses markers from a coordinator whose epoch is below that of the producer's last marker.
        if copied.max_coordinator_epoch >= 0 && !Planted::LinkKeepsCoordinatorEpochs.is_on() {
            let topic = self.image.topic(TRANSACTIONS_TOPIC).ok_or(LinkError::Stale)?;
            let epoch = LeaderEpoch(copied.max_coordinator_epoch);
            records.extend(topic.partitions.iter().filter_map(|(index, partition)| raised(topic.id, *index, partition, epoch)));
        }
        if copied.max_producer_id >= self.image.next_producer_id().get() && !Planted::LinkReusesProducerIds.is_on() {
            records.push(allocate_from(copied.max_producer_id.checked_add(PRODUCER_ID_STEP).ok_or(LinkError::Exhausted)?));
        }
        Ok(records)
    }

    /// In the entry that ends the link, so that retention cannot run first. It never shortens a pause.
    fn pause_retention(&self, now: Timestamp, link: &Link, copied: &CopiedState) -> Vec<Record> {
        let name = RETENTION_PAUSED_UNTIL_MS.row.name;
        let pause = |(topic, ms): (&String, &i64)| {
            let present = self.image.topic_configs(topic).and_then(|options| options.get(name)?.trim().parse().ok());
            let until = now.get().saturating_add(*ms).max(present.unwrap_or(0));
            stored::set(&ConfigResource::topic(topic), name, until)
        };
        copied.retention_pauses.iter().filter(|(topic, _)| self.image.unfinished_link_of(topic) == Some(&link.name)).map(pause).collect()
    }

    /// The producers that came from one source may have the IDs of another source's.
    fn mark_foreign_producers(&self) -> Record {
        stored::set(&resource(INDEX, ""), EARLIER_PRODUCERS, self.image.own_producer_ids().start)
    }

    fn release_groups(&self, link: &Link) -> Vec<Record> {
        stored::replace(&self.image, &resource(GROUPS, &link.name), &Values::new())
    }
}

fn allocate_from(next: i64) -> Record {
    Record::ProducerIds { broker: BrokerId(-1), broker_epoch: -1, next: ProducerId(next) }
}
