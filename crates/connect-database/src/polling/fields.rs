//! How a column appears in records: Confluent's types, and the options that choose between them.

use chrono::DateTime;
use milena_connect_api::support::avro::UNBOUNDED_SCALE;
use milena_connect_api::{Config, Decimal, Error, Result, Schema, Struct, Type, Value};

use super::server::{Cell, Column, ColumnType};
use crate::capture::mapping::{MICROS_PER_DAY, Mapping};
use crate::zone::Zone;

/// The most digits that always fit into an int64.
const MAX_INTEGER_DIGITS: i32 = 18;
const ZERO_DATES: &str = "zerodatetimebehavior";

/// The options that affect types.
#[derive(Debug, Clone, Copy)]
pub(super) struct Conversions {
    pub(super) zone: Zone,
    numerics: Numerics,
    timestamps: Timestamps,
    /// For the timestamps that are not Kafka's: 1 for microseconds, and 1000 for nanoseconds.
    units_per_micro: i64,
    has_null_zero_dates: bool,
    /// Whether the decimals that `numerics` leaves are sent as their text.
    has_text_decimals: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Numerics {
    Decimals,
    /// Those with the scale 0 are integers.
    PrecisionOnly,
    /// Also, those with a fraction and up to 18 digits are doubles.
    BestFit,
    /// All with a fraction are doubles.
    EagerDouble,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Timestamps {
    Kafka,
    Number,
    NumberText,
    Iso,
}

/// Converts the rows of one result.
pub(super) struct Fields {
    schema: Schema,
    columns: Vec<Column>,
    conversions: Conversions,
}

impl Conversions {
    /// `parameters` are those of the URL.
    pub(super) fn new(config: &Config, parameters: &Config) -> Result<Self> {
        let numerics = match config.get("numeric.mapping").map(str::to_ascii_lowercase).as_deref() {
            None if config.flag("numeric.precision.mapping") => Numerics::PrecisionOnly,
            Some("precision_only") => Numerics::PrecisionOnly,
            Some("best_fit") => Numerics::BestFit,
            Some("best_fit_eager_double") => Numerics::EagerDouble,
            _ => Numerics::Decimals,
        };
        let granularity = config.string("timestamp.granularity")?.to_ascii_lowercase();
        let (unit, form) = granularity.split_once('_').unwrap_or_default();
        let timestamps = match form {
            "long" => Timestamps::Number,
            "string" => Timestamps::NumberText,
            "iso_datetime_string" => Timestamps::Iso,
            _ => Timestamps::Kafka,
        };
        Ok(Self {
            zone: Zone::of(config)?,
            numerics,
            timestamps,
            units_per_micro: if unit == "nanos" { 1000 } else { 1 },
            has_null_zero_dates: has_null_zero_dates(parameters),
            has_text_decimals: config.is(super::options::DECIMALS, "string"),
        })
    }

    pub(super) fn check_parameters(parameters: &Config) -> Result<()> {
        if parameters.get(ZERO_DATES).is_none() || parameters.is(ZERO_DATES, "exception") || has_null_zero_dates(parameters) {
            return Ok(());
        }
        Err(Error::config("invalid connection.url: zeroDateTimeBehavior can only be EXCEPTION or CONVERT_TO_NULL"))
    }

    fn schema(self, column: &Column) -> Schema {
        let schema = match &column.kind {
            ColumnType::Plain(kind) => Schema::new(kind.clone()),
            ColumnType::Decimal { digits: None, .. } => Schema::decimal(UNBOUNDED_SCALE),
            ColumnType::Decimal { digits: Some((precision, scale)), is_mapped } => {
                let primitive = self.numerics.primitive(*precision, *scale).filter(|_| *is_mapped);
                primitive.map_or_else(|| Mapping::SizedDecimal(*scale, *precision).schema(), Schema::new)
            }
            ColumnType::Date => Schema::date(),
            ColumnType::Time => Schema::time(),
            ColumnType::Timestamp { .. } => match self.timestamps {
                Timestamps::Kafka => Schema::timestamp(),
                Timestamps::Number => Schema::new(Type::Int64),
                Timestamps::NumberText | Timestamps::Iso => Schema::new(Type::String),
            },
        };
        let schema = if self.has_text_decimals && schema.scale().is_some() { Schema::new(Type::String) } else { schema };
        let has_zero_dates = self.has_null_zero_dates && matches!(column.kind, ColumnType::Date | ColumnType::Timestamp { .. });
        schema.optional_if(!column.is_required || has_zero_dates)
    }
}

impl Numerics {
    fn primitive(self, precision: i32, scale: i32) -> Option<Type> {
        match (self, scale) {
            (Self::Decimals, _) | (Self::PrecisionOnly, ..0 | 1..) => None,
            (Self::BestFit, 1..) => (precision <= MAX_INTEGER_DIGITS).then_some(Type::Float64),
            (Self::EagerDouble, 1..) => Some(Type::Float64),
            // A negative scale adds digits.
            (_, ..=0) => match precision - scale {
                ..=2 => Some(Type::Int8),
                3..=4 => Some(Type::Int16),
                5..=9 => Some(Type::Int32),
                digits => (digits <= MAX_INTEGER_DIGITS).then_some(Type::Int64),
            },
        }
    }
}

impl Fields {
    pub(super) fn new(name: Option<&str>, columns: Vec<Column>, conversions: Conversions) -> Result<Self> {
        for (index, column) in columns.iter().enumerate() {
            if columns[..index].iter().any(|earlier| earlier.name == column.name) {
                return Err(Error::config(format_args!("two columns have the name {:?}; rename one with AS", column.name)));
            }
        }
        let mut schema = Schema::structure(columns.iter().map(|column| (column.name.as_str(), conversions.schema(column))));
        if let Some(name) = name {
            schema = schema.with_name(name);
        }
        Ok(Self { schema, columns, conversions })
    }

    pub(super) fn row(&self, cells: Vec<Cell>) -> Result<Struct> {
        let mut values = Vec::with_capacity(cells.len());
        for ((column, field), cell) in self.columns.iter().zip(self.schema.fields()).zip(cells) {
            let value = self.value(column, &field.schema, cell);
            values.push(value.map_err(|error| error.context(format_args!("column {:?}", column.name)))?);
        }
        Struct::new(self.schema.clone(), values)
    }

    fn value(&self, column: &Column, schema: &Schema, cell: Cell) -> Result<Value> {
        match (cell, &column.kind) {
            (Cell::Value(value), _) => Ok(value),
            (Cell::ZeroDate, _) if self.conversions.has_null_zero_dates => Ok(Value::Null),
            (Cell::ZeroDate, _) => Err(Error::data("no field can hold a zero date; add zeroDateTimeBehavior=CONVERT_TO_NULL to the URL")),
            (Cell::Unreadable(reason), _) => Err(unreadable(reason)),
            (Cell::Number(text), _) if *schema.kind() == Type::String => Ok(text.into()),
            (Cell::Number(text), _) => Self::number(schema, &text),
            (Cell::Micros(micros), ColumnType::Timestamp { has_zone: true }) => self.timestamp(micros),
            (Cell::Micros(micros), ColumnType::Timestamp { has_zone: false }) => self.timestamp(self.conversions.zone.instant(micros)?),
            (Cell::Micros(micros @ 0..MICROS_PER_DAY), ColumnType::Time) => {
                Ok(Value::Time(micros.div_euclid(1000).try_into().map_err(Error::data)?))
            }
            (Cell::Micros(_), ColumnType::Time) => Err(unreadable("the time is not within a day")),
            (Cell::Micros(micros), _) => Ok(Value::Date(micros.div_euclid(MICROS_PER_DAY).try_into().map_err(Error::data)?)),
        }
    }

    fn number(schema: &Schema, text: &str) -> Result<Value> {
        let decimal: Decimal = text.parse().map_err(|_| unreadable("a decimal cannot be NaN or infinite"))?;
        match schema.kind() {
            Type::Int8 => Mapping::Int8.number(text),
            Type::Int16 => Mapping::Int16.number(text),
            Type::Int32 => Mapping::Int32.number(text),
            Type::Int64 => Mapping::Int64.number(text),
            Type::Float64 => text.parse().map(Value::Float64).map_err(Error::data),
            _ => Ok(Value::Decimal(decimal.with_scale(schema.scale().unwrap_or_default())?)),
        }
    }

    fn timestamp(&self, instant: i64) -> Result<Value> {
        let Conversions { zone, timestamps, units_per_micro, .. } = self.conversions;
        let units = i128::from(instant) * i128::from(units_per_micro);
        match timestamps {
            Timestamps::Kafka => Ok(Value::Timestamp(instant.div_euclid(1000))),
            Timestamps::Number => {
                let overflow =
                    |_| Error::data("an int64 of nanoseconds holds only the years 1678 to 2261; use another timestamp.granularity");
                units.try_into().map(Value::Int64).map_err(overflow)
            }
            Timestamps::NumberText => Ok(units.to_string().into()),
            Timestamps::Iso => {
                let time = DateTime::from_timestamp_micros(zone.clock(instant)).ok_or_else(|| unreadable("the year is too large"))?;
                Ok(time.format(if units_per_micro == 1 { "%Y-%m-%dT%H:%M:%S%.6f" } else { "%Y-%m-%dT%H:%M:%S%.9f" }).to_string().into())
            }
        }
    }
}

fn has_null_zero_dates(parameters: &Config) -> bool {
    parameters.is(ZERO_DATES, "convert_to_null") || parameters.is(ZERO_DATES, "convertToNull")
}

fn unreadable(reason: &str) -> Error {
    Error::data(format_args!("{reason}; correct the value, or cast the column to text in a query"))
}
