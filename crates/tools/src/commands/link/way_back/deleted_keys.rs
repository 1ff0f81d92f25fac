//! Finds the keys of a compacted partition that were deleted here, and whose tombstones compaction has removed since.

use std::collections::{BTreeSet, HashSet};

use milena_client::TopicPartition;

use crate::commands::link::reader::Reader;
use crate::failure::Result;

pub(super) struct DeletedKeys {
    /// The keys of which this cluster has a record.
    known_here: HashSet<Vec<u8>>,
    /// The other keys that have a value in the source, and had one that precedes the link's end, or was appended by an earlier run.
    pub(super) still_in_source: BTreeSet<Vec<u8>>,
    /// The keys of which the source has only a value that never came here, if compaction there may have removed an earlier one.
    pub(super) doubtful: BTreeSet<Vec<u8>>,
}

impl DeletedKeys {
    /// Reads the whole partition in this cluster.
    pub(super) async fn known_in(partition: &TopicPartition, end: i64, own: &mut Reader) -> Result<Self> {
        let (mut known_here, offsets) = (HashSet::new(), 0..end);
        own.start(partition, &offsets)?;
        while let records @ [_, ..] = &own.next(partition, &offsets).await?[..] {
            known_here.extend(records.iter().filter_map(|record| record.key()).map(<[u8]>::to_vec));
        }
        Ok(Self { known_here, still_in_source: BTreeSet::new(), doubtful: BTreeSet::new() })
    }

    /// Reads the whole partition in the source. `is_shared` says whether this cluster has had the record at an offset too.
    pub(super) async fn find_in_source(
        &mut self,
        partition: &TopicPartition,
        end: i64,
        theirs: &mut Reader,
        is_shared: impl Fn(i64) -> bool,
    ) -> Result<()> {
        let offsets = 0..end;
        let (mut had_value_here, mut next, mut has_gap) = (HashSet::new(), 0, false);
        theirs.start(partition, &offsets)?;
        while let records @ [_, ..] = &theirs.next(partition, &offsets).await?[..] {
            for record in records {
                has_gap |= record.offset() > next && is_shared(next);
                next = record.offset() + 1;
                let Some(key) = record.key().filter(|key| !self.is_known_here(key)) else { continue };
                match (is_shared(record.offset()), record.value()) {
                    (true, Some(_)) => drop(had_value_here.insert(key.to_vec())),
                    (true, None) => drop(had_value_here.remove(key)),
                    (false, _) => {}
                }
                self.still_in_source.remove(key);
                self.doubtful.remove(key);
                if record.value().is_some() && had_value_here.contains(key) {
                    self.still_in_source.insert(key.to_vec());
                } else if record.value().is_some() && has_gap {
                    self.doubtful.insert(key.to_vec());
                }
            }
        }
        Ok(())
    }

    pub(super) fn is_known_here(&self, key: &[u8]) -> bool {
        self.known_here.contains(key)
    }
}
