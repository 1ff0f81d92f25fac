//! Chooses the field and the parser for each of PostgreSQL's types, in both record formats.

use milena_connect_api::support::Loss;
use milena_connect_api::{Decimal, Error, Result, Value};

use super::shapes::Shape;
use super::text::{full_interval, parse_verbatim, split_array};
use crate::capture::mapping::{Mapping, Modes, Unit, names};
use crate::capture::settings::Settings;

/// The types whose field is a plain string, and can have a default.
const TEXT_TYPES: &[&str] = &["text", "varchar", "bpchar"];
/// The other types that Debezium sends as strings.
const PRINTED_TYPES: &[&str] =
    &["char", "name", "inet", "cidr", "macaddr", "macaddr8", "int4range", "int8range", "numrange", "tsrange", "tstzrange", "daterange"];
/// The types whose arrays Debezium does not know.
const WITHOUT_ARRAYS: &[&str] = &["interval", "money", "xml", "bit", "varbit", "point", "line", "circle", "box", "lseg", "path", "polygon"];

const BOUNDS: Loss = Loss { change: "the array would lose its lower bound", remedy: "let it start at 1" };
const MONTHS: Loss = Loss { change: "the months of the interval would become days", remedy: "set interval.handling.mode=string" };

/// The options and server settings that affect types.
#[derive(Debug, Clone, Copy)]
pub(super) struct Types {
    modes: Modes,
    hstore: Shape,
    money_scale: i32,
    /// The decimals of the database's `lc_monetary`. The session prints money with two, whatever the currency has.
    currency_scale: i32,
    keeps_decimal_scales: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Codec {
    pub(super) mapping: Mapping,
    /// The declared length of a text.
    pub(super) length: Option<usize>,
    /// Whether Debezium gives the field a default.
    pub(super) has_default: bool,
    /// Whether it keeps the offset of a time or the scale of a decimal.
    pub(super) keeps_form: bool,
    has_arrays: bool,
    syntax: Syntax,
    /// The scale of a decimal that is sent as text.
    scale: Option<i32>,
    is_numeric: bool,
    pub(super) is_varbit: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// The value as PostgreSQL prints it.
    Verbatim,
    Debezium,
    /// With the scale of the currency.
    Money(i32),
    Shape(Shape),
    /// The bytes of the text.
    Unknown,
}

impl Types {
    pub(super) fn new(settings: &Settings, currency_scale: i32) -> Result<Self> {
        let (config, modes) = (&settings.config, settings.modes);
        let hstore = if config.is("hstore.handling.mode", "map") { Shape::HstoreMap } else { Shape::HstoreJson };
        let money_scale = config.number("money.fraction.digits")?;
        Ok(Self { modes, hstore, money_scale, currency_scale, keeps_decimal_scales: config.flag("decimal.scales.kept") })
    }
}

impl From<Mapping> for Codec {
    fn from(mapping: Mapping) -> Self {
        Self {
            mapping,
            length: None,
            has_default: true,
            keeps_form: false,
            has_arrays: true,
            syntax: Syntax::Verbatim,
            scale: None,
            is_numeric: false,
            is_varbit: false,
        }
    }
}

impl From<Shape> for Codec {
    fn from(shape: Shape) -> Self {
        Self { has_default: false, syntax: Syntax::Shape(shape), ..shape.mapping().into() }
    }
}

impl Codec {
    /// A built-in type. `modifier` is the column's `atttypmod`, which is -1 without a length or precision.
    pub(super) fn of_type(name: &str, modifier: i32, types: Types) -> Self {
        let (modes, digits) = (types.modes, usize::try_from(modifier).unwrap_or(6));
        let size = numeric_digits(modifier).filter(|_| name == "numeric");
        let scale = size.map(|(_, scale)| scale);
        let mapping = match name {
            "bool" => Mapping::Boolean,
            "int2" => Mapping::Int16,
            "int4" => Mapping::Int32,
            "int8" | "oid" => Mapping::Int64,
            "float4" => Mapping::Float32,
            "float8" => Mapping::Float64,
            "numeric" => size.map_or_else(|| modes.decimal(None), |(precision, scale)| modes.sized_decimal(scale, precision)),
            "money" => modes.decimal(Some(types.money_scale)),
            "bytea" => Mapping::Bytes,
            "bit" | "varbit" if modifier == 1 => Mapping::Boolean,
            "bit" | "varbit" if modifier > 1 => Mapping::Bits(modifier),
            "varbit" => Mapping::Bits(i32::MAX),
            "date" => modes.date(),
            "time" => modes.time(digits),
            "timestamp" => modes.timestamp(digits),
            "timestamptz" => Mapping::ZonedTimestamp(digits),
            "timetz" => Mapping::Named(names::ZONED_TIME),
            "interval" if modes.intervals_as_strings => Mapping::Named(names::INTERVAL),
            "interval" => Mapping::MicroDuration,
            "json" | "jsonb" => Mapping::Named(names::JSON),
            "uuid" => Mapping::Named(names::UUID),
            "xml" => Mapping::Named(names::XML),
            "tsvector" => Mapping::Named("io.debezium.data.Tsvector"),
            _ if TEXT_TYPES.contains(&name) || PRINTED_TYPES.contains(&name) => Mapping::String,
            _ => return Self { has_arrays: false, ..Self::of_figure(name, types) },
        };
        let lacks_default = ["money", "bytea", "timetz", "tsvector"].contains(&name) || PRINTED_TYPES.contains(&name);
        let keeps_form = match name {
            "timetz" => true,
            "numeric" => types.keeps_decimal_scales && mapping == Mapping::VariableDecimal,
            _ => false,
        };
        Self {
            keeps_form,
            length: usize::try_from(modifier.saturating_sub(4)).ok().filter(|_| TEXT_TYPES.contains(&name)),
            has_default: !lacks_default && mapping != Mapping::VariableDecimal,
            has_arrays: !WITHOUT_ARRAYS.contains(&name),
            syntax: match name {
                "money" => Syntax::Money(types.currency_scale),
                _ if keeps_form => Syntax::Verbatim,
                _ => Syntax::Debezium,
            },
            scale: if name == "money" { Some(types.money_scale) } else { scale },
            is_numeric: matches!(name, "numeric" | "money"),
            is_varbit: name == "varbit",
            mapping,
        }
    }

    /// A type that is not built in, by its name.
    pub(super) fn of_extension(name: &str, types: Types) -> Self {
        let printed = |mapping: Mapping| Self { has_default: false, ..mapping.into() };
        match name {
            "citext" | "isbn" | "sparsevec" => printed(Mapping::String),
            "ltree" => printed(Mapping::Named("io.debezium.data.Ltree")),
            "hstore" => types.hstore.into(),
            "geometry" => Shape::Geometry.into(),
            "geography" => Shape::Geography.into(),
            "vector" => Shape::Vector.into(),
            "halfvec" => Shape::HalfVector.into(),
            _ => Self { has_default: false, has_arrays: false, syntax: Syntax::Unknown, ..Mapping::Bytes.into() },
        }
    }

    pub(super) fn into_array(self, types: Types) -> Self {
        let array = Self { mapping: Mapping::Array(Box::new(self.mapping)), has_default: false, length: None, ..self };
        if self.has_arrays { array } else { Self::of_extension("", types) }
    }

    /// Whether Debezium has no format for the type.
    pub(super) fn is_unknown(&self) -> bool {
        self.syntax == Syntax::Unknown
    }

    pub(super) fn parse(&self, text: &str) -> Result<Value> {
        let Mapping::Array(item) = &self.mapping else { return self.scalar(&self.mapping, text) };
        let items = split_array(text).ok_or_else(|| Error::data("only one-dimensional arrays are supported; exclude the column"))?;
        let values = items.iter().map(|text| text.as_ref().map_or(Ok(Value::Null), |text| self.scalar(item, text)));
        values.collect::<Result<_>>().map(Value::Array)
    }

    /// What [`parse`](Self::parse) loses of `text`.
    pub(super) fn loss(&self, text: &str) -> Option<Loss> {
        match &self.mapping {
            Mapping::Array(_) if text.starts_with('[') => Some(BOUNDS),
            Mapping::MicroDuration if text.split('T').next().is_some_and(|date| date.contains(['Y', 'M'])) => Some(MONTHS),
            _ => None,
        }
    }

    /// Whether an option makes [`parse`](Self::parse) round `text`.
    pub(super) fn rounds(&self, text: &str) -> bool {
        let micros = || format!("{:0<6}", text.split_once('.')?.1.trim_end_matches(" BC")).parse().ok();
        match &self.mapping {
            Mapping::Float64 => self.is_numeric && self.mapping.rounds_decimal(&text.replace(['$', ','], "")),
            Mapping::Time(_) | Mapping::Timestamp(_) => micros().is_some_and(|micros| self.mapping.rounds_time(micros)),
            _ => false,
        }
    }

    /// What Debezium sends for a `NOT NULL` column that the log lacks.
    pub(super) fn zero(&self) -> Value {
        match (&self.mapping, self.syntax, self.scale) {
            (Mapping::Array(_), ..) => self.mapping.zero(),
            (_, Syntax::Shape(shape), _) => shape.parse(shape.zero()).unwrap_or_default(),
            (Mapping::DecimalText, _, Some(scale @ 1..)) => format!("0.{}", "0".repeat(scale.unsigned_abs() as usize)).into(),
            _ => self.mapping.zero(),
        }
    }

    /// The value that stands for an unchanged TOAST value, if the column's type can hold one.
    pub(super) fn placeholder(&self, text: &str) -> Option<Value> {
        let is_text = |mapping: &Mapping| matches!(mapping, Mapping::String | Mapping::Named(_) | Mapping::Labels(..));
        match &self.mapping {
            Mapping::Bytes => Some(Value::Bytes(text.as_bytes().to_vec().into())),
            Mapping::Array(item) => is_text(item).then(|| Value::Array(vec![text.into()])),
            mapping => is_text(mapping).then(|| text.into()),
        }
    }

    fn of_figure(name: &str, types: Types) -> Self {
        let shape = match name {
            "point" => Shape::Point,
            "line" => Shape::Line,
            "circle" => Shape::Circle,
            "box" => Shape::Box,
            "lseg" => Shape::Segment,
            "path" => Shape::Path,
            "polygon" => Shape::Polygon,
            _ => return Self::of_extension("", types),
        };
        shape.into()
    }

    fn scalar(&self, mapping: &Mapping, text: &str) -> Result<Value> {
        match self.syntax {
            Syntax::Verbatim => parse_verbatim(mapping, text),
            Syntax::Debezium => parse_as_debezium(mapping, text),
            Syntax::Shape(shape) => shape.parse(text).ok_or_else(|| mapping.mismatch()),
            Syntax::Unknown => Ok(Value::Bytes(text.as_bytes().to_vec().into())),
            Syntax::Money(currency_scale) => {
                let amount: Decimal = format!("{}e-{currency_scale}", text.replace(['$', ',', '.'], "")).parse()?;
                let scale = self.scale.filter(|_| *mapping != Mapping::Float64).map_or(currency_scale, |scale| scale.min(currency_scale));
                let lossy = |_| Error::data(format_args!("the amount has more decimals than {scale}; raise money.fraction.digits"));
                mapping.number(&amount.with_scale(scale).map_err(lossy)?.to_string())
            }
        }
    }
}

/// The precision and the scale of a `numeric`. After a header of 4, they are the high 16 bits and, with a sign, the low 11 bits.
pub(crate) fn numeric_digits(modifier: i32) -> Option<(i32, i32)> {
    (modifier >= 4).then(|| ((modifier - 4) >> 16, (((modifier - 4) & 0x7ff) ^ 0x400) - 0x400))
}

/// The values that differ from PostgreSQL's own.
fn parse_as_debezium(mapping: &Mapping, text: &str) -> Result<Value> {
    let side = || usize::from(!text.starts_with('-'));
    Ok(match mapping {
        Mapping::Named(names::INTERVAL) => full_interval(text).ok_or_else(|| mapping.mismatch())?.into(),
        Mapping::VariableDecimal if text.contains('.') => mapping.number(text.trim_end_matches('0').trim_end_matches('.'))?,
        Mapping::DecimalText if text == "NaN" => "NAN".into(),
        Mapping::DecimalText if text.ends_with("Infinity") => ["NEGATIVE_INFINITY", "POSITIVE_INFINITY"][side()].into(),
        Mapping::Timestamp(Unit::Micros) if text.ends_with("infinity") => [i64::MIN, i64::MAX][side()].into(),
        Mapping::Bits(_) => match parse_verbatim(mapping, text)? {
            Value::Bytes(bytes) => bytes.slice(..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)).into(),
            other => other,
        },
        _ => parse_verbatim(mapping, text)?,
    })
}

#[cfg(test)]
mod tests;
