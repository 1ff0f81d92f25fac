//! Maps errors of the telemetry and transaction APIs to Kafka error codes. `milena_node::runtime::refusal` maps the other errors of the engine.

mod telemetry;
pub mod transaction;
