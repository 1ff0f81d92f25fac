//! `Cast`: converts fields, or the whole key or value, to another primitive type.

use super::fields::{Fields, retype};
use super::{NULL_TO_DEFAULT, Sided};
use crate::{Config, Data, Error, Key, Kind, Record, Result, Schema, Type, Value};
use milena_connect_api::support::{Loss, Scalar, WHOLE_VALUE};

const INEXACT: Loss = Loss { change: "the new type cannot hold the value", remedy: "cast it to another type" };

pub(super) struct Cast {
    whole: Option<Schema>,
    fields: Vec<(String, Schema)>,
    null_to_default: bool,
}

impl Sided for Cast {
    const NAME: &str = "Cast";
    const OPTIONS: &[Key] = &[Key::required("spec", Kind::List, "A list of field:type, or one type for the whole value."), NULL_TO_DEFAULT];

    fn new(config: &Config) -> Result<Self> {
        let invalid =
            || config.invalid("spec", "field:type pairs or one type, of int8, int16, int32, int64, float32, float64, boolean, string");
        let target = |name: &str| {
            Type::primitive(&name.trim().to_lowercase()).filter(|kind| *kind != Type::Bytes).map(Schema::new).ok_or_else(invalid)
        };
        let mut cast = Self { whole: None, fields: Vec::new(), null_to_default: config.flag(NULL_TO_DEFAULT.name) };
        let spec = config.list("spec");
        for entry in &spec {
            match entry.rsplit_once(':') {
                Some((field, kind)) => cast.fields.push((field.trim().to_owned(), target(kind)?)),
                None if spec.len() == 1 => cast.whole = Some(target(entry)?),
                None => return Err(invalid()),
            }
        }
        Ok(cast)
    }

    fn apply(&self, data: Data, _: &mut Record) -> Result<Data> {
        let convert = |data, target: &Schema, field: &str| {
            retype(data, target.clone(), |value| {
                let result = cast(value, target.kind())?;
                if !is_intended(value, &result) {
                    INEXACT.check(field)?;
                }
                Ok(result)
            })
        };
        if let Some(target) = &self.whole {
            return convert(data, target, WHOLE_VALUE);
        }
        let mut fields = Fields::of(data, self.null_to_default)?;
        for (name, target) in &self.fields {
            if let Some(data) = fields.get_mut(name) {
                *data = convert(std::mem::take(data), target, name).map_err(|error| error.context(format_args!("field {name}")))?;
            }
        }
        fields.into_data()
    }
}

/// As in Java, a number that does not fit wraps around and a fraction is cut off, but text must fit.
pub(super) fn cast(value: &Value, target: &Type) -> Result<Value> {
    let impossible = || Error::data(format_args!("cannot cast this {} to {}", value.type_name(), target.name()));
    let scalar = match (value, target) {
        (Value::Array(_) | Value::Map(_) | Value::Struct(_), _) => None,
        (_, Type::String) => return Ok(value.to_string().into()),
        (Value::String(text), _) => return parse(text.trim(), target).ok_or_else(impossible),
        (Value::Decimal(decimal), _) => {
            let text = decimal.to_string();
            let whole = text.split('.').next().and_then(|whole| whole.parse().ok());
            let whole = whole.filter(|_| !matches!(target, Type::Float32 | Type::Float64));
            whole.map(Scalar::Integer).or_else(|| text.parse().ok().map(Scalar::Float))
        }
        _ => value.scalar(),
    };
    let (integer, float) = match scalar.ok_or_else(impossible)? {
        Scalar::Integer(integer) => (integer, integer as f64),
        Scalar::Float(float) if *target == Type::Int64 => (float as i64, float),
        Scalar::Float(float) => ((float as i32).into(), float),
    };
    Ok(match target {
        Type::Boolean => Value::Boolean(integer != 0),
        Type::Int8 => Value::Int8(integer as i8),
        Type::Int16 => Value::Int16(integer as i16),
        Type::Int32 => Value::Int32(integer as i32),
        Type::Int64 => Value::Int64(integer),
        Type::Float32 => Value::Float32(float as f32),
        Type::Float64 => Value::Float64(float),
        _ => return Err(impossible()),
    })
}

/// Whether `result` of [`cast`] differs from `value` only as its type demands: an integer has no fraction, and a float rounds one.
fn is_intended(value: &Value, result: &Value) -> bool {
    let whole = |value: &Value| match (value, value.scalar()) {
        (Value::Decimal(decimal), _) => decimal.to_string().split('.').next()?.parse::<i128>().ok(),
        (_, Some(Scalar::Integer(integer))) => Some(integer.into()),
        (_, Some(Scalar::Float(float))) => float.is_finite().then_some(float as i128),
        (_, None) => None,
    };
    let is_finite = |value: &Value| value.to_string().trim().parse::<f64>().is_ok_and(f64::is_finite);
    match (value, result) {
        (_, Value::String(_)) => true,
        (Value::String(text), Value::Boolean(flag)) => text.trim().eq_ignore_ascii_case(if *flag { "true" } else { "false" }),
        (_, Value::Boolean(flag)) => {
            *flag || value.to_string().parse::<f64>().map_or(*value == Value::Boolean(false), |number| number == 0.0)
        }
        (_, Value::Float32(_) | Value::Float64(_)) if matches!(value.scalar(), Some(Scalar::Integer(_))) => whole(value) == whole(result),
        (_, Value::Float32(_) | Value::Float64(_)) => is_finite(result) || !is_finite(value),
        (Value::String(_), _) => true,
        _ => whole(value) == whole(result),
    }
}

fn parse(text: &str, target: &Type) -> Option<Value> {
    match target {
        Type::Boolean => Some(Value::Boolean(text.eq_ignore_ascii_case("true"))),
        Type::Int8 => text.parse().ok().map(Value::Int8),
        Type::Int16 => text.parse().ok().map(Value::Int16),
        Type::Int32 => text.parse().ok().map(Value::Int32),
        Type::Int64 => text.parse().ok().map(Value::Int64),
        Type::Float32 => text.parse().ok().map(Value::Float32),
        Type::Float64 => text.parse().ok().map(Value::Float64),
        _ => None,
    }
}
