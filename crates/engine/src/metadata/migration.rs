//! Brings the metadata that an earlier release has stored up to date. A controller proposes these records when it becomes active.

use milena_config::acl::is_subnet;

use crate::metadata::gates::SUBNETS;
use crate::metadata::{Image, Metadata, Record};

impl Image {
    /// Empty if the metadata needs no migration.
    pub fn migration_records(&self) -> Vec<Record> {
        // Up to release 0.11.0, a subnet could be stored without its feature level, and then had no effect.
        let has_subnet = self.acls().iter().any(|(_, acl)| is_subnet(&acl.host));
        self.level_record(SUBNETS).filter(|_| has_subnet).into_iter().collect()
    }
}

impl Metadata {
    /// The migration, and what this controller's own options change.
    pub fn activation_records(&self) -> Vec<Record> {
        let mut records = self.image.migration_records();
        // In a new cluster, the first registration stores the minimum.
        if self.image.brokers().next().is_some() {
            records.extend(self.min_isr_records(&self.image));
        }
        self.with_partition_changes(records)
    }
}
