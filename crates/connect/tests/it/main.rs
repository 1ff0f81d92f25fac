//! Workers in this process, against a broker on loopback. `tests/connect/run` adds real processes, kills and Apache Kafka.

mod distributed;
mod fixture;
mod mirroring;
mod plugins;
mod rest;
mod standalone;
