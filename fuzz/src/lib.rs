//! The fuzz targets: each takes any bytes and panics when a promise is broken. `fuzz/libfuzzer` drives them with coverage, on
//! nightly; `tests/corpus.rs` replays the kept corpus on stable, with every other test.
//!
//! | target | takes | promises |
//! | --- | --- | --- |
//! | `requests` | key, version, body of a request | read or refused within bounded memory; what is read is written and read back the same |
//! | `responses` | the same of a response | the same |
//! | `batches` | a `records` field | split, checked, read, judged, stored in each codec: the same records, or an error |
//! | `log_recovery` | a partition's folder | recovery ends; what is served is whole, up to the log end; again, the same (L9) |
//! | `journal` | a frame of the journal | read, its entries within it and the same when written again; or refused |
//! | `index_files` | indexes, snapshots, checkpoints beside sound segments | they cost time, never records (L5) |
//! | `resume_points` | the file of resume points | written and read back the same; beside a sound log they cost time, never records |
//! | `closed_logs` | the file of closed logs | written and read back the same; a log that is opened by it goes on |
//! | `stored_records` | facts of the metadata log, records of `__consumer_offsets` | written and read back the same; replay cannot fail |
//! | `config_file` | a `server.properties` | read, or refused with reasons |
//! | `sasl` | two messages of a SASL exchange | read or refused; neither side accepts a peer without the password |
//! | `jaas` | a JAAS file or entry | read or refused; entries read the same inside a section |
//! | `mapping_rules` | a subject and `ssl.principal.mapping.rules` | read or refused; a final `DEFAULT` changes only unmatched subjects |
//! | `token` | a key set and a JSON Web Token | read or refused; an accepted token has a subject and has not expired |
//! | `kerberos_rules` | a principal and `sasl.kerberos.principal.to.local.rules` | read or refused; a user name has no realm or instance |
//! | `java_key_store` | a JKS store | read or refused |
//! | `schemas` | an Avro, Protobuf or JSON schema, and a payload | read or refused; the stored text is stable, and reads its own data |
//! | `group_machine` | a script of joins, syncs, heartbeats, leaves, commits, crashes | its own invariants, G1 to G7; replay gives the same state |
//!
//! Not here: network timing, and what needs a disk that fails (`crates/sim`).
//!
//! `cargo +nightly fuzz run --fuzz-dir fuzz/libfuzzer requests fuzz/corpus/requests -- -max_total_time=300`
//! keeps what it learns in the corpus; `… fuzz cmin …` makes that small again, before it is committed.

pub mod batches;
mod choices;
pub mod config_file;
pub mod group_machine;
pub mod journal;
pub mod log_folder;
pub mod messages;
pub mod schemas;
pub mod security;
pub mod stored_records;

/// A target: any bytes in, a panic when something is wrong.
pub type Target = fn(&[u8]);

/// Every target by the name of its corpus folder.
pub const TARGETS: [(&str, Target); 18] = [
    ("requests", messages::requests),
    ("responses", messages::responses),
    ("batches", batches::batches),
    ("log_recovery", log_folder::log_recovery),
    ("journal", journal::journal),
    ("index_files", log_folder::index_files),
    ("resume_points", log_folder::resume_points),
    ("closed_logs", log_folder::closed_logs),
    ("stored_records", stored_records::stored_records),
    ("config_file", config_file::config_file),
    ("sasl", security::sasl),
    ("jaas", security::jaas),
    ("mapping_rules", security::mapping_rules),
    ("token", security::token),
    ("kerberos_rules", security::kerberos_rules),
    ("java_key_store", security::java_key_store),
    ("schemas", schemas::schemas),
    ("group_machine", group_machine::group_machine),
];
