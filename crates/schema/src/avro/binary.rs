//! Avro's binary encoding.
//!
//! Nulls and empty records take no bytes, so a short payload can describe any number of values. The decoder therefore has a budget
//! of values in proportion to the payload's length. It allocates nothing from a length that the payload claims.

use super::{Avro, Datum, Id, Kind};
use crate::{Error, MAX_DEPTH, Result};

const BASE_VALUES: usize = 4096;
const VALUES_PER_BYTE: usize = 16;

struct Decoder<'a> {
    avro: &'a Avro,
    input: &'a [u8],
    values_left: usize,
    /// Validation builds no strings or collections.
    keeps_values: bool,
}

impl Avro {
    pub fn decode(&self, payload: &[u8]) -> Result<Datum> {
        self.read(payload, true)
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<()> {
        self.read(payload, false).map(drop)
    }

    fn read(&self, payload: &[u8], keeps_values: bool) -> Result<Datum> {
        // Confluent's serializers write top-level bytes without a length.
        if matches!(self.node(self.root).kind, Kind::Bytes) {
            return Ok(Datum::Bytes(if keeps_values { payload.to_vec() } else { Vec::new() }));
        }
        let values_left = payload.len().saturating_mul(VALUES_PER_BYTE).saturating_add(BASE_VALUES);
        let mut decoder = Decoder { avro: self, input: payload, values_left, keeps_values };
        let datum = decoder.value(self.root, 0)?;
        match decoder.input.len() {
            0 => Ok(datum),
            extra => Err(Error::data(format_args!("the payload has {extra} bytes more than its schema describes"))),
        }
    }

    /// Appends the payload for `datum`.
    pub fn encode(&self, datum: &Datum, out: &mut Vec<u8>) -> Result<()> {
        match (&self.node(self.root).kind, datum) {
            (Kind::Bytes, Datum::Bytes(bytes)) => {
                out.extend_from_slice(bytes);
                Ok(())
            }
            _ => self.write(self.root, datum, out),
        }
    }

    fn write(&self, id: Id, datum: &Datum, out: &mut Vec<u8>) -> Result<()> {
        match (&self.node(id).kind, datum) {
            (Kind::Null, Datum::Null) => {}
            (Kind::Boolean, Datum::Boolean(value)) => out.push((*value).into()),
            (Kind::Int, Datum::Int(value)) => write_long((*value).into(), out),
            (Kind::Long, Datum::Long(value)) => write_long(*value, out),
            (Kind::Float, Datum::Float(value)) => out.extend(value.to_le_bytes()),
            (Kind::Double, Datum::Double(value)) => out.extend(value.to_le_bytes()),
            (Kind::Bytes, Datum::Bytes(bytes)) => write_bytes(bytes, out),
            (Kind::String, Datum::String(text)) => write_bytes(text.as_bytes(), out),
            (Kind::Fixed { size, .. }, Datum::Bytes(bytes)) if bytes.len() == *size => out.extend_from_slice(bytes),
            (Kind::Fixed { size, .. }, Datum::Bytes(bytes)) => {
                return Err(Error::data(format_args!("expected {size} bytes, found {}", bytes.len())));
            }
            (Kind::Enum { symbols, .. }, Datum::Enum(index)) if *index < symbols.len() => write_length(*index, out),
            (Kind::Array(item), Datum::Array(items)) => write_block(items, out, |datum, out| self.write(*item, datum, out))?,
            (Kind::Map(values), Datum::Map(entries)) => write_block(entries, out, |(key, datum), out| {
                write_bytes(key.as_bytes(), out);
                self.write(*values, datum, out)
            })?,
            (Kind::Record { fields, .. }, Datum::Record(values)) if values.len() == fields.len() => {
                for (field, value) in fields.iter().zip(values) {
                    self.write(field.schema, value, out).map_err(|error| error.within(&field.name))?;
                }
            }
            (Kind::Union(branches), Datum::Union(index, datum)) if *index < branches.len() => {
                write_length(*index, out);
                self.write(branches[*index], datum, out)?;
            }
            (kind, _) => return Err(Error::data(format_args!("the value is not a {}", kind.branch_name()))),
        }
        Ok(())
    }
}

impl<'a> Decoder<'a> {
    fn value(&mut self, id: Id, depth: usize) -> Result<Datum> {
        self.values_left = self.values_left.checked_sub(1).ok_or_else(|| Error::data("the payload has too many values for its size"))?;
        if depth > MAX_DEPTH {
            return Err(Error::data(format_args!("the payload is nested more than {MAX_DEPTH} levels deep")));
        }
        match &self.avro.node(id).kind {
            Kind::Array(item) => {
                self.blocks(|this, index| this.value(*item, depth + 1).map_err(|error| error.within(index))).map(Datum::Array)
            }
            Kind::Map(values) => self.blocks(|this, _| this.entry(*values, depth)).map(Datum::Map),
            Kind::Record { fields, .. } => {
                let mut values = Vec::new();
                for field in fields {
                    let value = self.value(field.schema, depth + 1).map_err(|error| error.within(&field.name))?;
                    values.extend(self.keeps_values.then_some(value));
                }
                Ok(Datum::Record(values))
            }
            Kind::Union(branches) => {
                let index = self.index(branches.len(), "union branch")?;
                // A union never directly contains a union, so it does not count as a level.
                let value = self.value(branches[index], depth)?;
                Ok(if self.keeps_values { Datum::Union(index, Box::new(value)) } else { Datum::Null })
            }
            scalar => self.scalar(scalar),
        }
    }

    fn scalar(&mut self, kind: &Kind) -> Result<Datum> {
        let keeps_values = self.keeps_values;
        let bytes = |bytes: &[u8]| Datum::Bytes(if keeps_values { bytes.to_vec() } else { Vec::new() });
        Ok(match kind {
            Kind::Boolean => match self.array()? {
                [byte @ (0 | 1)] => Datum::Boolean(byte == 1),
                [byte] => return Err(Error::data(format_args!("{byte} is not a boolean"))),
            },
            Kind::Int => Datum::Int(read_long(&mut self.input)?.try_into().map_err(|_| Error::data("the number does not fit an int"))?),
            Kind::Long => Datum::Long(read_long(&mut self.input)?),
            Kind::Float => Datum::Float(f32::from_le_bytes(self.array()?)),
            Kind::Double => Datum::Double(f64::from_le_bytes(self.array()?)),
            Kind::Bytes => bytes(self.sized()?),
            Kind::Fixed { size, .. } => bytes(self.take(*size)?),
            Kind::String => self.text().map(|text| Datum::String(if keeps_values { text.to_owned() } else { String::new() }))?,
            Kind::Enum { symbols, .. } => Datum::Enum(self.index(symbols.len(), "enum symbol")?),
            Kind::Null | Kind::Array(_) | Kind::Map(_) | Kind::Union(_) | Kind::Record { .. } => Datum::Null,
        })
    }

    fn entry(&mut self, values: Id, depth: usize) -> Result<(String, Datum)> {
        let key = self.text()?;
        let value = self.value(values, depth + 1).map_err(|error| error.within(key))?;
        Ok((if self.keeps_values { key.to_owned() } else { String::new() }, value))
    }

    fn blocks<T>(&mut self, mut item: impl FnMut(&mut Self, usize) -> Result<T>) -> Result<Vec<T>> {
        let (mut items, mut index) = (Vec::new(), 0);
        loop {
            let count = read_long(&mut self.input)?;
            match count {
                0 => return Ok(items),
                // A negative count is followed by the block's size.
                ..0 => drop(read_long(&mut self.input)?),
                1.. => {}
            }
            for _ in 0..count.unsigned_abs() {
                let value = item(self, index)?;
                items.extend(self.keeps_values.then_some(value));
                index += 1;
            }
        }
    }

    fn index(&mut self, count: usize, what: &str) -> Result<usize> {
        let index = read_long(&mut self.input)?;
        usize::try_from(index).ok().filter(|index| *index < count).ok_or_else(|| Error::data(format_args!("there is no {what} {index}")))
    }

    fn text(&mut self) -> Result<&'a str> {
        str::from_utf8(self.sized()?).map_err(|_| Error::data("the string is not UTF-8"))
    }

    fn sized(&mut self) -> Result<&'a [u8]> {
        let length = read_long(&mut self.input)?;
        self.take(usize::try_from(length).map_err(|_| Error::data(format_args!("the length {length} is negative")))?)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.input.split_off(..length).ok_or_else(truncated)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| truncated())
    }
}

fn truncated() -> Error {
    Error::data("the payload ends inside the value")
}

/// An unsigned varint, as Protobuf has it too.
pub(crate) fn read_varint(input: &mut &[u8]) -> Result<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *input.split_off_first().ok_or_else(truncated)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 && (shift < 63 || byte < 2) {
            return Ok(number);
        }
    }
    Err(Error::data("a varint has more than 64 bits"))
}

pub(crate) fn read_long(input: &mut &[u8]) -> Result<i64> {
    read_varint(input).map(|zigzag| (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}

pub(crate) fn write_long(value: i64, out: &mut Vec<u8>) {
    prost::encoding::encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), out);
}

fn write_length(length: usize, out: &mut Vec<u8>) {
    write_long((length as u64).cast_signed(), out);
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_length(bytes.len(), out);
    out.extend_from_slice(bytes);
}

fn write_block<T>(items: &[T], out: &mut Vec<u8>, write: impl Fn(&T, &mut Vec<u8>) -> Result<()>) -> Result<()> {
    if !items.is_empty() {
        write_length(items.len(), out);
        items.iter().enumerate().try_for_each(|(index, item)| write(item, out).map_err(|error| error.within(index)))?;
    }
    write_length(0, out);
    Ok(())
}
