//! `TimestampConverter`: converts between text, Unix times and the logical date and time types.

use milena_connect_api::support::{Loss, TimeFormat, WHOLE_VALUE};

use super::fields::{Fields, retype};
use super::{NULL_TO_DEFAULT, Sided};
use crate::{Config, Data, Error, Key, Kind, Record, Result, Schema, Type, Value};

const NANOS_PER_MILLI: i128 = 1_000_000;
/// The logical types of change events that are int64, with the nanoseconds of their units.
const UNITS: [(&str, i128); 5] = [
    ("io.debezium.time.Timestamp", NANOS_PER_MILLI),
    ("io.debezium.time.MicroTimestamp", 1000),
    ("io.debezium.time.MicroTime", 1000),
    ("io.debezium.time.NanoTimestamp", 1),
    ("io.debezium.time.NanoTime", 1),
];

const OTHER_UNIT: Loss =
    Loss { change: "the time would be read in another unit than its schema names", remedy: "set unix.precision to the field's unit" };
const IGNORED: Loss = Loss { change: "the pattern would ignore digits of the text, such as a zone offset", remedy: "add them to format" };
const MISREAD_FRACTION: Loss = Loss {
    change: "the letter S counts milliseconds, so the digits after the second have another value in the text",
    remedy: "use SSS and texts with three digits after the second",
};

pub(super) struct TimestampConverter {
    field: Option<String>,
    target: Schema,
    format: Option<TimeFormat>,
    is_lenient: bool,
    /// The character before the milliseconds of `format`, if they look like a fraction.
    decimal_mark: Option<char>,
    /// The unit of Unix times.
    unit_nanos: i128,
    null_to_default: bool,
}

impl Sided for TimestampConverter {
    const NAME: &str = "TimestampConverter";
    const OPTIONS: &[Key] = &[
        Key::required("target.type", Kind::Choice(&["string", "unix", "Date", "Time", "Timestamp"]), "The new representation."),
        Key::with_default("field", Kind::String, "", "The field to convert. If empty, the whole value is converted."),
        Key::with_default("format", Kind::String, "", "The date pattern with which text is written and read."),
        Key::with_default("lenient", Kind::Boolean, "false", "Whether text such as 30 February is read as a later date, as in Java."),
        Key::with_default(
            "unix.precision",
            Kind::Choice(&["seconds", "milliseconds", "microseconds", "nanoseconds"]),
            "milliseconds",
            "The unit of Unix times.",
        ),
        NULL_TO_DEFAULT,
    ];

    fn new(config: &Config) -> Result<Self> {
        let target = match config.string("target.type")?.to_lowercase().as_str() {
            "string" => Schema::new(Type::String),
            "unix" => Schema::new(Type::Int64),
            "date" => Schema::date(),
            "time" => Schema::time(),
            _ => Schema::timestamp(),
        };
        let unit_nanos = match config.string("unix.precision")?.to_lowercase().as_str() {
            "seconds" => 1_000_000_000,
            "microseconds" => 1000,
            "nanoseconds" => 1,
            _ => NANOS_PER_MILLI,
        };
        let has_format = config.get("format").is_some() || *target.kind() == Type::String;
        let format = has_format.then(|| TimeFormat::new(config, "format")).transpose()?;
        Ok(Self {
            field: config.get("field").map(str::to_owned),
            target,
            format,
            is_lenient: config.flag("lenient"),
            decimal_mark: ['.', ','].into_iter().find(|mark| config.get("format").is_some_and(|it| it.contains(&format!("s{mark}S")))),
            unit_nanos,
            null_to_default: config.flag(NULL_TO_DEFAULT.name),
        })
    }

    fn apply(&self, data: Data, _: &mut Record) -> Result<Data> {
        let convert = |data: Data| {
            let unit = data.schema.as_ref().and_then(|schema| UNITS.iter().find(|(name, _)| schema.name() == Some(name)));
            retype(data, self.target.clone(), |value| {
                let millis = self.read(value)?;
                let result = self.write(millis)?;
                if let Some(loss) = self.loss(unit.map(|(_, nanos)| *nanos), [value, &result], millis) {
                    loss.check(self.field.as_deref().unwrap_or(WHOLE_VALUE))?;
                }
                Ok(result)
            })
        };
        let Some(name) = &self.field else { return convert(data) };
        let mut fields = Fields::of(data, self.null_to_default)?;
        if let Some(data) = fields.get_mut(name) {
            *data = convert(std::mem::take(data)).map_err(|error| error.context(format_args!("field {name}")))?;
        }
        fields.into_data()
    }
}

impl TimestampConverter {
    /// How the conversion of `value` to `result`, which stand for `millis`, has changed the time. `unit_nanos` is that of its schema.
    fn loss(&self, unit_nanos: Option<i128>, [value, result]: [&Value; 2], millis: i64) -> Option<Loss> {
        let has_other_fraction = |value: &Value| match (value, self.decimal_mark, millis.rem_euclid(1000)) {
            (Value::String(text), Some(mark), fraction @ 1..) => !text.contains(format!("{mark}{fraction:03}").trim_end_matches('0')),
            _ => false,
        };
        match value {
            Value::Int64(_) if unit_nanos.is_some_and(|nanos| nanos != self.unit_nanos) => Some(OTHER_UNIT),
            _ if has_other_fraction(value) || has_other_fraction(result) => Some(MISREAD_FRACTION),
            Value::String(text) if !matches!(result, Value::Date(_)) && self.ignores_last_digits(text, millis) => Some(IGNORED),
            _ => None,
        }
    }

    /// Whether `text` is also read as `millis` without the value of its last digit other than zero. A pattern may cut a fraction.
    fn ignores_last_digits(&self, text: &str, millis: i64) -> bool {
        let Some(at) = text.rfind(|character| matches!(character, '1'..='9')) else { return false };
        let changed = [&text[..at], "0", &text[at + 1..]].concat();
        let is_fraction = text[..at].trim_end_matches(|character: char| character.is_ascii_digit()).ends_with(['.', ',']);
        !is_fraction && self.format.as_ref().is_some_and(|format| self.parse(format, &changed).is_ok_and(|other| other == millis))
    }

    fn parse(&self, format: &TimeFormat, text: &str) -> Result<i64> {
        if self.is_lenient { format.parse(text) } else { format.parse_strictly(text) }
    }

    /// Returns milliseconds since 1970.
    fn read(&self, value: &Value) -> Result<i64> {
        match (value, &self.format) {
            (Value::String(text), Some(format)) => self.parse(format, text),
            (Value::String(_), None) => Err(Error::data("reading a timestamp from text needs the option format")),
            (Value::Int64(units), _) => narrow(i128::from(*units) * self.unit_nanos / NANOS_PER_MILLI),
            (Value::Date(days), _) => Ok(i64::from(*days) * Value::MILLIS_PER_DAY),
            (Value::Time(millis), _) => Ok((*millis).into()),
            (Value::Timestamp(millis), _) => Ok(*millis),
            (other, _) => Err(Error::data(format_args!("cannot read a timestamp from {}", other.type_name()))),
        }
    }

    fn write(&self, millis: i64) -> Result<Value> {
        match (self.target.name(), &self.format) {
            (Some(Schema::DATE), _) => narrow(millis.div_euclid(Value::MILLIS_PER_DAY).into()).map(Value::Date),
            (Some(Schema::TIME), _) => narrow(millis.rem_euclid(Value::MILLIS_PER_DAY).into()).map(Value::Time),
            (Some(_), _) => Ok(Value::Timestamp(millis)),
            (None, Some(format)) if *self.target.kind() == Type::String => format.format(millis).map(Value::String),
            (None, _) => narrow(i128::from(millis) * NANOS_PER_MILLI / self.unit_nanos).map(Value::Int64),
        }
    }
}

fn narrow<T: TryFrom<i128>>(number: i128) -> Result<T> {
    number.try_into().map_err(|_| Error::data("the timestamp is out of range"))
}
