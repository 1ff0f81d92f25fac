//! Code that the runtime shares with the built-in connectors. It is not part of the API, and may change in any release.

mod assignment;
pub mod avro;
mod column_default;
mod currency;
mod destinations;
mod foreign;
pub mod json_value;
mod loss;
mod near_miss;
mod partitions;
mod placeholder;
mod plain_json;
mod rewrite;
mod source_metrics;
mod table_definition;
mod time_format;
mod typed_json;
mod unlogged;
mod violation;

use std::io::Read;
use std::path::Path;

use milena_support::CollectByInsert;

pub use self::assignment::Assignment;
pub use self::column_default::EarlierValue;
pub use self::currency::{CapturedTable, Checkpoint, Marks};
pub use self::destinations::{Destinations, TopicLayout};
pub use self::foreign::ForeignOption;
pub use self::loss::{INEXACT_FIELDS, Loss, WHOLE_KEY, WHOLE_VALUE, is_exact_double, lists_field};
pub use self::near_miss::is_near_miss;
pub use self::partitions::{Outcome, PartitionState, Progress};
pub use self::placeholder::Placeholder;
pub use self::plain_json::read_plain_json;
pub use self::rewrite::Rewrite;
pub use self::source_metrics::{OutdatedTable, Outlook, SourceMetrics, SourceSample};
pub use self::table_definition::{REST_FACTOR, RepairMark, TableDefinition};
pub use self::time_format::{PatternItem, TimeFormat};
pub use self::unlogged::{UNLOGGED_HEADER, is_partial_row, unlogged_fields, unlogged_header};
pub use self::violation::Violation;
pub use crate::data::Scalar;
pub use crate::sink::{Deferral, SinkAbilities};
pub use crate::source::canonical;
use crate::{Error, Properties, Result};

/// The limit on a configuration file, a secret's file and a REST request body.
pub const MAX_CONFIG_BYTES: usize = 1 << 20;
/// Replaces a secret in a message.
pub const HIDDEN: &str = "[hidden]";
/// The schema parameter of a timestamp in one of Debezium's types that is an instant, and no local time.
pub const INSTANT_PARAMETER: &str = "milena.instant";

/// Reads a file of at most [`MAX_CONFIG_BYTES`].
pub fn read_file(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let limit = MAX_CONFIG_BYTES as u64 + 1;
    std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes)).map_err(|error| Error::file(path, error))?;
    if bytes.len() > MAX_CONFIG_BYTES {
        return Err(Error::file(path, format_args!("the file is larger than the limit of {MAX_CONFIG_BYTES} bytes")));
    }
    Ok(bytes)
}

/// Properties from literals.
pub fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect_by_insert()
}

/// A class name without its package.
pub fn simple_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}

/// Replaces invalid UTF-8 with U+FFFD. `from_utf8_lossy` alone is several times slower on valid text.
pub fn lossy_text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into_owned(), str::to_owned)
}

/// FNV-1a. It is stored in topics and files, so it must not change.
pub fn stable_hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let bytes = parts.into_iter().flat_map(|part| part.iter().chain(&[0xff]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// Milliseconds since 1970.
pub fn wall_clock_ms() -> i64 {
    chrono::Utc::now().timestamp_millis()
}

/// A spawned task that ends when its owner is dropped.
#[derive(Debug)]
pub struct OwnedTask<T>(pub tokio::task::JoinHandle<T>);

impl<T: Send + 'static> OwnedTask<T> {
    pub fn spawn(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self(tokio::spawn(future))
    }
}

impl<T> Drop for OwnedTask<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
