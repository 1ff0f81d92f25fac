//! Copies JSON values without interpreting them, so that numbers and the order of fields stay as the caller wrote them.

use milena_schema::MAX_DEPTH;
use serde_json::value::RawValue;

use crate::failure::{Code, Result};

/// `http.proxy.json.keys`: how the strings in a JSON key are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strings {
    Verbatim,
    /// As Jackson writes them in Confluent's proxy: with the escapes that JSON requires, and surrogate pairs above U+FFFF.
    Canonical,
}

/// The text of `value` without the white space between its tokens. Fails beyond the limit on nesting.
pub(crate) fn compact(value: &RawValue, strings: Strings) -> Result<String> {
    let text = value.get();
    let bytes = text.as_bytes();
    let mut out = String::with_capacity(text.len());
    let mut copied = 0;
    let mut depth = 0;
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => {
                let end = closing_quote(text, at + 1);
                if strings == Strings::Canonical {
                    out.push_str(&text[copied..at]);
                    write_canonical(&text[at..=end], &mut out)?;
                    copied = end + 1;
                }
                at = end;
            }
            b'[' | b'{' if depth == MAX_DEPTH => {
                return Err(Code::Invalid.because(format_args!("is nested more than {MAX_DEPTH} levels deep")));
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            b' ' | b'\t' | b'\n' | b'\r' => {
                out.push_str(&text[copied..at]);
                copied = at + 1;
            }
            _ => {}
        }
        at += 1;
    }
    out.push_str(&text[copied..]);
    Ok(out)
}

fn write_canonical(literal: &str, out: &mut String) -> Result<()> {
    let content: String = serde_json::from_str(literal).map_err(|_| Code::Invalid.because("has a string with an unpaired surrogate"))?;
    out.push('"');
    for character in content.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            ..' ' | '\u{10000}'.. => out.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04X}"))),
            _ => out.push(character),
        }
    }
    out.push('"');
    Ok(())
}

/// The index of the quote that ends the string whose contents begin at `start`.
fn closing_quote(text: &str, start: usize) -> usize {
    let is_escaped = |at: usize| text.as_bytes()[start..at].iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
    text[start..].match_indices('"').map(|(index, _)| start + index).find(|at| !is_escaped(*at)).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn compacted(text: &str) -> Result<String> {
        compact(serde_json::from_str(text).unwrap(), Strings::Verbatim)
    }

    fn random_value(random: &mut fastrand::Rng, depth: u8) -> Value {
        let text = |random: &mut fastrand::Rng| {
            (0..random.u8(..6)).map(|_| random.choice(['\\', '"', ' ', '[', '}', '\n', 'é']).unwrap()).collect()
        };
        match random.u8(..if depth == 0 { 2 } else { 4 }) {
            0 => json!(random.i64(..)),
            1 => Value::String(text(random)),
            2 => (0..random.u8(..4)).map(|_| random_value(random, depth - 1)).collect(),
            _ => Value::Object((0..random.u8(..4)).map(|_| (text(random), random_value(random, depth - 1))).collect()),
        }
    }

    #[test]
    fn an_indented_value_becomes_its_compact_form() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..5000 {
            let value = random_value(&mut random, 4);
            assert_eq!(compacted(&format!("{value:#}")).unwrap(), value.to_string());
        }
    }

    #[test]
    fn numbers_and_the_order_of_fields_stay() {
        let text = r#"{"z":1.10,"a":123456789012345678901234567890,"m":1E400,"z":-0}"#;
        assert_eq!(compacted(&text.replace(',', " ,\r\n\t")).unwrap(), text);
    }

    #[test]
    fn canonical_strings_have_one_spelling() {
        let canonical = |text| compact(serde_json::from_str(text).unwrap(), Strings::Canonical);
        let spelled = r#"{"Z\u00fc": ["\/\u0026 \ud83d\ude00😀", 1.10, "\u0022\u005c\u000a\u001f"], "a": ""}"#;
        let expected = r#"{"Zü":["/& \uD83D\uDE00\uD83D\uDE00",1.10,"\"\\\n\u001F"],"a":""}"#;
        assert_eq!(canonical(spelled).unwrap(), expected);
        assert_eq!(canonical(expected).unwrap(), expected);
        assert_eq!(canonical(r#""\ud83d""#).unwrap_err().code, Code::Invalid);
    }

    #[test]
    fn nesting_is_limited() {
        let nested = |depth| compacted(&["[".repeat(depth), "]".repeat(depth)].concat());
        assert!(nested(MAX_DEPTH).is_ok());
        assert_eq!(nested(MAX_DEPTH + 1).unwrap_err().code, Code::Invalid);
        assert_eq!(nested(1_000_000).unwrap_err().code, Code::Invalid);
    }
}
