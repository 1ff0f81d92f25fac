//! Writes Avro values as JSON, in the form that `from_json` reads back.

use num_bigint::{BigInt, Sign};

use super::times::Temporal;
use super::{Avro, Datum, Id, Kind, Node};
use crate::json::{Json, with_point};
use crate::{Error, Result};

/// Every record repeats its field names, so a short payload could otherwise expand to any size.
const MAX_NAME_BYTES: usize = 64 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JsonStyle {
    /// For people and tools. Bytes are Latin-1 strings, and a union with several non-null branches wraps its value.
    Text,
    /// As `Text`, with dates and times in ISO 8601.
    Readable,
    /// As `Text`, with decimals as numbers.
    Numeric,
    /// For serde. Bytes are arrays of numbers, and no union wraps its value.
    Serde,
    /// The JSON encoding of Avro's specification. Every union wraps a value that is not null, and a decimal is its bytes.
    Standard,
}

struct Writer<'a> {
    avro: &'a Avro,
    style: JsonStyle,
    name_bytes: usize,
}

impl Avro {
    pub(crate) fn to_json(&self, id: Id, datum: &Datum, style: JsonStyle) -> Result<Json> {
        Writer { avro: self, style, name_bytes: 0 }.value(id, datum)
    }

    /// Whether at most one branch is not null.
    pub(crate) fn is_plain_union(&self, branches: &[Id]) -> bool {
        branches.iter().filter(|branch| !matches!(self.node(**branch).kind, Kind::Null)).nth(1).is_none()
    }
}

impl Writer<'_> {
    fn value(&mut self, id: Id, datum: &Datum) -> Result<Json> {
        let node = self.avro.node(id);
        Ok(match (&node.kind, datum) {
            (_, Datum::Null) => Json::Null,
            (_, Datum::Boolean(value)) => Json::Boolean(*value),
            (_, Datum::Int(value)) => self.integer(node, (*value).into()),
            (_, Datum::Long(value)) => self.integer(node, *value),
            (_, Datum::Float(value)) => float(format!("{value:?}")),
            (_, Datum::Double(value)) => float(format!("{value:?}")),
            (_, Datum::String(text)) => text.as_str().into(),
            (_, Datum::Bytes(bytes)) => self.bytes(node, bytes)?,
            (Kind::Enum { symbols, .. }, Datum::Enum(index)) => Json::String(self.name(&symbols[*index])?),
            (Kind::Array(item), Datum::Array(items)) => {
                Json::Array(items.iter().map(|datum| self.value(*item, datum)).collect::<Result<_>>()?)
            }
            (Kind::Map(values), Datum::Map(entries)) => {
                Json::Object(entries.iter().map(|(key, datum)| Ok((key.clone(), self.value(*values, datum)?))).collect::<Result<_>>()?)
            }
            (Kind::Record { fields, .. }, Datum::Record(values)) => {
                let members = fields.iter().zip(values).map(|(field, datum)| {
                    Ok((self.name(&field.name)?, self.value(field.schema, datum).map_err(|error| error.within(&field.name))?))
                });
                Json::Object(members.collect::<Result<_>>()?)
            }
            (Kind::Union(branches), Datum::Union(index, datum)) => match self.value(branches[*index], datum)? {
                json if json == Json::Null || self.style == JsonStyle::Serde => json,
                json if self.style != JsonStyle::Standard && self.avro.is_plain_union(branches) => json,
                json => Json::Object(vec![(self.name(self.avro.node(branches[*index]).kind.branch_name())?, json)]),
            },
            (kind, _) => return Err(Error::data(format_args!("the value is not a {}", kind.branch_name()))),
        })
    }

    fn integer(&self, node: &Node, number: i64) -> Json {
        let text = (self.style == JsonStyle::Readable).then(|| Temporal::of(node)?.text(number)).flatten();
        text.map_or_else(|| Json::integer(number), Json::String)
    }

    fn name(&mut self, name: &str) -> Result<String> {
        self.charge(name.len()).map(|()| name.to_owned())
    }

    fn charge(&mut self, bytes: usize) -> Result<()> {
        self.name_bytes += bytes;
        if self.name_bytes > MAX_NAME_BYTES { Err(Error::data("the payload is too large to convert to JSON")) } else { Ok(()) }
    }

    fn bytes(&mut self, node: &Node, bytes: &[u8]) -> Result<Json> {
        Ok(match node.decimal().filter(|_| self.style != JsonStyle::Standard) {
            Some((precision, _)) if bytes.len() > precision.max(64) => return Err(Error::data("the decimal exceeds its precision")),
            Some((_, scale)) => {
                self.charge(scale)?;
                let number = BigInt::from_signed_bytes_be(bytes);
                let sign = if number.sign() == Sign::Minus { "-" } else { "" };
                let text = format!("{sign}{}", with_point(&number.magnitude().to_string(), scale));
                if self.style == JsonStyle::Numeric { Json::Number(text) } else { Json::String(text) }
            }
            None if self.style == JsonStyle::Serde => Json::Array(bytes.iter().map(|byte| Json::integer(*byte)).collect()),
            None => Json::String(bytes.iter().copied().map(char::from).collect()),
        })
    }
}

fn float(text: String) -> Json {
    match text.as_str() {
        "NaN" => "NaN".into(),
        "inf" => "Infinity".into(),
        "-inf" => "-Infinity".into(),
        _ => Json::Number(text),
    }
}
