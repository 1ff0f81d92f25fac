//! Groups letters by their origin and cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;

use super::progress::MAX_ORIGINS;
use super::{Error, Letter, Origin, Pending};

/// Beyond this number of rows, the further causes of an origin share one row.
const MAX_ROWS: usize = 1000;
const OTHER_CAUSES: &str = "(other causes)";

#[derive(Debug, Default)]
pub struct Summary {
    /// The number of letters from each origin.
    pub origins: BTreeMap<Origin, u64>,
    rows: BTreeMap<(Origin, Option<String>), Row>,
}

#[derive(Debug, Default, Serialize)]
pub struct Row {
    pub origin: Origin,
    /// The exception's class. Messages often contain IDs, so they would not form groups.
    pub cause: Option<String>,
    pub letters: u64,
    /// The timestamp of the latest letter.
    pub latest: i64,
    /// The message of the latest letter.
    pub message: Option<String>,
}

impl Summary {
    /// Adds up to `limit` letters. If the call is cancelled, the summary has those that were read.
    pub async fn read(&mut self, pending: &mut Pending, limit: u64) -> Result<(), Error> {
        for _ in 0..limit {
            let Some(letter) = pending.peek().await? else { break };
            self.add(&letter);
            pending.advance();
            if self.origins.len() > MAX_ORIGINS {
                return Err(Error::TooManyOrigins);
            }
        }
        Ok(())
    }

    /// By origin, and then with the most frequent cause first.
    pub fn rows(&self) -> Vec<&Row> {
        let mut rows = Vec::from_iter(self.rows.values());
        rows.sort_by_key(|row| (row.origin.is_none(), &row.origin, Reverse(row.letters)));
        rows
    }

    fn add(&mut self, letter: &Letter) {
        *self.origins.entry(letter.origin()).or_default() += 1;
        let mut key = (letter.origin(), letter.exception());
        if self.rows.len() >= MAX_ROWS && !self.rows.contains_key(&key) {
            key.1 = Some(OTHER_CAUSES.to_owned());
        }
        let row = self.rows.entry(key).or_insert_with_key(|(origin, cause)| Row {
            origin: origin.clone(),
            cause: cause.clone(),
            ..Row::default()
        });
        row.letters += 1;
        if row.letters == 1 || letter.record.timestamp() >= row.latest {
            row.latest = letter.record.timestamp();
            row.message = letter.message();
        }
    }
}
