//! Finds the schema registry, and encodes and decodes records with it.

use std::path::Path;
use std::time::Duration;

use milena_client::{ConsumerRecord, ProducerRecord};
use milena_config::encoding::Comments;
use milena_schema::client::{RegistryClient, SchemaCodec};
use milena_schema::wire::{Part, SchemaId};
use milena_schema::{Definition, ErrorKind, Format, file};

use super::discovery::{self, DEFAULT_URL};
use super::imports::{Imports, Registrar};
use super::proto_file::ProtoFile;
use super::{Address, Converted, Decoding, Encoding, KeptSchemas, Notation, SchemaNames, URL, is_option};
use crate::connect::Settings;
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result, usage};
use crate::files;

/// How long a command waits to learn whether its topic has a schema.
const HINT_TIMEOUT: Duration = Duration::from_millis(500);
const PARTS: [Part; 2] = [Part::Key, Part::Value];

pub(crate) enum Decoder {
    Registry(Box<RegistryDecoder>),
    File(Box<ProtoFile>),
}

pub(crate) struct RegistryDecoder {
    client: RegistryClient,
    kept: KeptSchemas,
    /// For the key and for the value.
    decodes: [bool; 2],
    has_iso_times: bool,
}

pub(crate) enum Encoder {
    Registry(Box<RegistryEncoder>),
    File(Box<ProtoFile>),
}

pub(crate) struct RegistryEncoder {
    topic: String,
    /// For the key and for the value.
    codecs: [Option<SchemaCodec>; 2],
}

/// The client for the flag, or else for the client options, or else for the cluster's own registry.
pub(crate) async fn client(address: &Address, settings: &Settings, context: &mut Context) -> Result<RegistryClient> {
    let mut options = login_options(settings);
    let url = match (address.registry.as_deref(), settings.get(URL)) {
        (Some(flag), Some(option)) if flag != option => {
            if !std::mem::take(&mut options).is_empty() {
                context.warn(format!("ignoring the registry's credentials and TLS options, which are for another {URL} than --registry"));
            }
            flag
        }
        (Some(url), _) | (None, Some(url)) => url,
        (None, None) => return discovery::find(&options, settings).await,
    };
    discovery::client_at(url, &options)
}

/// The registry's options other than its URL.
fn login_options(settings: &Settings) -> Vec<(&str, &str)> {
    settings.iter().filter(|(name, _)| is_option(name) && *name != URL).collect()
}

/// Whether the registry has a schema for the values of `topic`. It is false if no registry responds at once, and under Kafka's names.
///
/// It does not ask the brokers for their registries, which would log a denial for most users of a cluster with ACLs.
pub(crate) async fn has_subject(topic: &str, settings: &Settings, context: &mut Context) -> bool {
    let ask = async {
        let named = settings.get(URL);
        let url = named.or(settings.is_local(Mode::Milena).ok()?.then_some(DEFAULT_URL))?;
        let client = discovery::client_at(url, &login_options(settings)).ok()?;
        let subject = format!("{topic}-value");
        let asking = client.clone();
        tokio::task::spawn_blocking(move || asking.versions(&subject)).await.ok()?.ok()?.first()?;
        if named.is_some() {
            return Some(true);
        }
        let own = settings.cluster_id().await.ok()?;
        Some(discovery::cluster_of(&client).await.ok()?.zip(own).is_none_or(|(its, own)| its == own))
    };
    context.mode == Mode::Milena && tokio::time::timeout(HINT_TIMEOUT, ask).await == Ok(Some(true))
}

/// Reads a schema file. Without `format`, its content or else its extension decides.
pub(crate) fn definition(path: &Path, format: Option<Format>) -> Result<Definition> {
    let usual = match path.extension().and_then(|extension| extension.to_str()).map(str::to_lowercase).as_deref() {
        Some("avsc") => Some(Format::Avro),
        Some("proto") => Some(Format::Protobuf),
        Some("json") => Some(Format::Json),
        _ => None,
    };
    match files::text_with_comments(path, Comments::Slashes)
        .and_then(|text| file::read(&text, format, usual).map_err(|error| files::invalid(path, error)))
    {
        Err(_) if format.or(usual).is_none() => {
            usage(format!("cannot tell the type of the schema {}: expected .avsc, .proto or .json", path.display()))
        }
        read => read,
    }
}

pub(crate) fn failure(error: milena_schema::Error) -> Failure {
    let mut text = error.to_string();
    if error.kind() == ErrorKind::Unavailable && text.contains(&format!("{DEFAULT_URL}: Connection refused")) {
        text.push_str("; start a registry with the broker option registry.listener or `milena cluster up --registry`, ");
        text.push_str("or name another one with --registry");
    }
    Failure::Rejected(text)
}

impl Decoder {
    pub(crate) async fn new(flags: &Decoding, settings: &Settings, context: &mut Context) -> Result<Option<Self>> {
        if let Some(path) = &flags.proto {
            let file = ProtoFile::load(path, &flags.proto_path, flags.key_message.as_ref(), flags.value_message.as_ref())?;
            return Ok(Some(Self::File(Box::new(file))));
        }
        if flags.decode.is_empty() {
            return if flags.address.registry.is_some() { usage("--registry requires --decode") } else { Ok(None) };
        }
        let decodes = [super::Part::Key, super::Part::Value].map(|part| flags.decode.contains(&part));
        let client = client(&flags.address, settings, context).await?;
        let kept = KeptSchemas::with_client(client.clone());
        Ok(Some(Self::Registry(Box::new(RegistryDecoder { client, kept, decodes, has_iso_times: flags.iso_times }))))
    }

    /// The inner error is a fault of the record. The outer one is the registry's, so the record must not be skipped.
    pub(crate) fn decode(&self, record: &ConsumerRecord, notation: Notation) -> Result<std::result::Result<Converted, String>> {
        match self {
            Self::Registry(decoder) => decoder.decode(record, notation),
            Self::File(file) => Ok(file.decode(record)),
        }
    }

    /// For a record that [`Decoder::decode`] has decoded.
    pub(crate) fn schema_names(&self, record: &ConsumerRecord) -> Result<SchemaNames> {
        let mut names = SchemaNames::default();
        let Self::Registry(decoder) = self else { return Ok(names) };
        for (index, bytes) in [record.key(), record.value()].into_iter().enumerate().filter(|(index, _)| decoder.decodes[*index]) {
            let name = bytes.map(|bytes| decoder.kept.name(record, PARTS[index], bytes)).transpose().map_err(failure)?;
            names[index] = Some(name.unwrap_or_default());
        }
        Ok(names)
    }

    /// Names a field that decoding leaves out. A registry has the writer's own schema.
    pub(crate) fn unknown_field(&self, record: &ConsumerRecord) -> Option<String> {
        match self {
            Self::Registry(_) => None,
            Self::File(file) => file.unknown_field(record),
        }
    }
}

impl RegistryDecoder {
    fn decode(&self, record: &ConsumerRecord, notation: Notation) -> Result<std::result::Result<Converted, String>> {
        let mut decoded = Converted::default();
        for (index, bytes) in [record.key(), record.value()].into_iter().enumerate().filter(|(index, _)| self.decodes[*index]) {
            let part = PARTS[index];
            let client = self.client.for_topic(record.topic(), part);
            decoded[index] = match bytes.map(|bytes| self.json(&client, bytes, part.find_header(record.headers()), notation)).transpose() {
                Ok(json) => json.map(String::into_bytes),
                Err(error) if matches!(error.kind(), ErrorKind::Data | ErrorKind::Schema | ErrorKind::Registry(40403)) => {
                    return Ok(Err(format!("{}: {error}", part.name())));
                }
                Err(error) => return Err(failure(error)),
            };
        }
        Ok(Ok(decoded))
    }

    fn json(&self, client: &RegistryClient, bytes: &[u8], header: Option<&[u8]>, notation: Notation) -> milena_schema::Result<String> {
        let payload = client.read(bytes, header)?;
        let readable = match notation {
            Notation::Output if !self.has_iso_times => None,
            Notation::Output | Notation::Text => payload.schema.decode_readable_json(payload.bytes, &payload.indexes).ok(),
            Notation::Numbers => payload.schema.decode_numeric_json(payload.bytes, &payload.indexes).ok(),
        };
        // The client's error names the schema.
        readable.map_or_else(|| client.decode_json(bytes, header), Ok)
    }
}

impl Encoder {
    /// Looks up or registers the schemas, so that a mistake in them is reported before any input is read.
    pub(crate) async fn new(flags: &Encoding, topic: &str, settings: &Settings, context: &mut Context) -> Result<Option<Self>> {
        if let Some(path) = &flags.proto {
            let file = ProtoFile::load(path, &flags.proto_path, flags.key_message.as_ref(), flags.value_message.as_ref())?;
            return Ok(Some(Self::File(Box::new(file))));
        }
        if flags.key_schema.is_none() && flags.value_schema.is_none() {
            let is_unused = flags.address.registry.is_some() && !flags.keep_schemas;
            return if is_unused { usage("--registry requires --value-schema, --key-schema or --keep-schemas") } else { Ok(None) };
        }
        let client = client(&flags.address, settings, context).await?;
        let mut codec = |part: Part, schema: &Option<String>, message: &Option<String>| -> Result<Option<SchemaCodec>> {
            let rejected = |error: milena_schema::Error| Failure::Rejected(format!("--{}-schema: {error}", part.name()));
            let messages_of = |id| client.schema(SchemaId::Id(id)).map(|schema| schema.message_names());
            let codec = message.iter().fold(SchemaCodec::new(client.clone()), SchemaCodec::message);
            let (messages, codec) = match schema.as_deref().map(|schema| (schema, schema.parse())) {
                None => return Ok(None),
                Some(("latest", _)) => {
                    let id = client.version(&format!("{topic}-{}", part.name()), None).map_err(rejected)?.id;
                    (messages_of(id), codec.schema_id(id))
                }
                Some((_, Ok(id))) => (messages_of(id), codec.schema_id(id)),
                Some((path, Err(_))) => {
                    let path = Path::new(path);
                    let mut definition = definition(path, None)?;
                    let subject = format!("{topic}-{}", part.name());
                    Imports::new(&mut Registrar { client: &client, context }).resolve(&subject, &mut definition, path, &[])?;
                    // `prepare` reports an invalid schema, with the registry's reason.
                    (Ok(client.parse(&definition).map(|schema| schema.message_names()).unwrap_or_default()), codec.schema(definition))
                }
            };
            let messages = messages.map_err(rejected)?;
            codec.prepare(topic, part).map_err(rejected)?;
            if message.is_none() && messages.len() > 1 {
                let (part, names) = (part.name(), messages.join(", "));
                context.warn(format!("encoding each {part} as the first of the messages {names}; choose one with --{part}-message"));
            }
            Ok(Some(codec))
        };
        let codecs =
            [codec(Part::Key, &flags.key_schema, &flags.key_message)?, codec(Part::Value, &flags.value_schema, &flags.value_message)?];
        Ok(Some(Self::Registry(Box::new(RegistryEncoder { topic: topic.to_owned(), codecs }))))
    }

    pub(crate) fn encode(&self, record: &ProducerRecord<'_>) -> std::result::Result<Converted, String> {
        match self {
            Self::Registry(encoder) => encoder.encode(record),
            Self::File(file) => file.encode(record),
        }
    }
}

impl RegistryEncoder {
    fn encode(&self, record: &ProducerRecord<'_>) -> std::result::Result<Converted, String> {
        let encode = |index: usize, bytes: Option<&[u8]>| {
            let (Some(codec), Some(bytes), part) = (&self.codecs[index], bytes, PARTS[index]) else { return Ok(None) };
            let json = str::from_utf8(bytes).map_err(|error| format!("{}: {error}", part.name()))?;
            codec.encode_json(&self.topic, part, json).map(Some).map_err(|error| {
                let has_choice = error.to_string().contains("the schema's messages are");
                let remedy = if has_choice { format!("; choose one with --{}-message", part.name()) } else { String::new() };
                format!("{}: {error}{remedy}", part.name())
            })
        };
        let (key, value) = record.key_and_value();
        Ok([encode(0, key)?, encode(1, value)?])
    }
}
