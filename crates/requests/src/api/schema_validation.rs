//! Schema validation of produced batches, for topics that enable it.
//!
//! The broker knows no schema formats. The process that embeds it installs a [`SchemaValidator`]. Without one, such topics accept nothing.

use std::fmt;
use std::sync::OnceLock;

use milena_config::registry::SchemaValidation;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::batch::validate::Checked;
use milena_protocol::batch::{Codec, HEADER_SIZE, RecordIter};

use crate::api::context::Broker;

/// Checks records against a schema registry. It runs on the connection's task before the append, and must not wait for I/O.
pub trait SchemaValidator: Send + Sync + 'static {
    /// `records` have passed the broker's own validation.
    fn validate(&self, topic: &str, validation: SchemaValidation, records: RecordIter<'_>) -> Result<(), SchemaRefusal>;
}

/// Why a [`SchemaValidator`] does not accept a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SchemaRefusal {
    /// The invalid records by their index in the batch, each with the reason.
    Invalid(Vec<(i32, String)>),
    /// The validator cannot decide yet, for the given reason. The producer gets a retriable error.
    Undecided(String),
}

#[derive(Default)]
pub struct InstalledValidator(OnceLock<Box<dyn SchemaValidator>>);

impl Broker {
    /// Installs the validator for topics with schema validation. Returns false, and changes nothing, if one is already installed.
    pub fn install_schema_validator(&self, validator: Box<dyn SchemaValidator>) -> bool {
        self.schema_validator.0.set(validator).is_ok()
    }
}

impl InstalledValidator {
    /// `inflated` holds the records of a compressed batch.
    pub fn check(
        &self,
        topic: &str,
        validation: SchemaValidation,
        checked: &Checked,
        batch: &[u8],
        inflated: &[u8],
    ) -> Result<(), Refusal> {
        let records = if checked.codec == Codec::None { &batch[HEADER_SIZE..checked.size] } else { inflated };
        let verdict = match self.0.get() {
            Some(validator) => validator.validate(topic, validation, RecordIter::new(&checked.header, records)),
            None => Err(SchemaRefusal::Undecided("this broker's schema registry is not running; set registry.listener on it".to_owned())),
        };
        verdict.map_err(|refusal| match refusal {
            SchemaRefusal::Invalid(records) => {
                let message = records.first().map(|(index, reason)| format!("schema validation failed for record {index}: {reason}"));
                Refusal { error: ErrorCode::InvalidRecord, message, records }
            }
            // Every client retries this code, and knows that nothing was appended.
            SchemaRefusal::Undecided(reason) => Refusal::because(ErrorCode::NotEnoughReplicas, &reason),
        })
    }
}

impl fmt::Debug for InstalledValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Installed").field(&self.0.get().is_some()).finish()
    }
}
