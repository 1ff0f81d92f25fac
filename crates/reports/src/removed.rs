//! What a broker reports about the records that it holds below a topic's log start.

use std::ops::Range;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};

/// Where a piece's batches are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    Disk,
    Store { epoch: i32, random: u64 },
}

/// The removed records of one segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    pub partition: i32,
    pub place: Place,
    pub offsets: Range<i64>,
    /// When its period ends.
    pub until_ms: i64,
}

/// Some batches of a piece. They may go beyond its offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    batches: String,
    /// The position of the next page.
    pub next: Option<u64>,
}

/// A live topic of which removed records are held.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldRecords {
    pub name: String,
    pub topic_id: [u8; 16],
    /// When the period of the latest removal ends.
    pub until_ms: i64,
}

impl HeldRecords {
    pub fn new(name: String, topic_id: [u8; 16], until_ms: i64) -> Self {
        Self { name, topic_id, until_ms }
    }
}

impl Piece {
    pub fn new(partition: i32, place: Place, offsets: Range<i64>, until_ms: i64) -> Self {
        Self { partition, place, offsets, until_ms }
    }
}

impl Page {
    pub fn new(batches: &[u8], next: Option<u64>) -> Self {
        Self { batches: BASE64_STANDARD.encode(batches), next }
    }

    /// `None` if the response is invalid.
    pub fn batches(&self) -> Option<Vec<u8>> {
        BASE64_STANDARD.decode(&self.batches).ok()
    }
}
