//! A filter on letters, with the text under which the progress stores it.

use milena_client::ConsumerRecord;
use milena_fields::{FieldFilter, Verdict};

use super::Error;

const MAX_BYTES: usize = 1000;

#[derive(Debug, Clone)]
pub(super) struct Filter {
    pub(super) text: String,
    fields: FieldFilter,
}

impl Filter {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        if text.len() > MAX_BYTES {
            return Err(Error::Filter(format!("the filter is longer than {MAX_BYTES} bytes")));
        }
        Ok(Self { text: text.trim().to_owned(), fields: FieldFilter::parse(text).map_err(Error::Filter)?.needing_json() })
    }

    pub(super) fn examine(&self, record: &ConsumerRecord) -> Verdict {
        let contents = [record.key(), record.value()];
        self.fields.examine_with_headers(contents, contents, &Vec::from_iter(record.headers()))
    }
}
