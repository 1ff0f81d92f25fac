//! A table's columns. Files refer to them by their IDs, never by name or position.

use std::fmt;

use milena_connect_api::{Json, Result, json};
use serde_json::Map;

use super::malformed;

pub(crate) const MAX_PRECISION: u32 = 38;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Schema {
    pub(crate) id: i32,
    pub(crate) fields: Vec<Field>,
    /// The IDs of the columns that identify a row, in ascending order.
    pub(crate) identifiers: Vec<i32>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Field {
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) is_required: bool,
    pub(crate) kind: Kind,
    /// Members such as `doc`, which a schema change must preserve.
    others: Map<String, Json>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Kind {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal { precision: u32, scale: u32 },
    Date,
    Time,
    Timestamp,
    TimestampTz,
    String,
    Uuid,
    Fixed(usize),
    Binary,
    Struct(Vec<Field>),
    List(Box<Field>),
    Map(Box<Field>, Box<Field>),
}

const NAMED: [(&str, Kind); 12] = [
    ("boolean", Kind::Boolean),
    ("int", Kind::Int),
    ("long", Kind::Long),
    ("float", Kind::Float),
    ("double", Kind::Double),
    ("date", Kind::Date),
    ("time", Kind::Time),
    ("timestamp", Kind::Timestamp),
    ("timestamptz", Kind::TimestampTz),
    ("string", Kind::String),
    ("uuid", Kind::Uuid),
    ("binary", Kind::Binary),
];

impl Schema {
    pub(crate) fn parse(json: &Json) -> Result<Self> {
        let mut identifiers = json["identifier-field-ids"].as_array().into_iter().flatten().map(id).collect::<Result<Vec<_>>>()?;
        // They are a set, which catalogs list in any order.
        identifiers.sort_unstable();
        Ok(Self { id: id(&json["schema-id"])?, fields: parse_fields(json)?, identifiers })
    }

    pub(crate) fn to_json(&self) -> Json {
        let fields = Vec::from_iter(self.fields.iter().map(Field::to_json));
        json!({ "type": "struct", "schema-id": self.id, "identifier-field-ids": self.identifiers, "fields": fields })
    }

    /// The column with this ID, unless it is inside a list or a map.
    pub(crate) fn field(&self, id: i32) -> Option<&Field> {
        self.fields.iter().find_map(|field| field.find(id))
    }

    /// The column with this name, or with this path of names through structs.
    pub(crate) fn field_named(&self, path: &str, ignores_case: bool) -> Option<&Field> {
        if let Some(field) = named(&self.fields, path, ignores_case) {
            return Some(field);
        }
        let mut names = path.split('.');
        let first = named(&self.fields, names.next()?, ignores_case)?;
        names.try_fold(first, |field, name| named(field.members(), name, ignores_case))
    }

    pub(crate) fn highest_id(&self) -> i32 {
        self.fields.iter().map(Field::highest_id).max().unwrap_or(0)
    }
}

/// The field called `name`. An exact match takes precedence.
pub(crate) fn named<'a>(fields: &'a [Field], name: &str, ignores_case: bool) -> Option<&'a Field> {
    position(fields, name, ignores_case).map(|index| &fields[index])
}

pub(crate) fn position(fields: &[Field], name: &str, ignores_case: bool) -> Option<usize> {
    let exact = fields.iter().position(|field| field.name == name);
    if exact.is_some() || !ignores_case {
        return exact;
    }
    let lowercase = name.to_lowercase();
    fields.iter().position(|field| field.name.to_lowercase() == lowercase)
}

impl Field {
    pub(crate) fn new(id: i32, name: &str, is_required: bool, kind: Kind) -> Self {
        Self { id, name: name.to_owned(), is_required, kind, others: Map::new() }
    }

    /// The fields of a struct, and none for another type.
    pub(crate) fn members(&self) -> &[Field] {
        match &self.kind {
            Kind::Struct(fields) => fields,
            _ => &[],
        }
    }

    /// This field or one in its structs.
    pub(crate) fn find(&self, id: i32) -> Option<&Field> {
        if self.id == id { Some(self) } else { self.members().iter().find_map(|field| field.find(id)) }
    }

    /// Gives it and its parts the IDs after `last_id`.
    pub(crate) fn renumber(&mut self, last_id: &mut i32) {
        *last_id += 1;
        self.id = *last_id;
        match &mut self.kind {
            Kind::Struct(fields) => fields.iter_mut().for_each(|field| field.renumber(last_id)),
            Kind::List(element) => element.renumber(last_id),
            Kind::Map(key, value) => [key, value].into_iter().for_each(|part| part.renumber(last_id)),
            _ => {}
        }
    }

    /// The number of its Parquet columns.
    pub(crate) fn leaves(&self) -> usize {
        match &self.kind {
            Kind::Struct(fields) => fields.iter().map(Self::leaves).sum(),
            Kind::List(element) => element.leaves(),
            Kind::Map(key, value) => key.leaves() + value.leaves(),
            _ => 1,
        }
    }

    fn highest_id(&self) -> i32 {
        let inner = match &self.kind {
            Kind::List(element) => element.highest_id(),
            Kind::Map(key, value) => key.highest_id().max(value.highest_id()),
            _ => self.members().iter().map(Self::highest_id).max().unwrap_or(0),
        };
        self.id.max(inner)
    }

    fn parse(json: &Json) -> Result<Self> {
        let name = json["name"].as_str().ok_or_else(|| malformed("a column has no name"))?;
        let kind = Kind::parse(&json["type"]).map_err(|error| error.context(format_args!("column {name}")))?;
        let mut others = json.as_object().cloned().unwrap_or_default();
        others.retain(|member, _| !["id", "name", "required", "type"].contains(&member.as_str()));
        Ok(Self { others, ..Self::new(id(&json["id"])?, name, json["required"] == true, kind) })
    }

    fn to_json(&self) -> Json {
        let mut json = json!({ "id": self.id, "name": self.name, "required": self.is_required, "type": self.kind.to_json() });
        for (member, value) in &self.others {
            json[member] = value.clone();
        }
        json
    }
}

impl Kind {
    pub(crate) fn is_primitive(&self) -> bool {
        !matches!(self, Self::Struct(_) | Self::List(_) | Self::Map(..))
    }

    /// Whether a column may change from this type to `wider`.
    pub(crate) fn widens_to(&self, wider: &Self) -> bool {
        match (self, wider) {
            (Self::Int, Self::Long) | (Self::Float, Self::Double) => true,
            (Self::Decimal { precision, scale }, Self::Decimal { precision: more, scale: same }) => precision < more && scale == same,
            _ => false,
        }
    }

    fn parse(json: &Json) -> Result<Self> {
        let part = |name: &str, is_required: bool, kind: &Json| {
            Ok(Box::new(Field::new(id(&json[format!("{name}-id")])?, name, is_required, Self::parse(kind)?)))
        };
        if let Some(name) = json.as_str() {
            return Self::parse_name(name).ok_or_else(|| malformed(format_args!("the type {name:?} is not in format version 2")));
        }
        match json["type"].as_str() {
            Some("struct") => parse_fields(json).map(Self::Struct),
            Some("list") => part("element", json["element-required"] == true, &json["element"]).map(Self::List),
            Some("map") => Ok(Self::Map(part("key", true, &json["key"])?, part("value", json["value-required"] == true, &json["value"])?)),
            _ => Err(malformed("a column has no type")),
        }
    }

    pub(crate) fn parse_name(name: &str) -> Option<Self> {
        if let Some(length) = name.strip_prefix("fixed[") {
            let length: i32 = length.strip_suffix(']')?.trim().parse().ok()?;
            return usize::try_from(length).ok().map(Self::Fixed);
        }
        if let Some(arguments) = name.strip_prefix("decimal(") {
            let (precision, scale) = arguments.strip_suffix(')')?.split_once(',')?;
            let precision = precision.trim().parse().ok().filter(|precision| (1..=MAX_PRECISION).contains(precision))?;
            let scale = scale.trim().parse().ok().filter(|scale| *scale <= precision)?;
            return Some(Self::Decimal { precision, scale });
        }
        NAMED.into_iter().find(|(known, _)| *known == name).map(|(_, kind)| kind)
    }

    fn to_json(&self) -> Json {
        match self {
            Self::Struct(fields) => json!({ "type": "struct", "fields": Vec::from_iter(fields.iter().map(Field::to_json)) }),
            Self::List(element) => {
                json!({ "type": "list", "element-id": element.id, "element-required": element.is_required, "element": element.kind.to_json() })
            }
            Self::Map(key, value) => json!({
                "type": "map",
                "key-id": key.id,
                "key": key.kind.to_json(),
                "value-id": value.id,
                "value-required": value.is_required,
                "value": value.kind.to_json(),
            }),
            primitive => primitive.to_string().into(),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal { precision, scale } => write!(f, "decimal({precision}, {scale})"),
            Self::Fixed(length) => write!(f, "fixed[{length}]"),
            Self::Struct(_) => f.write_str("struct"),
            Self::List(_) => f.write_str("list"),
            Self::Map(..) => f.write_str("map"),
            kind => f.write_str(NAMED.iter().find(|(_, known)| known == kind).expect("every other type is listed").0),
        }
    }
}

/// The fewest bytes that hold every decimal of `precision` digits.
pub(crate) fn decimal_bytes(precision: u32) -> usize {
    let bits = u128::BITS - (10_u128.pow(precision) - 1).leading_zeros();
    (bits as usize + 1).div_ceil(8)
}

fn parse_fields(json: &Json) -> Result<Vec<Field>> {
    json["fields"].as_array().ok_or_else(|| malformed("a struct has no fields"))?.iter().map(Field::parse).collect()
}

fn id(json: &Json) -> Result<i32> {
    json.as_i64().and_then(|id| id.try_into().ok()).ok_or_else(|| malformed("an ID in a schema is missing"))
}
