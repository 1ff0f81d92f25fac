//! Maps errors of the group, metadata, configuration and telemetry APIs to Kafka error codes.

mod configs;
mod group;
mod metadata;
mod telemetry;
