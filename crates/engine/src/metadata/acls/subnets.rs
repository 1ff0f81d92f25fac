//! Finalizes the feature level of subnets with the first ACL that has one.
//!
//! A node of this release enforces subnets at any level. One of the previous release, and a registry that decides by itself, need level 1.

use milena_config::acl::is_subnet;

use crate::metadata::gates::SUBNETS;
use crate::metadata::{Image, Record};

impl Image {
    /// The record that finalizes the level, if `records` add the first subnet.
    pub(in crate::metadata) fn subnet_level_for(&self, records: &[Record]) -> Option<Record> {
        let adds_subnet = records.iter().any(|record| matches!(record, Record::Acl { acl: Some(acl), .. } if is_subnet(&acl.host)));
        self.level_record(SUBNETS).filter(|_| adds_subnet)
    }
}
