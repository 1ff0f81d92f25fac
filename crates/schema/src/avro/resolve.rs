//! Converts a value from its writer's schema to a reader's, by Avro's rules of schema resolution.

use std::collections::HashSet;

use super::compat::{is_promotable, names_match};
use super::times::Temporal;
use super::{Avro, Datum, Field, Id, Kind};
use crate::json::Json;
use crate::{Error, Result};

struct Resolution<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
}

impl Avro {
    /// `datum` has the schema `writer`. The result has this one.
    pub(crate) fn resolve(&self, writer: &Self, datum: Datum) -> Result<Datum> {
        Resolution { reader: self, writer }.value(self.root, writer.root, datum)
    }

    /// Whether resolution renames, fills in or converts any value of `writer`. Otherwise the value as it was written means the same.
    pub(crate) fn reinterprets(&self, writer: &Self) -> bool {
        let resolution = Resolution { reader: self, writer };
        let mut pending = vec![(self.root, writer.root)];
        let mut seen = HashSet::new();
        while let Some((reader, written)) = pending.pop() {
            if seen.insert((reader, written)) && resolution.reinterprets(reader, written, &mut pending) {
                return true;
            }
        }
        false
    }
}

impl Resolution<'_> {
    /// Checks one pair of nodes, and adds the pairs within it to `pending`.
    fn reinterprets(&self, reader: Id, writer: Id, pending: &mut Vec<(Id, Id)>) -> bool {
        let (ours, theirs) = (self.reader.node(reader), self.writer.node(writer));
        match (&ours.kind, &theirs.kind) {
            (_, Kind::Union(branches)) => pending.extend(branches.iter().map(|branch| (reader, *branch))),
            (Kind::Union(branches), written) => {
                pending.extend(self.reader.branch_for(branches, written).map(|index| (branches[index], writer)))
            }
            (Kind::Array(ours), Kind::Array(theirs)) | (Kind::Map(ours), Kind::Map(theirs)) => pending.push((*ours, *theirs)),
            (Kind::Record { fields, .. }, Kind::Record { fields: written, .. }) if names_match(&ours.kind, &theirs.kind) => {
                for field in fields {
                    let has_value = field.default.as_ref().is_some_and(|default| *default != Json::Null);
                    match written.iter().find(|other| other.name == field.name) {
                        Some(source) => pending.push((field.schema, source.schema)),
                        None if has_value || written.iter().any(|other| field.aliases.contains(&other.name)) => return true,
                        None => {}
                    }
                }
            }
            _ => return Temporal::of(ours).and(Temporal::of(theirs)).is_some() && ours.logical_type() != theirs.logical_type(),
        }
        false
    }

    /// The recursion follows `datum`, whose depth the decoder has bounded.
    fn value(&self, reader: Id, writer: Id, datum: Datum) -> Result<Datum> {
        let (ours, theirs) = (self.reader.node(reader), self.writer.node(writer));
        let mismatch = || Error::data(format_args!("{} cannot read {}", ours.kind.branch_name(), theirs.kind.branch_name()));
        let changed = || {
            let [ours, theirs] = [ours, theirs].map(|node| node.logical_type().unwrap_or_default());
            Error::data(format_args!("a {ours} cannot hold the {theirs} that was written"))
        };
        Ok(match (&ours.kind, &theirs.kind, datum) {
            (_, Kind::Union(branches), Datum::Union(index, datum)) => self.value(reader, branches[index], *datum)?,
            (Kind::Union(branches), written, datum) => {
                let index = self.reader.branch_for(branches, written).ok_or_else(mismatch)?;
                Datum::Union(index, Box::new(self.value(branches[index], writer, datum)?))
            }
            (ours, theirs, _) if !is_promotable(theirs, ours) || !names_match(ours, theirs) => return Err(mismatch()),
            // The same bytes would be another number.
            _ if ours.decimal().zip(theirs.decimal()).is_some_and(|(ours, theirs)| ours.1 != theirs.1) => return Err(mismatch()),
            (Kind::Fixed { size, .. }, Kind::Fixed { size: written, .. }, _) if size != written => return Err(mismatch()),
            (Kind::Record { fields, .. }, Kind::Record { fields: written, .. }, Datum::Record(values)) => {
                self.record(fields, written, values)?
            }
            (Kind::Enum { symbols, default, .. }, Kind::Enum { symbols: written, .. }, Datum::Enum(index)) => {
                let position = |name: &String| symbols.iter().position(|symbol| symbol == name);
                let unknown = || Error::data(format_args!("the enum has neither the symbol {} nor a default", written[index]));
                Datum::Enum(position(&written[index]).or_else(|| position(default.as_ref()?)).ok_or_else(unknown)?)
            }
            (Kind::Array(ours), Kind::Array(theirs), Datum::Array(items)) => {
                Datum::Array(items.into_iter().map(|item| self.value(*ours, *theirs, item)).collect::<Result<_>>()?)
            }
            (Kind::Map(ours), Kind::Map(theirs), Datum::Map(entries)) => {
                let resolve = |(key, value)| Ok((key, self.value(*ours, *theirs, value)?));
                Datum::Map(entries.into_iter().map(resolve).collect::<Result<_>>()?)
            }
            (kind, _, datum) => match (Temporal::of(ours).zip(Temporal::of(theirs)), promote(kind, datum)?) {
                (Some((unit, written)), Datum::Long(count)) => Datum::Long(unit.convert(written, count).ok_or_else(changed)?),
                (Some((unit, written)), Datum::Int(count)) if unit.convert(written, count.into()) != Some(count.into()) => {
                    return Err(changed());
                }
                (_, datum) => datum,
            },
        })
    }

    fn record(&self, fields: &[Field], written: &[Field], values: Vec<Datum>) -> Result<Datum> {
        let source_of = |(index, field): (usize, &Field)| {
            if written.get(index).is_some_and(|same| same.name == field.name) {
                return Some(index);
            }
            [&field.name].into_iter().chain(&field.aliases).find_map(|name| written.iter().position(|other| other.name == *name))
        };
        let sources = Vec::from_iter(fields.iter().enumerate().map(source_of));
        // An alias can give two fields the same source.
        let mut uses = vec![0; values.len()];
        sources.iter().flatten().for_each(|source| uses[*source] += 1);
        let (mut values, mut resolved) = (values, Vec::with_capacity(fields.len()));
        for (field, source) in fields.iter().zip(sources) {
            let value = match (source, &field.default) {
                (Some(source), _) => {
                    uses[source] -= 1;
                    let value = if uses[source] > 0 { values[source].clone() } else { std::mem::replace(&mut values[source], Datum::Null) };
                    self.value(field.schema, written[source].schema, value)
                }
                (None, Some(default)) => self.reader.read_default(field.schema, default),
                (None, None) => Err(Error::data("the writer has no such field, and it has no default")),
            };
            resolved.push(value.map_err(|error| error.within(&field.name))?);
        }
        Ok(Datum::Record(resolved))
    }
}

/// As in Java, an integer is rounded to the nearest floating-point number.
fn promote(kind: &Kind, datum: Datum) -> Result<Datum> {
    Ok(match (kind, datum) {
        (Kind::Long, Datum::Int(number)) => Datum::Long(number.into()),
        (Kind::Float, Datum::Int(number)) => Datum::Float(number as f32),
        (Kind::Float, Datum::Long(number)) => Datum::Float(number as f32),
        (Kind::Double, Datum::Int(number)) => Datum::Double(number.into()),
        (Kind::Double, Datum::Long(number)) => Datum::Double(number as f64),
        (Kind::Double, Datum::Float(number)) => Datum::Double(number.into()),
        (Kind::Bytes, Datum::String(text)) => Datum::Bytes(text.into_bytes()),
        (Kind::String, Datum::Bytes(bytes)) => Datum::String(String::from_utf8(bytes).map_err(|_| Error::data("the bytes are not UTF-8"))?),
        (_, datum) => datum,
    })
}
