//! Sequences of numbered objects, which is how writers fence each other: only one can create each number.

use bytes::Bytes;

use milena_engine::tier::names;
use milena_os::store::StoreError;

use super::{Tier, TierError};

impl Tier {
    /// The highest number in `directory`, or 0.
    pub(crate) async fn latest_number(&self, directory: &str) -> Result<u64, TierError> {
        Ok(self.numbers(directory).await?.last().copied().unwrap_or(0))
    }

    /// The numbers in `directory`, in ascending order.
    pub(crate) async fn numbers(&self, directory: &str) -> Result<Vec<u64>, TierError> {
        Ok(self.store.list(directory).await?.iter().filter_map(|entry| names::number_of(entry)).collect())
    }

    /// Reads a number that was listed. If it is gone, later ones have replaced it.
    pub(crate) async fn read_numbered(&self, directory: &str, number: u64) -> Result<Bytes, TierError> {
        match self.store.get(&names::numbered(directory, number), None).await {
            Err(StoreError::NotFound(_)) => Err(TierError::Changed),
            read => Ok(read?),
        }
    }

    /// Makes `content` the latest object under `number`, and keeps `kept` objects in all. Fails if another writer got there first.
    pub(crate) async fn append(&self, directory: &str, number: u64, content: Bytes, kept: usize) -> Result<(), TierError> {
        let name = names::numbered(directory, number);
        match self.store.create(&name, content.clone()).await {
            // A retry can meet the object of its own first attempt.
            Err(StoreError::Exists(_)) if self.read_numbered(directory, number).await? == content => {}
            Err(StoreError::Exists(_)) => return Err(TierError::Changed),
            created => created?,
        }
        // Old numbers are deleted, so a writer that is far behind can create one again.
        let numbers = self.numbers(directory).await?;
        if numbers.last() != Some(&number) {
            return Err(TierError::Changed);
        }
        for old in numbers.iter().rev().skip(kept) {
            // The next writer deletes what remains.
            let _ = self.store.delete(&names::numbered(directory, *old)).await;
        }
        Ok(())
    }
}
