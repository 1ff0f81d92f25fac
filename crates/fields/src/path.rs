//! Finds the fields that a path such as `value.items[*].sku` names. Budget: one pass over the document, and no allocation for an object.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::{Contents, Headers};

#[derive(Debug, Clone)]
pub(crate) struct Path {
    pub(crate) root: Root,
    pub(crate) steps: Vec<Step>,
    /// Written as `int(ROOT)`. Such a path has no steps.
    pub(crate) is_integer: bool,
}

#[derive(Debug, Clone)]
pub(crate) enum Root {
    Key,
    Value,
    /// The last header with this name.
    Header(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Name(String),
    Index(usize),
    AnyElement,
}

impl Path {
    /// The bytes in which the steps begin.
    pub(crate) fn root<'a>(&self, [key, value]: Contents<'a>, headers: Headers<'a>) -> Option<&'a [u8]> {
        match &self.root {
            Root::Key => key,
            Root::Value => value,
            Root::Header(wanted) => headers.iter().rfind(|(name, _)| *name == wanted.as_bytes())?.1,
        }
    }

    /// Calls `accepts` with the JSON text of each field until it returns true. `None` if `root` is not JSON.
    pub(crate) fn any<'a>(&self, root: &'a [u8], accepts: &mut dyn FnMut(&'a str) -> bool) -> Option<bool> {
        let text = str::from_utf8(root).ok()?;
        any_field(text.strip_prefix('\u{feff}').unwrap_or(text), &self.steps, accepts).ok()
    }
}

/// Reads a signed big-endian integer of four or eight bytes, as Java writes it.
pub fn integer(bytes: &[u8]) -> Option<i64> {
    let narrow = bytes.try_into().map(i32::from_be_bytes).map(i64::from);
    narrow.or_else(|_| bytes.try_into().map(i64::from_be_bytes)).ok()
}

/// Validates all of `json` before it descends.
fn any_field<'a>(json: &'a str, steps: &[Step], accepts: &mut dyn FnMut(&'a str) -> bool) -> serde_json::Result<bool> {
    let Some((step, rest)) = steps.split_first() else { return Ok(accepts(serde_json::from_str::<&RawValue>(json)?.get())) };
    let descend = |child: &'a RawValue| any_field(child.get(), rest, accepts).unwrap_or(false);
    let elements = || serde_json::from_str::<Vec<&RawValue>>(json).map(Vec::into_iter);
    match (step, json.trim_ascii_start().as_bytes().first()) {
        (Step::Name(name), Some(b'{')) => {
            let mut deserializer = serde_json::Deserializer::from_str(json);
            let member = deserializer.deserialize_map(Member(name))?;
            deserializer.end()?;
            Ok(member.is_some_and(descend))
        }
        (Step::Index(index), Some(b'[')) => Ok(elements()?.nth(*index).is_some_and(descend)),
        (Step::AnyElement, Some(b'[')) => Ok(elements()?.any(descend)),
        _ => serde_json::from_str::<IgnoredAny>(json).map(|_| false),
    }
}

/// Finds the last member of an object that has this name.
struct Member<'a>(&'a str);

impl<'de> Visitor<'de> for Member<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(is_wanted) = members.next_key_seed(IsNamed(self.0))? {
            if is_wanted {
                found = Some(members.next_value()?);
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}

/// Compares a member's name without copying it.
struct IsNamed<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for IsNamed<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for IsNamed<'_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a name")
    }

    fn visit_str<E>(self, name: &str) -> Result<bool, E> {
        Ok(name == self.0)
    }
}
