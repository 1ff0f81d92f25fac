//! How keys and values become bytes. The built-in encodings are those of Kafka's serdes.
#![expect(missing_docs, reason = "this file predates the lint")]

#[cfg(feature = "prost")]
mod protobuf;
#[cfg(feature = "schemas")]
mod registry;
mod topic;

use std::cell::Cell;
use std::ops::{Deref, DerefMut};

use fjall::Slice;
use serde::Serialize;
use serde::de::DeserializeOwned;

#[cfg(feature = "prost")]
pub use self::protobuf::{Prost, ProstCodec};
pub use self::topic::{CodecContext, Plain, TopicCodec};
pub(crate) use self::topic::{Nullable, Transcoder, decode_with, encode_with, transcoder};
use crate::{BoxError, Error, ErrorKind, Result};

/// A type that can be the key or value of a topic or a store.
///
/// | Type | Encoding |
/// | --- | --- |
/// | `String` | UTF-8 |
/// | `Vec<u8>` | The bytes themselves |
/// | `i16`, `i32`, `i64`, `u16`, `u32`, `u64`, `f32`, `f64` | Big-endian |
/// | `bool` | One byte, 0 or 1 |
/// | [`Json<T>`] | JSON, through serde |
/// | `Option<T>` | Null for `None`. Decoding a null as any other type is an error. |
/// | `()` | Null. Decoding ignores the input. |
///
/// Keys are compared and partitioned by their bytes, so equal keys must have equal encodings. An encoding that needs settings, the
/// topic or headers is a [`TopicCodec`].
pub trait Codec: Clone + 'static {
    /// Appends the encoding to `out`.
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), BoxError>;

    fn decode(bytes: &[u8]) -> Result<Self, BoxError>;

    /// The value that a null decodes to, if there is one.
    fn null() -> Option<Self> {
        None
    }

    /// Whether this value is written as null.
    fn is_null(&self) -> bool {
        false
    }

    /// How many leading bytes of an encoded key choose its partition. By default all do.
    fn partitioning_length(encoded: &[u8]) -> usize {
        encoded.len()
    }
}

/// Encodes any serde type as JSON. Encoding a NaN or an infinity is an error, because JSON has no such numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json<T>(pub T);

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Json<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Serialize + DeserializeOwned + Clone + 'static> Codec for Json<T> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), BoxError> {
        out.extend(milena_client::json::to_vec(&self.0)?);
        Ok(())
    }

    /// Skips a byte order mark, which the first line of a piped file may have.
    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        Ok(Self(serde_json::from_slice(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes))?))
    }
}

impl Codec for String {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), BoxError> {
        out.extend_from_slice(self.as_bytes());
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        Ok(str::from_utf8(bytes)?.to_owned())
    }
}

impl Codec for Vec<u8> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), BoxError> {
        out.extend_from_slice(self);
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        Ok(bytes.to_vec())
    }
}

macro_rules! big_endian {
    ($($number:ty),*) => {$(
        impl Codec for $number {
            fn encode(&self, out: &mut Vec<u8>) -> Result<(), BoxError> {
                out.extend_from_slice(&self.to_be_bytes());
                Ok(())
            }

            fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
                let wrong_size = |_| format!("expected {} bytes, found {}", size_of::<Self>(), bytes.len());
                Ok(Self::from_be_bytes(bytes.try_into().map_err(wrong_size)?))
            }
        }
    )*};
}

big_endian!(i16, i32, i64, u16, u32, u64, f32, f64);

impl Codec for bool {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), BoxError> {
        out.push(u8::from(*self));
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        match bytes {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err("expected one byte, 0 or 1".into()),
        }
    }
}

impl Codec for () {
    fn encode(&self, _: &mut Vec<u8>) -> Result<(), BoxError> {
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<Self, BoxError> {
        Ok(())
    }

    fn null() -> Option<Self> {
        Some(())
    }

    fn is_null(&self) -> bool {
        true
    }
}

impl<T: Codec> Codec for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), BoxError> {
        self.as_ref().map_or(Ok(()), |value| value.encode(out))
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        T::decode(bytes).map(Some)
    }

    fn null() -> Option<Self> {
        Some(None)
    }

    fn is_null(&self) -> bool {
        self.as_ref().is_none_or(T::is_null)
    }

    fn partitioning_length(encoded: &[u8]) -> usize {
        T::partitioning_length(encoded)
    }
}

/// Encodes `value`; `None` is null.
pub(crate) fn encode<T: Codec>(value: &T) -> Result<Option<Slice>> {
    if value.is_null() {
        return Ok(None);
    }
    build(&mut |out| value.encode(out)).map(Some).map_err(|error| failed("encode", std::any::type_name::<T>(), &error))
}

pub(crate) fn decode<T: Codec>(bytes: Option<&[u8]>) -> Result<T> {
    let decoded = match bytes {
        Some(bytes) => T::decode(bytes),
        None => T::null().ok_or_else(|| "it is null; use an Option to accept nulls".into()),
    };
    decoded.map_err(|error| failed("decode", std::any::type_name::<T>(), &error))
}

pub(crate) fn concat(parts: &[&[u8]]) -> Slice {
    let mut write = |out: &mut Vec<u8>| {
        parts.iter().for_each(|part| out.extend_from_slice(part));
        Ok(())
    };
    build(&mut write).expect("concatenation cannot fail")
}

/// Splits a big-endian `i64` off the end of `bytes`.
pub(crate) fn split_last_i64(bytes: &[u8]) -> Option<(&[u8], i64)> {
    bytes.split_last_chunk().map(|(rest, number)| (rest, i64::from_be_bytes(*number)))
}

/// Writes into a reused buffer. A short result is stored inline, so it costs no allocation.
fn build(write: &mut dyn FnMut(&mut Vec<u8>) -> Result<(), BoxError>) -> Result<Slice, BoxError> {
    thread_local!(static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) });
    let mut buffer = BUFFER.take();
    buffer.clear();
    let result = write(&mut buffer).map(|()| Slice::new(&buffer));
    BUFFER.set(buffer);
    result
}

#[cold]
fn failed(verb: &str, type_name: &str, error: &BoxError) -> Error {
    Error::new(ErrorKind::Processing, format!("cannot {verb} {type_name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check<T: Codec + PartialEq + std::fmt::Debug>(value: T, expected: Option<&[u8]>) {
        assert_eq!(encode(&value).unwrap().as_deref(), expected);
        assert_eq!(decode::<T>(expected).unwrap(), value);
    }

    #[test]
    fn primitives_use_kafkas_encodings() {
        check(-2_i16, Some(&[0xff, 0xfe]));
        check(258_i32, Some(&[0, 0, 1, 2]));
        check(258_i64, Some(&[0, 0, 0, 0, 0, 0, 1, 2]));
        check(1.5_f32, Some(&[0x3f, 0xc0, 0, 0]));
        check(1.5_f64, Some(&[0x3f, 0xf8, 0, 0, 0, 0, 0, 0]));
        check(true, Some(&[1]));
        check("é".to_owned(), Some(&[0xc3, 0xa9]));
        check(Some(String::new()), Some(&[]));
        check(None::<String>, None);
        check((), None);
        check(Json(vec![1, 2]), Some(b"[1,2]"));
    }

    #[test]
    fn malformed_input_is_an_error() {
        assert_eq!(decode::<i64>(Some(b"12")).unwrap_err().to_string(), "cannot decode i64: expected 8 bytes, found 2");
        assert!(decode::<String>(Some(&[0xff])).is_err());
        assert!(decode::<String>(None).unwrap_err().to_string().contains("use an Option"));
        assert!(decode::<bool>(Some(&[2])).is_err());
        assert!(decode::<Json<serde_json::Value>>(Some(&[b'['; 100_000])).is_err());
    }

    #[test]
    fn json_refuses_numbers_that_it_would_write_as_null() {
        #[derive(Clone, Serialize, serde::Deserialize)]
        enum Nested {
            Fields { values: std::collections::BTreeMap<String, (Option<f32>, Vec<f64>)> },
        }
        let nested = |single, double| Json(Nested::Fields { values: [("k".to_owned(), (single, vec![1.0, double]))].into() });
        for value in [nested(Some(f32::NAN), 0.0), nested(None, f64::INFINITY), nested(Some(0.0), f64::NEG_INFINITY)] {
            assert!(encode(&value).unwrap_err().to_string().contains("JSON has no number"));
        }
        assert_eq!(&*encode(&nested(None, 2.5)).unwrap().unwrap(), br#"{"Fields":{"values":{"k":[null,[1.0,2.5]]}}}"#);
        check(Json((u128::MAX, ())), Some(b"[340282366920938463463374607431768211455,null]"));
    }

    #[test]
    fn json_accepts_a_byte_order_mark_and_crlf() {
        assert_eq!(decode::<Json<i32>>(Some(b"\xef\xbb\xbf7\r\n")).unwrap(), Json(7));
    }
}
