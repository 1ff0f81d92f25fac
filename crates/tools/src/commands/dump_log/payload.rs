//! How `dump-log` prints keys and values.

use milena_protocol::batch::{ControlType, EndTxnMarker, Record};

use super::own_metadata;
use crate::failure::{Result, rejected};
use crate::records::{self, Family, Primitive};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// How to print keys: StringDecoder, DefaultDecoder, IntegerDecoder or LongDecoder.
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = "StringDecoder", conflicts_with = "family")]
    key_decoder_class: Option<String>,
    /// How to print values, with the same choices.
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = "StringDecoder", conflicts_with = "family")]
    value_decoder_class: Option<String>,
    /// Decode the records of __consumer_offsets.
    #[arg(long, group = "family")]
    offsets_decoder: bool,
    /// Decode the records of __transaction_state.
    #[arg(long, group = "family")]
    transaction_log_decoder: bool,
    /// Decode the records of __share_group_state.
    #[arg(long, group = "family")]
    share_group_state_decoder: bool,
    /// Decode the metadata log and snapshots of Milena or of Apache Kafka.
    #[arg(long, group = "family")]
    cluster_metadata_decoder: bool,
    /// Decode the records of __remote_log_metadata, as JSON.
    #[arg(long, group = "family")]
    remote_log_metadata_decoder: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Decoder {
    Plain { key: Primitive, value: Primitive },
    Coordinator(&'static Family),
    Metadata(&'static Family),
}

impl Options {
    /// `None` if keys and values are not printed.
    pub(super) fn decoder(&self, print: bool) -> Result<Option<Decoder>> {
        let families = [
            (self.offsets_decoder, Decoder::Coordinator(&records::CONSUMER_OFFSETS)),
            (self.transaction_log_decoder, Decoder::Coordinator(&records::TRANSACTION_STATE)),
            (self.share_group_state_decoder, Decoder::Coordinator(&records::SHARE_GROUP_STATE)),
            (self.cluster_metadata_decoder, Decoder::Metadata(&records::CLUSTER_METADATA)),
            (self.remote_log_metadata_decoder, Decoder::Metadata(&records::REMOTE_LOG_METADATA)),
        ];
        if let Some((_, decoder)) = families.into_iter().find(|(chosen, _)| *chosen) {
            return Ok(Some(decoder));
        }
        let plain =
            Decoder::Plain { key: primitive(self.key_decoder_class.as_deref())?, value: primitive(self.value_decoder_class.as_deref())? };
        Ok((print || self.key_decoder_class.is_some() || self.value_decoder_class.is_some()).then_some(plain))
    }
}

fn primitive(class: Option<&str>) -> Result<Primitive> {
    match class.map(records::simple_name) {
        None | Some("StringDecoder" | "DefaultDecoder") => Ok(Primitive::Text),
        Some("IntegerDecoder") => Ok(Primitive::Integer),
        Some("LongDecoder") => Ok(Primitive::Long),
        Some(name) => rejected(format!("{name} is not a built-in decoder, and Java classes cannot be loaded")),
    }
}

impl Decoder {
    /// The ` key: ... payload: ...` part of a record's line.
    pub(super) fn describe(self, record: &Record<'_>) -> std::result::Result<String, String> {
        let (key, value) = match self {
            Self::Plain { key, value } => {
                (record.key.map(|bytes| key.text(bytes)).transpose()?, record.value.map(|bytes| value.text(bytes)).transpose()?)
            }
            Self::Coordinator(family) => {
                let (id, key) = family.key(record.key.ok_or("it has no key")?)?;
                let Some(key) = key else { return Ok(format!(" key: Unknown record type {id} at offset {}, skipping.", record.offset)) };
                let value = match record.value.map(|bytes| family.value(id, bytes)) {
                    Some(Ok((version, data))) => format!(r#"{{"version":"{version}","data":{}}}"#, records::expand_consumer_protocol(data)),
                    Some(Err(problem)) => format!("Error at offset {}, skipping. {problem}", record.offset),
                    None => "<DELETE>".to_owned(),
                };
                (Some(format!(r#"{{"type":"{id}","data":{key}}}"#)), Some(value))
            }
            Self::Metadata(family) => {
                let bytes = record.value.unwrap_or_default();
                let value = own_metadata::describe(family, bytes).unwrap_or_else(|| family.metadata(bytes));
                (None, Some(value.unwrap_or_else(|problem| format!("Error at {}, skipping. {problem}", record.offset))))
            }
        };
        Ok([(" key: ", key), (" payload: ", value)].into_iter().filter_map(|(label, text)| Some(label.to_owned() + &text?)).collect())
    }
}

/// The end of a control record's line.
pub(super) fn control(record: &Record<'_>) -> String {
    let (key, value) = (record.key.unwrap_or_default(), record.value.unwrap_or_default());
    let marker =
        |outcome| format!(" endTxnMarker: {outcome} coordinatorEpoch: {}", EndTxnMarker::coordinator_epoch_of(value).unwrap_or(-1));
    let id = key.get(2..4).map_or(-1, |id| i16::from_be_bytes([id[0], id[1]]));
    let label = match ControlType::of_key(key) {
        Some(ControlType::Abort) => return marker("ABORT"),
        Some(ControlType::Commit) => return marker("COMMIT"),
        Some(ControlType::LeaderChange) => "LeaderChange:",
        Some(ControlType::SnapshotHeader) => "SnapshotHeader",
        Some(ControlType::SnapshotFooter) => "SnapshotFooter",
        Some(ControlType::KRaftVersion) => "KRaftVersion",
        Some(ControlType::KRaftVoters) => "KRaftVoters",
        None => return format!(" controlType: UNKNOWN({id})"),
    };
    format!(" {label} {}", records::CONTROL.bare(id, value).unwrap_or_else(|problem| problem))
}
