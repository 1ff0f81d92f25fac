//! The interface of converters, which translate between [`Data`] and the bytes of a key, value or header.

use bytes::Bytes;

use crate::{Data, Result};

/// Serializes and deserializes one of a task's keys, values or headers.
pub trait Converter: Send + 'static {
    /// Appends the serialized `data` to `out`. What it appended before an error is discarded.
    fn encode(&mut self, topic: &str, data: &Data, out: &mut Vec<u8>) -> Result<Encoded>;

    /// `None` is a null key or value.
    fn decode(&mut self, topic: &str, bytes: Option<Bytes>) -> Result<Data>;

    /// Tells the converter what it converts, before any other call. An error refuses the configuration.
    fn assign(&mut self, _role: Role) -> Result<()> {
        Ok(())
    }

    /// Decodes a key or value, with the names and values of its record's headers. By default it calls [`decode`](Self::decode).
    fn decode_with_headers<'a>(
        &mut self,
        topic: &str,
        bytes: Option<Bytes>,
        _headers: &mut dyn Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<Data> {
        self.decode(topic, bytes)
    }
}

/// The part of a record that a [`Converter`] converts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Keys.
    Key,
    /// Values.
    Value,
    /// The values of headers.
    Header,
}

/// Distinguishes null from zero bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoded {
    /// The key, value or header is null.
    Null,
    /// It consists of the appended bytes, of which there may be none.
    Written,
}
