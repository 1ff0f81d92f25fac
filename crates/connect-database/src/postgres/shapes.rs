//! Parses the types that Debezium maps to structs, maps and vectors: the geometric ones, and those of hstore, PostGIS and pgvector.

use std::sync::LazyLock;

use milena_connect_api::{Schema, Struct, Type, Value};

use super::text::quoted;
use crate::capture::mapping::{self, EXTENDED_GEOMETRY, Mapping, names};

const LINE_STRING: u32 = 2;
const POLYGON: u32 = 3;
/// In the type of PostGIS's extended WKB.
const HAS_SRID: u32 = 0x2000_0000;

static LINE: LazyLock<Schema> = LazyLock::new(|| {
    let fields = ["a", "b", "c"].map(|name| (name, Schema::new(Type::Float64)));
    Schema::structure(fields).with_name("io.debezium.data.geometry.Line").with_version(1).with_doc("Geometry (LINE)")
});
static CIRCLE: LazyLock<Schema> = LazyLock::new(|| {
    let fields = [("center", Mapping::Point.declared_schema()), ("radius", Schema::new(Type::Float64))];
    Schema::structure(fields).with_name("io.debezium.data.geometry.Circle").with_version(1).with_doc("Geometry (CIRCLE)")
});
static GEOGRAPHY: LazyLock<Schema> = LazyLock::new(|| Mapping::Geometry.schema().with_name(names::GEOGRAPHY).with_doc("Geography"));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Point,
    Line,
    Circle,
    Box,
    Segment,
    Path,
    Polygon,
    Geometry,
    Geography,
    HstoreJson,
    HstoreMap,
    Vector,
    HalfVector,
}

impl Shape {
    pub(super) fn mapping(self) -> Mapping {
        let vector = |item, name| Schema::new(Type::Array(Schema::new(item))).with_name(name).with_version(1);
        Mapping::Other(match self {
            Self::Point => return Mapping::Point,
            Self::HstoreJson => return Mapping::Named(names::JSON),
            // Debezium never makes it required.
            Self::Line => LINE.clone().optional(),
            Self::Circle => CIRCLE.clone(),
            Self::Box | Self::Segment | Self::Path | Self::Polygon | Self::Geometry => EXTENDED_GEOMETRY.clone(),
            Self::Geography => GEOGRAPHY.clone(),
            Self::HstoreMap => Schema::new(Type::Map(Schema::new(Type::String), Schema::new(Type::String).optional())),
            Self::Vector => vector(Type::Float64, "io.debezium.data.DoubleVector"),
            Self::HalfVector => vector(Type::Float32, "io.debezium.data.FloatVector"),
        })
    }

    /// The text of the value for a required field that the log lacks.
    pub(super) fn zero(self) -> &'static str {
        match self {
            Self::Point => "(0,0)",
            Self::Line => "{0,1,0}",
            Self::Circle => "<(0,0),0>",
            Self::Box | Self::Segment | Self::Path | Self::Polygon => "(0,0),(0,0)",
            // An empty collection.
            Self::Geometry | Self::Geography => "010700000000000000",
            Self::HstoreJson | Self::HstoreMap | Self::Vector | Self::HalfVector => "",
        }
    }

    pub(super) fn parse(self, text: &str) -> Option<Value> {
        let structure = |schema: &Schema, values| Struct::new(schema.clone(), values).ok().map(Value::Struct);
        match self {
            Self::HstoreJson => {
                let members =
                    pairs(text)?.into_iter().map(|(key, value)| format!("{}:{}", serde_json::json!(key), serde_json::json!(value)));
                return Some(format!("{{{}}}", members.collect::<Vec<_>>().join(",")).into());
            }
            Self::HstoreMap => return Some(Value::Map(pairs(text)?.into_iter().map(|(key, value)| (key.into(), value.into())).collect())),
            Self::Geometry => return extended_wkb(text).and_then(|(wkb, srid)| mapping::extended_geometry(srid, &wkb, &[]).ok()),
            Self::Geography => return extended_wkb(text).and_then(|(wkb, srid)| mapping::geometry(srid, &wkb).ok()),
            Self::HalfVector => return numbers(text).map(|items| Value::Array(items.into_iter().map(Value::Float32).collect())),
            _ => {}
        }
        let numbers: Vec<f64> = numbers(text)?;
        match (self, &numbers[..]) {
            (Self::Vector, _) => Some(Value::Array(numbers.into_iter().map(Value::Float64).collect())),
            (Self::Point, &[x, y]) => mapping::point(x, y, 0).ok(),
            (Self::Line, &[a, b, c]) => structure(&LINE, vec![a.into(), b.into(), c.into()]),
            (Self::Circle, &[x, y, radius]) => structure(&CIRCLE, vec![mapping::point(x, y, 0).ok()?, radius.into()]),
            (Self::Box, &[x, y, u, v]) => figure(POLYGON, &[x, y, x, v, u, v, u, y, x, y], &[("type", "box")]),
            (Self::Segment, _) => figure(LINE_STRING, &numbers, &[("type", "lseg")]),
            (Self::Path, _) => {
                figure(LINE_STRING, &numbers, &[("type", "path"), ("closed", if text.starts_with('[') { "false" } else { "true" })])
            }
            (Self::Polygon, [x, y, ..]) if !numbers.ends_with(&[*x, *y]) => {
                figure(POLYGON, &[&numbers[..], &[*x, *y]].concat(), &[("type", "polygon")])
            }
            (Self::Polygon, _) => figure(POLYGON, &numbers, &[("type", "polygon")]),
            _ => None,
        }
    }
}

fn numbers<T: std::str::FromStr>(text: &str) -> Option<Vec<T>> {
    text.split(|character| "()[]{}<>,".contains(character)).filter(|part| !part.is_empty()).map(|part| part.parse().ok()).collect()
}

/// A line string, or a polygon of one ring, in little-endian WKB.
fn figure(kind: u32, coordinates: &[f64], extensions: &[(&str, &str)]) -> Option<Value> {
    let counts = [Some(kind), (kind == POLYGON).then_some(1), Some(u32::try_from(coordinates.len() / 2).ok()?)];
    let header = std::iter::once(1).chain(counts.into_iter().flatten().flat_map(u32::to_le_bytes));
    let wkb: Vec<u8> = header.chain(coordinates.iter().flat_map(|coordinate| coordinate.to_le_bytes())).collect();
    mapping::extended_geometry(0, &wkb, extensions).ok()
}

/// The bytes, and their SRID or 0.
fn extended_wkb(text: &str) -> Option<(Vec<u8>, i32)> {
    let wkb = hex::decode(text).ok()?;
    let read = if *wkb.first()? == 1 { u32::from_le_bytes } else { u32::from_be_bytes };
    let word = |start: usize| Some(read(*wkb.get(start..)?.first_chunk()?));
    let srid = if word(1)? & HAS_SRID == 0 { 0 } else { word(5)?.cast_signed() };
    Some((wkb, srid))
}

/// The entries of `"a"=>"1", "b"=>NULL`, in the order of the Java `HashMap` through which Debezium passes them.
fn pairs(mut text: &str) -> Option<Vec<(String, Option<String>)>> {
    let mut pairs = Vec::new();
    while !text.is_empty() {
        let (key, rest) = quoted(text)?;
        let rest = rest.strip_prefix("=>")?;
        let (value, rest) =
            rest.strip_prefix("NULL").map(|rest| (None, rest)).or_else(|| quoted(rest).map(|(value, rest)| (Some(value), rest)))?;
        pairs.push((key, value));
        text = rest.strip_prefix(", ").unwrap_or(rest);
    }
    let buckets = (pairs.len() * 4).div_ceil(3).next_power_of_two().max(16);
    pairs.sort_by_cached_key(|(key, _)| {
        let hash = key.encode_utf16().fold(0u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
        (hash ^ (hash >> 16)) as usize % buckets
    });
    Some(pairs)
}
