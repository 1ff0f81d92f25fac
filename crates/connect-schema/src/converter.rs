//! The options, subjects, registration and caches of the converters.

use std::collections::HashMap;
use std::sync::Arc;

use milena_connect_api::support::ForeignOption;
use milena_connect_api::{Bytes, Config, Converter, Data, Encoded, Error, Field, Key, Kind, Result, Role, Schema, Struct, Type, Value};
use milena_schema::client::{Payload, RegistryClient};
use milena_schema::wire::{Part, SchemaId};
use milena_schema::{Definition, ErrorKind, Format, SubjectNameStrategy};

use crate::protobuf::Numbering;
use crate::{avro, json, protobuf, relax, units};

/// A full cache is emptied.
const MAX_CACHED: usize = 1000;
/// The deepest nesting of a Connect schema that is derived from a registered one.
pub(crate) const MAX_DEPTH: usize = 64;
/// The most types in it. Shared types are expanded at each use, which could otherwise take exponential time.
const MAX_TYPES: usize = 100_000;
/// Follows the registry's refusal of an incompatible schema.
const INCOMPATIBLE: &str = "If the consumers can read the new schema, relax the subject's level with `milena schemas compatibility SUBJECT \
                            --set NONE`, and restart the task";

/// The options of all three converters.
pub const OPTIONS: &[Key] = &[
    Key::required("schema.registry.url", Kind::String, "The registry's URLs, separated by commas."),
    Key::optional("basic.auth.user.info", Kind::Password, "USER:PASSWORD for the registry."),
    Key::optional("basic.auth.credentials.source", Kind::Choice(&["URL", "USER_INFO"]), "Credentials are read from either place."),
    Key::optional("bearer.auth.token", Kind::Password, "A bearer token for the registry."),
    Key::optional("bearer.auth.credentials.source", Kind::Choice(&["STATIC_TOKEN"]), "Only a static token is supported."),
    Key::optional("schema.registry.*", Kind::String, "TLS options for the registry, such as schema.registry.ssl.truststore.location."),
    Key::with_default("auto.register.schemas", Kind::Boolean, "true", "Whether a schema that its subject lacks is registered."),
    Key::with_default(
        "use.latest.version",
        Kind::Boolean,
        "false",
        "Write with the subject's latest version. Needs auto.register.schemas=false.",
    ),
    Key::with_default(
        "use.schema.id",
        Kind::Integer(-1, i32::MAX as i64),
        "-1",
        "Write with this schema. Needs auto.register.schemas=false.",
    ),
    Key::with_default("normalize.schemas", Kind::Boolean, "false", "Whether schemas are normalized when they are registered or looked up."),
    Key::with_default("key.subject.name.strategy", Kind::String, "TopicNameStrategy", "Or RecordNameStrategy or TopicRecordNameStrategy."),
    Key::with_default("value.subject.name.strategy", Kind::String, "TopicNameStrategy", "The same for values."),
    Key::with_default("connect.meta.data", Kind::Boolean, "true", "Whether Avro schemas keep Connect's names and parameters."),
    Key::with_default(
        "scrub.invalid.names",
        Kind::Boolean,
        "false",
        "Whether characters that Avro and Protobuf forbid in names are replaced.",
    ),
    Key::with_default(
        "ignore.default.for.nullables",
        Kind::Boolean,
        "true",
        "Whether a null in an optional field stays null although it has a default.",
    ),
    Key::with_default("replace.null.with.default", Kind::Boolean, "false", "The opposite of ignore.default.for.nullables."),
    Key::optional("milena.keep.fields.optional", Kind::Boolean, "Whether a refused schema is tried again with the new fields optional."),
    Key::with_default("decimal.format", Kind::Choice(&["BASE64", "NUMERIC"]), "NUMERIC", "How JSON Schema writes decimals."),
    Key::with_default("object.additional.properties", Kind::Boolean, "true", "Whether JSON Schemas leave objects open."),
    Key::with_default(
        "milena.time.precision",
        Kind::Choice(&["millis", "micros", "nanos", "exact"]),
        "millis",
        "Whether Protobuf's times are read as Connect's types, or as Debezium's finer ones. exact also applies to Avro.",
    ),
    Key::with_default("milena.mark.instants", Kind::Boolean, "false", "Whether Protobuf's finer timestamps are marked as being in UTC."),
    Key::with_default(
        "milena.number.handling",
        Kind::Choice(&["exact", "round", "string"]),
        "exact",
        "Whether a JSON Schema number is read as a double that must hold it, as the nearest double, or as text.",
    ),
];

/// Confluent's options that would change the records.
const FOREIGN: &[ForeignOption] = &[
    ForeignOption::only("enhanced.avro.schema.support", &["false"], "enums are read as strings"),
    ForeignOption::only("enhanced.protobuf.schema.support", &["false"], "enums are read as strings"),
    ForeignOption::only("generalized.sum.type.support", &["false"], "remove it"),
    ForeignOption::only("int.for.enums", &["false"], "enums are read as strings"),
    ForeignOption::only("wrapper.for.nullables", &["false"], "nullable fields are `optional`"),
    ForeignOption::only("wrapper.for.raw.primitives", &["false"], "use the transform HoistField"),
    ForeignOption::only("use.optional.for.nonrequired", &["true"], "properties that are not required are always optional"),
    ForeignOption::refused("use.latest.with.metadata", "use use.schema.id"),
    ForeignOption::refused("use.schema.guid", "use use.schema.id"),
    ForeignOption::refused("context.name.strategy", "add /contexts/.NAME to schema.registry.url"),
    ForeignOption::refused("key.schema.id.serializer", "IDs are written in front of the payload"),
    ForeignOption::refused("value.schema.id.serializer", "IDs are written in front of the payload"),
    ForeignOption::refused("rule.*", "rules, including field encryption, are not run"),
];

/// `AvroConverter`, `ProtobufConverter` or `JsonSchemaConverter`. A registry call blocks the task's thread.
pub struct RegistryConverter {
    format: Format,
    client: RegistryClient,
    part: Part,
    /// For keys and for values.
    strategies: [SubjectNameStrategy; 2],
    choice: Choice,
    normalizes: bool,
    /// `None` stands for the schemas of captured tables only.
    keeps_fields_optional: Option<bool>,
    style: Style,
    /// By topic. Most recently added last.
    writers: HashMap<String, Vec<Writer>>,
    /// By ID, message indexes and topic, because contexts reuse IDs.
    readers: HashMap<(SchemaId, Vec<usize>, String), Schema>,
    has_reported_unknown_id: bool,
}

#[derive(Clone, Copy)]
enum Choice {
    Register,
    LookUp,
    Latest,
    Id(i32),
}

/// The options that shape schemas and values.
#[derive(Clone, Copy)]
pub(crate) struct Style {
    pub(crate) has_connect_properties: bool,
    pub(crate) scrubs_names: bool,
    keeps_nulls: bool,
    pub(crate) has_numeric_decimals: bool,
    pub(crate) has_open_objects: bool,
    pub(crate) precision: Precision,
    pub(crate) marks_instants: bool,
    pub(crate) numbers: Numbers,
}

/// `milena.time.precision`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precision {
    Millis,
    Micros,
    Nanos,
    /// The unit of the written type, with a mark on instants.
    Exact,
}

/// `milena.number.handling`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Numbers {
    Exact,
    Round,
    Text,
}

struct Writer {
    source: Schema,
    id: i32,
    target: Arc<milena_schema::Schema>,
}

/// Bounds the Connect schema that is derived from a registered one.
#[derive(Default)]
pub(crate) struct Budget(usize);

impl Budget {
    pub(crate) fn spend(&mut self, depth: usize) -> Result<()> {
        self.0 += 1;
        match self.0 > MAX_TYPES || depth > MAX_DEPTH {
            true => Err(Error::data("the schema is recursive or too large for Connect's data model")),
            false => Ok(()),
        }
    }
}

impl Style {
    /// The value to write for `value`, which may be its schema's default.
    pub(crate) fn or_default<'a>(self, value: &'a Value, schema: &'a Schema) -> &'a Value {
        let is_replaced = *value == Value::Null && !(self.keeps_nulls && schema.is_optional());
        schema.default_value().filter(|_| is_replaced).unwrap_or(value)
    }

    /// The fields of `row` with the values to write.
    pub(crate) fn values(self, row: &Struct) -> impl Iterator<Item = (&Field, &Value)> {
        row.schema().fields().iter().zip(row.values()).map(move |(field, value)| (field, self.or_default(value, &field.schema)))
    }

    /// The same, under the names that the written schema has.
    pub(crate) fn members(self, row: &Struct) -> impl Iterator<Item = (std::borrow::Cow<'_, str>, &Schema, &Value)> {
        let name = move |name| milena_connect_api::support::avro::field_name(name, self.scrubs_names);
        self.values(row).map(move |(field, value)| (name(&field.name), &field.schema, value))
    }
}

pub(crate) fn in_field(name: &str) -> impl Fn(Error) -> Error {
    move |error| error.context(format_args!("field {name}"))
}

/// Only a fault of the record is a data error, because `errors.tolerance=all` skips those.
fn classified(error: milena_schema::Error) -> Error {
    match error.kind() {
        ErrorKind::Unavailable => Error::retriable(error),
        ErrorKind::Data => Error::data(error),
        ErrorKind::Config => Error::config(error),
        ErrorKind::Registry(409 | 40901) => Error::failed(format_args!("{error}. {INCOMPATIBLE}")),
        _ => Error::failed(error),
    }
}

impl RegistryConverter {
    /// `config` has been checked against [`OPTIONS`].
    pub fn new(format: Format, config: &Config) -> Result<Self> {
        if let Some(problem) = ForeignOption::problems(config, &[FOREIGN]).into_iter().next() {
            return Err(Error::config(problem.message));
        }
        let strategy = |name| {
            SubjectNameStrategy::parse(config.string(name)?).ok_or_else(|| config.invalid(name, "one of Confluent's three strategies"))
        };
        let choice = match (config.flag("auto.register.schemas"), config.number("use.schema.id")?, config.flag("use.latest.version")) {
            (true, -1, false) => Choice::Register,
            (true, ..) => return Err(Error::config("use.latest.version and use.schema.id need auto.register.schemas=false")),
            (false, -1, false) => Choice::LookUp,
            (false, -1, true) => Choice::Latest,
            (false, id, _) => Choice::Id(id),
        };
        let precisions = [("micros", Precision::Micros), ("nanos", Precision::Nanos), ("exact", Precision::Exact)];
        let precision = precisions.into_iter().find(|it| config.is("milena.time.precision", it.0));
        let numbers =
            [("round", Numbers::Round), ("string", Numbers::Text)].into_iter().find(|it| config.is("milena.number.handling", it.0));
        Ok(Self {
            format,
            client: RegistryClient::from_properties(config.iter()).map_err(classified)?,
            part: Part::Value,
            strategies: [strategy("key.subject.name.strategy")?, strategy("value.subject.name.strategy")?],
            choice,
            normalizes: config.flag("normalize.schemas"),
            keeps_fields_optional: config.get("milena.keep.fields.optional").map(|_| config.flag("milena.keep.fields.optional")),
            style: Style {
                has_connect_properties: config.flag("connect.meta.data"),
                scrubs_names: config.flag("scrub.invalid.names"),
                keeps_nulls: config.flag("ignore.default.for.nullables") && !config.flag("replace.null.with.default"),
                has_numeric_decimals: config.is("decimal.format", "NUMERIC"),
                has_open_objects: config.flag("object.additional.properties"),
                precision: precision.map_or(Precision::Millis, |(_, chosen)| chosen),
                marks_instants: config.flag("milena.mark.instants"),
                numbers: numbers.map_or(Numbers::Exact, |(_, chosen)| chosen),
            },
            writers: HashMap::new(),
            readers: HashMap::new(),
            has_reported_unknown_id: false,
        })
    }

    fn writer(&mut self, topic: &str, source: &Schema) -> Result<(i32, Arc<milena_schema::Schema>)> {
        if let Some(writer) = self.writers.get(topic).and_then(|writers| writers.iter().rfind(|writer| writer.source == *source)) {
            return Ok((writer.id, Arc::clone(&writer.target)));
        }
        let derived = |numbering: &Numbering| {
            let text = match self.format {
                Format::Avro => avro::derive(source, self.style),
                Format::Protobuf => protobuf::derive(source, self.style, numbering),
                Format::Json => Ok(json::derive(source, self.style)),
            };
            text.map(|text| Definition::new(self.format, text))
        };
        let subject = match self.strategies[usize::from(self.part == Part::Value)] {
            strategy @ SubjectNameStrategy::TopicName => self.part.subject(strategy, topic, || Ok(String::new())),
            strategy => {
                let name = self.client.parse(&derived(&Numbering::default())?).and_then(|schema| schema.record_name(&[]));
                // An optional struct is a union in Avro, which has no name.
                self.part.subject(strategy, topic, || name.or_else(|error| source.name().map(str::to_owned).ok_or(error)))
            }
        };
        let subject = subject.map_err(classified)?;
        let about_subject = |error| classified(error).context(format_args!("subject {subject}"));
        let is_derived = matches!(self.choice, Choice::Register | Choice::LookUp);
        let numbering = (is_derived && self.format == Format::Protobuf).then(|| Numbering::of_subject(&self.client, &subject));
        let numbering = numbering.transpose().map_err(about_subject)?.unwrap_or_default();
        let id = match self.choice {
            Choice::Register => {
                let registered = self.client.register(&subject, &derived(&numbering)?, self.normalizes);
                registered.or_else(|refusal| self.register_relaxed(&subject, source, refusal))
            }
            Choice::LookUp => self.client.look_up(&subject, &derived(&numbering)?, self.normalizes),
            Choice::Latest => self.client.version(&subject, None).map(|latest| latest.id),
            Choice::Id(id) => Ok(id),
        };
        let id = id.map_err(about_subject)?;
        let target = self.client.schema(SchemaId::Id(id)).map_err(classified)?;
        self.check_format(&target, SchemaId::Id(id)).map_err(Error::failed)?;
        target.check_writable().map_err(Error::failed)?;
        // Avro converts the units instead. A target without a Connect schema, such as a recursive one, was not derived from one.
        if !is_derived
            && self.format != Format::Avro
            && let Ok(registered) = connect_schema(&target, &[], Style { precision: Precision::Millis, ..self.style })
        {
            units::check(source, &registered).map_err(|error| Error::failed(error.context(SchemaId::Id(id))))?;
        }
        if self.writers.values().map(Vec::len).sum::<usize>() >= MAX_CACHED {
            self.writers.clear();
        }
        self.writers.entry(topic.to_owned()).or_default().push(Writer { source: source.clone(), id, target: Arc::clone(&target) });
        Ok((id, target))
    }

    /// Tries a table's schema again, with the optional fields of the subject's latest version. Otherwise returns `refusal`.
    fn register_relaxed(&self, subject: &str, source: &Schema, refusal: milena_schema::Error) -> milena_schema::Result<i32> {
        let is_table = self.keeps_fields_optional.unwrap_or_else(|| relax::is_captured(source));
        if self.format == Format::Protobuf || !is_table || !matches!(refusal.kind(), ErrorKind::Registry(409 | 40901)) {
            return Err(refusal);
        }
        let latest = self.client.parse(&self.client.version(subject, None)?.definition)?;
        let is_avro = self.format == Format::Avro;
        let latest = connect_schema(&latest, &[], self.style);
        let relaxed = latest.map(|latest| relax::relaxed(source, &latest, is_avro && self.style.scrubs_names));
        let derive = |relaxed| if is_avro { avro::derive(&relaxed, self.style) } else { Ok(json::derive(&relaxed, self.style)) };
        let Ok(text) = relaxed.and_then(derive) else { return Err(refusal) };
        let id = self.client.register(subject, &Definition::new(self.format, text), self.normalizes)?;
        tracing::info!(subject, id, "schema_fields_kept_optional");
        Ok(id)
    }

    fn check_format(&self, schema: &milena_schema::Schema, id: SchemaId) -> Result<()> {
        let (found, wanted) = (schema.format().name(), self.format.name());
        if found == wanted { Ok(()) } else { Err(Error::data(format_args!("{id} is {found}, and this converter is for {wanted}"))) }
    }

    fn read(&mut self, topic: &str, bytes: Option<Bytes>, header: Option<&[u8]>) -> Result<Data> {
        let Some(bytes) = bytes else { return Ok(Data::default()) };
        let client = self.client.for_topic(topic, self.part);
        let Payload { id, schema: written, indexes, bytes, .. } = client.read(&bytes, header).map_err(|error| match error.kind() {
            ErrorKind::Registry(40403) => {
                // With the wrong registry, `errors.tolerance=all` would skip the whole topic without naming the cause.
                if !std::mem::replace(&mut self.has_reported_unknown_id, true) {
                    let hint = "if no record can be read, schema.registry.url names another registry than the producers use";
                    tracing::warn!(%error, hint, "schema_id_unknown");
                }
                Error::data(error)
            }
            ErrorKind::Schema => Error::data(error),
            _ => classified(error),
        })?;
        self.check_format(&written, id)?;
        let key = (id, indexes, topic.to_owned());
        if !self.readers.contains_key(&key) {
            let schema = connect_schema(&written, &key.1, self.style);
            if self.readers.len() >= MAX_CACHED {
                self.readers.clear();
            }
            self.readers.insert(key.clone(), schema.map_err(|error| error.context(id))?);
        }
        let schema = &self.readers[&key];
        let value = match self.format {
            Format::Avro => avro::read(&written, bytes, schema),
            Format::Protobuf => protobuf::read(&written, &key.1, bytes, schema),
            Format::Json => json::read(bytes, schema, self.style.numbers),
        };
        Ok(Data::new(schema.clone(), value.map_err(|error| error.context(id))?))
    }
}

fn connect_schema(written: &milena_schema::Schema, indexes: &[usize], style: Style) -> Result<Schema> {
    match written.format() {
        Format::Avro => avro::connect_schema(written, style.precision),
        Format::Protobuf => protobuf::connect_schema(written, indexes, style),
        Format::Json => json::connect_schema(written, style.numbers),
    }
}

/// The schema of a primitive value that has none.
fn inferred(value: &Value) -> Result<Schema> {
    let unknown = || Error::data("the record has no schema; use a source that gives one, or JsonConverter");
    Type::primitive(value.type_name()).map(Schema::new).ok_or_else(unknown)
}

impl Converter for RegistryConverter {
    fn assign(&mut self, role: Role) -> Result<()> {
        self.part = match role {
            Role::Key => Part::Key,
            Role::Value => Part::Value,
            _ => return Err(Error::config("a schema registry converter cannot convert headers")),
        };
        Ok(())
    }

    fn encode(&mut self, topic: &str, data: &Data, out: &mut Vec<u8>) -> Result<Encoded> {
        if data.value == Value::Null {
            return Ok(Encoded::Null);
        }
        let schema = data.schema.clone().map_or_else(|| inferred(&data.value), Ok)?;
        let (id, target) = self.writer(topic, &schema)?;
        SchemaId::Id(id).write(self.format, &[0], out);
        let written = match self.format {
            Format::Avro => avro::write(&target, &data.value, &schema, self.style, out),
            Format::Protobuf => protobuf::write(&target, &data.value, self.style, out),
            Format::Json => json::write(&target, &data.value, &schema, self.style, out),
        };
        written.map(|()| Encoded::Written).map_err(|error| error.context(SchemaId::Id(id)))
    }

    fn decode(&mut self, topic: &str, bytes: Option<Bytes>) -> Result<Data> {
        self.read(topic, bytes, None)
    }

    fn decode_with_headers<'a>(
        &mut self,
        topic: &str,
        bytes: Option<Bytes>,
        headers: &mut dyn Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<Data> {
        self.read(topic, bytes, self.part.find_header(headers))
    }
}
