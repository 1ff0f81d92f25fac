//! Maps errors of the group, metadata, configuration, telemetry and transaction APIs to Kafka error codes.

mod configs;
mod group;
mod metadata;
mod share;
mod streams;
mod telemetry;
pub(super) mod transaction;
