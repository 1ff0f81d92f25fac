//! Workers in this process, against a broker on loopback. `tests/connect/run` adds real processes, kills and Apache Kafka.

mod distributed;
mod fixture;
mod gaps;
mod metrics;
mod migration;
mod mirror_faults;
mod mirror_groups;
mod mirror_sites;
mod mirroring;
mod objects;
mod plugins;
mod rest;
mod sink_faults;
mod standalone;
mod store_faults;
