//! Rewrites what Confluent's registry accepts and the validator refuses, into a schema with the same meaning.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Map, Value};

/// Their values are data.
const DATA: [&str; 4] = ["const", "default", "enum", "examples"];
/// Their members are named by the author.
const MAPS: [&str; 6] = ["properties", "patternProperties", "definitions", "$defs", "dependencies", "dependentSchemas"];
/// What a URL cannot contain, besides characters outside ASCII.
const UNSAFE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');

/// Rewrites every object that could be a subschema, because a `$ref` may point anywhere. `pattern` returns what replaces a pattern.
pub(super) fn rewrite(value: &mut Value, pattern: &mut dyn FnMut(&str) -> String) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| rewrite(item, pattern)),
        Value::Object(members) => {
            rewrite_keywords(members, pattern);
            for (name, member) in members.iter_mut().filter(|(name, _)| !DATA.contains(&name.as_str())) {
                match member {
                    Value::Object(named) if MAPS.contains(&name.as_str()) => named.values_mut().for_each(|it| rewrite(it, pattern)),
                    _ => rewrite(member, pattern),
                }
            }
        }
        _ => {}
    }
}

fn rewrite_keywords(members: &mut Map<String, Value>, pattern: &mut dyn FnMut(&str) -> String) {
    members.retain(|name, value| match name.as_str() {
        // An object may be the target of a `$ref`.
        "examples" | "title" | "description" | "$comment" | "deprecated" | "readOnly" | "writeOnly" => value.is_object(),
        "required" => value.as_array().is_none_or(|names| !names.is_empty()),
        _ => true,
    });
    if let Some(Value::Array(names)) = members.get_mut("required") {
        names.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
        names.dedup();
    }
    if let Some(Value::String(url)) = members.get_mut("$ref") {
        *url = utf8_percent_encode(url, UNSAFE).to_string();
    }
    if let Some(Value::String(text)) = members.get_mut("pattern") {
        *text = pattern(text);
    }
    if let Some(Value::Object(named)) = members.get_mut("patternProperties") {
        *named = std::mem::take(named).into_iter().map(|(text, schema)| (pattern(&text), schema)).collect();
    }
}
