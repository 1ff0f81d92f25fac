//! Transforms that add, remove, rename, nest and mask fields.

use super::cast::cast;
use super::fields::Fields;
use super::{NULL_TO_DEFAULT, Sided, owned_list};
use crate::{Config, Data, Decimal, Error, Key, Kind, Record, Result, Schema, Struct, Type, Value};

pub(super) struct ExtractField {
    path: Vec<String>,
    null_to_default: bool,
}

impl Sided for ExtractField {
    const NAME: &str = "ExtractField";
    const OPTIONS: &[Key] = &[
        Key::required("field", Kind::String, "The field that replaces the whole value."),
        Key::with_default(
            "field.syntax.version",
            Kind::Choice(&["V1", "V2"]),
            "V1",
            "In V2, dots separate nested fields; backticks quote.",
        ),
        NULL_TO_DEFAULT,
    ];

    fn new(config: &Config) -> Result<Self> {
        let field = config.string("field")?;
        let path = if config.is("field.syntax.version", "V2") { split_path(field) } else { Some(vec![field.to_owned()]) };
        Ok(Self {
            path: path.ok_or_else(|| config.invalid("field", "a closing backtick"))?,
            null_to_default: config.flag(NULL_TO_DEFAULT.name),
        })
    }

    fn apply(&self, data: Data, _: &mut Record) -> Result<Data> {
        self.path.iter().try_fold(data, |data, name| match data.value {
            Value::Null => {
                let field = data.schema.as_ref().and_then(|schema| schema.fields().iter().find(|field| field.name == *name));
                Ok(Data { schema: field.map(|field| field.schema.clone().optional()), value: Value::Null })
            }
            _ => Fields::of(data, self.null_to_default)?.copy(name),
        })
    }
}

/// Splits a KIP-821 path such as ``a.`b.c`.d``.
fn split_path(mut rest: &str) -> Option<Vec<String>> {
    let mut path = Vec::new();
    while !rest.is_empty() {
        let (name, tail) = match rest.strip_prefix('`') {
            Some(quoted) => quoted.split_once("`.").or_else(|| Some((quoted.strip_suffix('`')?, "")))?,
            None => rest.split_once('.').unwrap_or((rest, "")),
        };
        path.push(name.to_owned());
        rest = tail;
    }
    Some(path)
}

pub(super) struct Flatten(String);

impl Sided for Flatten {
    const NAME: &str = "Flatten";
    const OPTIONS: &[Key] = &[Key::with_default("delimiter", Kind::String, ".", "The text between the names of nested fields.")];

    fn new(config: &Config) -> Result<Self> {
        Ok(Self(config.exact("delimiter").unwrap_or_default().to_owned()))
    }

    fn apply(&self, data: Data, _: &mut Record) -> Result<Data> {
        let Fields { schema, entries } = Fields::of(data, true)?;
        let mut flat = Vec::new();
        entries.into_iter().try_for_each(|(name, data)| self.flatten(name, data, &mut flat))?;
        Fields { schema, entries: flat }.into_data()
    }
}

impl Flatten {
    fn flatten(&self, name: String, data: Data, flat: &mut Vec<(String, Data)>) -> Result<()> {
        let optional = data.schema.as_ref().is_some_and(Schema::is_optional);
        let children = match (&data.value, data.schema.as_ref().map(Schema::kind)) {
            // The fields of a null struct still appear, so that every record has the same schema.
            (Value::Null, Some(Type::Struct(fields))) => {
                fields.iter().map(|field| (field.name.clone(), Data::new(field.schema.clone(), Value::Null))).collect()
            }
            (Value::Struct(_), _) | (Value::Map(_), None) => Fields::of(data, true)?.entries,
            _ => {
                flat.push((name, data));
                return Ok(());
            }
        };
        children.into_iter().try_for_each(|(child, Data { schema, value })| {
            self.flatten(
                format!("{name}{}{child}", self.0),
                Data { schema: schema.map(|schema| schema.optional_if(optional)), value },
                flat,
            )
        })
    }
}

pub(super) struct HoistField(String);

impl Sided for HoistField {
    const NAME: &str = "HoistField";
    const OPTIONS: &[Key] = &[Key::required("field", Kind::String, "The only field of the new struct or map.")];

    fn new(config: &Config) -> Result<Self> {
        Ok(Self(config.string("field")?.to_owned()))
    }

    fn apply(&self, data: Data, _: &mut Record) -> Result<Data> {
        self.apply_to_null(data)
    }

    fn apply_to_null(&self, data: Data) -> Result<Data> {
        match data.schema {
            Some(schema) => Struct::new(Schema::structure([(&self.0, schema)]), vec![data.value]).map(Data::from),
            None => Ok(Data::schemaless(Value::Map(vec![(self.0.as_str().into(), data.value)]))),
        }
    }
}

pub(super) struct InsertField {
    fields: Vec<(String, Schema, Inserted)>,
    null_to_default: bool,
}

enum Inserted {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Static(String),
}

impl Sided for InsertField {
    const NAME: &str = "InsertField";
    const OPTIONS: &[Key] = &[
        Key::optional("topic.field", Kind::String, "The field for the topic. Like the others, it is optional unless its name ends in !."),
        Key::optional("partition.field", Kind::String, "The field for the partition."),
        Key::optional("offset.field", Kind::String, "The field for the offset; only for sinks."),
        Key::optional("timestamp.field", Kind::String, "The field for the timestamp."),
        Key::optional("static.field", Kind::String, "The field for static.value."),
        Key::optional("static.value", Kind::String, "The value of static.field."),
        NULL_TO_DEFAULT,
    ];

    fn new(config: &Config) -> Result<Self> {
        let fixed = if config.get("static.field").is_some() { config.string("static.value")? } else { "" };
        let candidates = [
            ("topic.field", Schema::new(Type::String), Inserted::Topic),
            ("partition.field", Schema::new(Type::Int32), Inserted::Partition),
            ("offset.field", Schema::new(Type::Int64), Inserted::Offset),
            ("timestamp.field", Schema::timestamp(), Inserted::Timestamp),
            ("static.field", Schema::new(Type::String), Inserted::Static(fixed.to_owned())),
        ];
        let fields = candidates.into_iter().filter_map(|(option, schema, inserted)| {
            let name = config.get(option)?;
            Some((name.strip_suffix(['!', '?']).unwrap_or(name).to_owned(), schema.optional_if(!name.ends_with('!')), inserted))
        });
        let insert = Self { fields: fields.collect(), null_to_default: config.flag(NULL_TO_DEFAULT.name) };
        if insert.fields.is_empty() { Err(Error::config("set at least one of the *.field options")) } else { Ok(insert) }
    }

    fn apply(&self, data: Data, record: &mut Record) -> Result<Data> {
        let mut fields = Fields::of(data, self.null_to_default)?;
        for (name, schema, inserted) in &self.fields {
            let value = match inserted {
                Inserted::Topic => (*record.topic).into(),
                Inserted::Partition => record.partition.into(),
                Inserted::Offset => record.offset.ok_or_else(|| Error::data("offset.field works only in a sink connector"))?.into(),
                Inserted::Timestamp if fields.schema.is_some() => record.timestamp.map_or(Value::Null, Value::Timestamp),
                Inserted::Timestamp => record.timestamp.into(),
                Inserted::Static(text) => text.as_str().into(),
            };
            if value != Value::Null || fields.schema.is_some() {
                fields.set(name, Data::new(schema.clone(), value));
            }
        }
        fields.into_data()
    }
}

pub(super) struct MaskField {
    fields: Vec<String>,
    replacement: Option<String>,
    null_to_default: bool,
}

impl Sided for MaskField {
    const NAME: &str = "MaskField";
    const OPTIONS: &[Key] = &[
        Key::required("fields", Kind::List, "The fields to mask."),
        Key::optional("replacement", Kind::String, "The value for masked strings and numbers. The default is the type's empty value."),
        NULL_TO_DEFAULT,
    ];

    fn new(config: &Config) -> Result<Self> {
        let replacement = config.get("replacement").map(str::to_owned);
        Ok(Self { fields: owned_list(config, "fields"), replacement, null_to_default: config.flag(NULL_TO_DEFAULT.name) })
    }

    fn apply(&self, data: Data, _: &mut Record) -> Result<Data> {
        let mut fields = Fields::of(data, self.null_to_default)?;
        fields.check_spelling(&self.fields)?;
        for (name, data) in fields.entries.iter_mut().filter(|(name, _)| self.fields.contains(name)) {
            data.value = self.mask(&data.value).map_err(|error| error.context(format_args!("field {name}")))?;
        }
        fields.into_data()
    }
}

impl MaskField {
    fn mask(&self, value: &Value) -> Result<Value> {
        Ok(match (value, self.replacement.as_deref()) {
            (Value::Null, _) => Value::Null,
            (Value::Decimal(old), text) => text.unwrap_or("0").parse::<Decimal>()?.with_scale(old.scale())?.into(),
            (Value::String(_), text) => text.unwrap_or_default().into(),
            (Value::Bytes(_), None) => Value::Bytes(Default::default()),
            (Value::Array(_), None) => Value::Array(Vec::new()),
            (Value::Map(_), None) => Value::Map(Vec::new()),
            (Value::Date(_), None) => Value::Date(0),
            (Value::Time(_), None) => Value::Time(0),
            (Value::Timestamp(_), None) => Value::Timestamp(0),
            (_, text) => match Type::primitive(value.type_name()) {
                Some(kind) => cast(&text.unwrap_or("0").into(), &kind)?,
                None => return Err(Error::data(format_args!("cannot mask a value of type {}", value.type_name()))),
            },
        })
    }
}

pub(super) struct ReplaceField {
    include: Vec<String>,
    exclude: Vec<String>,
    renames: Vec<(String, String)>,
    null_to_default: bool,
}

impl Sided for ReplaceField {
    const NAME: &str = "ReplaceField";
    const OPTIONS: &[Key] = &[
        Key::with_default("include", Kind::List, "", "If not empty, the only fields to keep."),
        Key::with_default("exclude", Kind::List, "", "The fields to remove."),
        Key::with_default("renames", Kind::List, "", "A list of old:new field names."),
        NULL_TO_DEFAULT,
    ];

    fn new(config: &Config) -> Result<Self> {
        // Ignoring these would pass on fields that the operator meant to remove.
        if let Some(old) = ["blacklist", "whitelist"].into_iter().find(|old| config.get(old).is_some()) {
            return Err(Error::config(format_args!("the option {old} was removed in Kafka 4.0; use exclude or include")));
        }
        let rename = |pair: &str| pair.split_once(':').map(|(old, new)| (old.trim().to_owned(), new.trim().to_owned()));
        let renames: Option<_> = config.list("renames").into_iter().map(rename).collect();
        Ok(Self {
            include: owned_list(config, "include"),
            exclude: owned_list(config, "exclude"),
            renames: renames.ok_or_else(|| config.invalid("renames", "old:new pairs"))?,
            null_to_default: config.flag(NULL_TO_DEFAULT.name),
        })
    }

    fn apply(&self, data: Data, _: &mut Record) -> Result<Data> {
        let mut fields = Fields::of(data, self.null_to_default)?;
        fields.check_spelling(&self.exclude)?;
        fields.entries.retain(|(name, _)| !self.exclude.contains(name) && (self.include.is_empty() || self.include.contains(name)));
        for (name, _) in &mut fields.entries {
            if let Some((_, new)) = self.renames.iter().find(|(old, _)| old == name) {
                name.clone_from(new);
            }
        }
        fields.into_data()
    }
}

pub(super) struct SetSchemaMetadata {
    name: Option<String>,
    version: Option<i32>,
    null_to_default: bool,
}

impl Sided for SetSchemaMetadata {
    const NAME: &str = "SetSchemaMetadata";
    const OPTIONS: &[Key] = &[
        Key::optional("schema.name", Kind::String, "The schema's new name."),
        Key::optional("schema.version", Kind::NON_NEGATIVE, "The schema's new version."),
        NULL_TO_DEFAULT,
    ];

    fn new(config: &Config) -> Result<Self> {
        let (name, version) = (config.get("schema.name").map(str::to_owned), config.number("schema.version").ok());
        if name.is_none() && version.is_none() {
            return Err(Error::config("set schema.name or schema.version"));
        }
        Ok(Self { name, version, null_to_default: config.flag(NULL_TO_DEFAULT.name) })
    }

    fn apply(&self, mut data: Data, _: &mut Record) -> Result<Data> {
        let schema = data.schema.ok_or_else(|| Error::data("the record has no schema"))?;
        let schema = self.name.iter().fold(schema, Schema::with_name);
        data.schema = Some(self.version.into_iter().fold(schema, Schema::with_version));
        if matches!(data.value, Value::Struct(_)) { Fields::of(data, self.null_to_default)?.into_data() } else { Ok(data) }
    }
}
