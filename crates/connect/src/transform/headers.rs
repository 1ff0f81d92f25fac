//! Transforms that add and remove headers.

use super::fields::Fields;
use super::{NULL_TO_DEFAULT, Sided, Transform, owned_list};
use crate::{Config, Data, Header, Key, Kind, Record, Result, Schema, Type};

pub(super) struct DropHeaders(Vec<String>);

impl DropHeaders {
    pub(super) const OPTIONS: &[Key] = &[Key::required("headers", Kind::List, "The names of the headers to remove.")];

    pub(super) fn new(config: &Config) -> Result<Self> {
        Ok(Self(owned_list(config, "headers")))
    }
}

impl Transform for DropHeaders {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        record.headers.retain(|header| !self.0.contains(&header.name));
        Ok(Some(record))
    }
}

pub(super) struct InsertHeader(Header);

impl InsertHeader {
    pub(super) const OPTIONS: &[Key] =
        &[Key::required("header", Kind::String, "The header's name."), Key::required("value.literal", Kind::String, "The header's value.")];

    pub(super) fn new(config: &Config) -> Result<Self> {
        let value = Data::new(Schema::new(Type::String), config.string("value.literal")?);
        Ok(Self(Header { name: config.string("header")?.to_owned(), value }))
    }
}

impl Transform for InsertHeader {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        record.headers.push(self.0.clone());
        Ok(Some(record))
    }
}

pub(super) struct HeaderFrom {
    /// Fields and the headers that they go to.
    pairs: Vec<(String, String)>,
    remove: bool,
    null_to_default: bool,
}

impl Sided for HeaderFrom {
    const NAME: &str = "HeaderFrom";
    const OPTIONS: &[Key] = &[
        Key::required("fields", Kind::List, "The fields to turn into headers."),
        Key::required("headers", Kind::List, "One header name for each field."),
        Key::required("operation", Kind::Choice(&["move", "copy"]), "Whether the fields are removed or kept."),
        NULL_TO_DEFAULT,
    ];

    fn new(config: &Config) -> Result<Self> {
        let (fields, headers) = (owned_list(config, "fields"), owned_list(config, "headers"));
        if fields.len() != headers.len() {
            return Err(config.invalid("headers", "as many names as in fields"));
        }
        let pairs = fields.into_iter().zip(headers).collect();
        Ok(Self { pairs, remove: config.is("operation", "move"), null_to_default: config.flag(NULL_TO_DEFAULT.name) })
    }

    fn apply(&self, data: Data, record: &mut Record) -> Result<Data> {
        let mut fields = Fields::of(data, self.null_to_default)?;
        for (field, header) in &self.pairs {
            record.headers.push(Header { name: header.clone(), value: fields.copy(field)? });
        }
        fields.entries.retain(|(name, _)| !self.remove || self.pairs.iter().all(|(field, _)| field != name));
        fields.into_data()
    }
}
