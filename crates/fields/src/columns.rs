//! A choice of fields, such as `key, value.customer.name, value.items[*].sku`.

use serde_json::Value;

use crate::parser::{Parser, token};
use crate::path::{Path, Step, integer};
use crate::{Contents, Headers};

const MAX_COLUMNS: usize = 32;

/// One entry of a list of fields.
#[derive(Debug, Clone)]
pub struct Column {
    name: String,
    /// `None` for one of the caller's own names.
    path: Option<Path>,
}

impl Column {
    /// Parses paths that commas separate. The list may also have `own_names`, whose values the caller supplies.
    pub fn parse_list(text: &str, own_names: &[&str]) -> Result<Vec<Self>, String> {
        let mut parser = Parser { rest: text, subject: "list of fields" };
        let mut columns: Vec<Self> = Vec::new();
        while columns.len() < MAX_COLUMNS {
            let start = parser.rest;
            let word = start.split(',').next().unwrap_or_default();
            let path = if own_names.contains(&word.trim()) {
                parser.rest = &start[word.len()..];
                None
            } else {
                Some(parser.path()?)
            };
            let name = start[..start.len() - parser.rest.len()].trim().to_owned();
            if columns.iter().any(|column| column.name == name) {
                return Err(format!("the list of fields has {name} twice"));
            }
            columns.push(Self { name, path });
            if parser.rest.trim().is_empty() {
                return Ok(columns);
            }
            parser.expect(token!(r"^\s*(,)"), "a comma")?;
        }
        Err(format!("a list may have at most {MAX_COLUMNS} fields"))
    }

    /// The entry as it was written.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// [`Column::json_with_headers`] for a record without headers.
    pub fn json(&self, contents: Contents<'_>) -> Option<String> {
        self.json_with_headers(contents, &[])
    }

    /// The field as compact JSON, or `None` if the record lacks it.
    ///
    /// A path with `[*]` gives an array. A whole key, value or header that is not JSON gives a string, which is in
    /// hexadecimal unless the bytes are UTF-8.
    pub fn json_with_headers<'a>(&self, contents: Contents<'a>, headers: Headers<'a>) -> Option<String> {
        let path = self.path.as_ref()?;
        let root = path.root(contents, headers)?;
        if path.is_integer {
            return integer(root).map(|number| number.to_string());
        }
        let mut found = Vec::new();
        path.any(root, &mut |field| {
            found.push(compact(field));
            false
        });
        if found.is_empty() {
            return path.steps.is_empty().then(|| Value::from(text_or_hex(root)).to_string());
        }
        if path.steps.contains(&Step::AnyElement) { Some(format!("[{}]", found.join(","))) } else { found.pop() }
    }
}

fn text_or_hex(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => format!("0x{}", hex::encode(bytes)),
    }
}

/// Removes the white space between the tokens of valid JSON. Numbers, escapes and the order of members stay as they are.
pub fn compact(json: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut text = json.to_owned();
    text.retain(|character| {
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    });
    text
}

/// The content of a JSON string, or any other JSON as it is.
pub fn plain_text(json: String) -> String {
    if json.starts_with('"') { serde_json::from_str(&json).unwrap_or(json) } else { json }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn columns_keep_digits_and_collect_elements() {
        let value = br#"{"id": 1, "i\u0064": 9007199254740993.10, "a,b": null, "items": [{"sku": "A 1"}, {}, {"sku": [ 2 ]}]}"#;
        let columns = Column::parse_list("key, offset ,value.id,value['a,b'],value.items[*].sku,value.no", &["offset"]).unwrap();
        let cells = Vec::from_iter(columns.iter().map(|column| column.json([Some(b"k"), Some(value)]).unwrap_or_default()));
        assert_eq!(cells, ["\"k\"", "", "9007199254740993.10", "null", r#"["A 1",[2]]"#, ""]);
        assert_eq!(columns[1].name(), "offset");
        assert_eq!(columns[0].json([Some(b"caf\xe9"), None]).unwrap(), "\"0x636166e9\"");
        let keys = std::collections::BTreeSet::from_iter((0..1000_i64).map(|key| columns[0].json([Some(&key.to_be_bytes()), None])));
        assert_eq!(keys.len(), 1000, "different keys print differently");
    }

    #[test]
    fn filters_and_columns_read_the_last_header_of_a_name() {
        let headers: Headers<'_> = &[
            (b"a.b", Some(b"old")),
            (b"a.b", Some(b"new")),
            (b"n", Some(b"3")),
            (b"x y", Some(br#"{"id":7}"#)),
            (b"raw", Some(b"\xff\x01")),
        ];
        let columns = Column::parse_list("headers.a.b, headers['x y'].id, headers.raw, headers.none", &[]).unwrap();
        let cells = Vec::from_iter(columns.iter().map(|column| column.json_with_headers([None, None], headers).unwrap_or_default()));
        assert_eq!(cells, ["\"new\"", "7", "\"0xff01\"", ""]);
        for (text, is_match) in [
            ("headers.a.b == new and headers.n > 2 and headers.n == '3' and headers.none missing", true),
            ("headers.a.b == old or headers.none exists or headers['x y'].id != 7", false),
        ] {
            let verdict = crate::FieldFilter::parse(text).unwrap().examine_with_headers([None, None], [None, None], headers);
            assert_eq!(verdict == crate::Verdict::Match, is_match, "{text}");
        }
        for list in ["headers", "headers[0]", "headers.", "headers['a'"] {
            assert!(Column::parse_list(list, &[]).is_err(), "{list}");
        }
    }

    #[test]
    fn binary_integers_are_read_on_request() {
        let key = i64::MIN.to_be_bytes();
        let contents = [Some(&key[..]), None];
        let headers: Headers<'_> = &[(b"a-b", Some(b"\0\0\0\x03")), (b"minus", Some(b"\xff\xff\xff\xfe")), (b"short", Some(b"3"))];
        let columns = Column::parse_list("int(key), int( headers.a-b ), int(headers['minus']), int(headers.short)", &[]).unwrap();
        let cells = Vec::from_iter(columns.iter().map(|column| column.json_with_headers(contents, headers).unwrap_or_default()));
        assert_eq!(cells, ["-9223372036854775808", "3", "-2", ""]);
        for (text, is_match) in [
            ("int(headers.a-b) > 2 and int(key) < -9223372036854775807 and int(headers.short) missing", true),
            ("headers.a-b > 2 or int(headers.a-b) != 3 or int(headers.short) != 0 or int(value) exists", false),
        ] {
            let verdict = crate::FieldFilter::parse(text).unwrap().examine_with_headers(contents, contents, headers);
            assert_eq!(verdict == crate::Verdict::Match, is_match, "{text}");
        }
        assert!(Column::parse_list("int(value.id)", &[]).is_err() && Column::parse_list("int(key", &[]).is_err());
    }

    #[test]
    fn invalid_lists_are_refused() {
        let long = Vec::from_iter((0..=MAX_COLUMNS).map(|index| format!("value[{index}]"))).join(",");
        for (list, part) in [("id", "at `id`"), ("key,", "ends early"), ("key value", "a comma"), ("key, key", "twice"), (&long, "at most")]
        {
            assert!(Column::parse_list(list, &[]).unwrap_err().contains(part), "{list}");
        }
    }

    fn documents() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![any::<i64>().prop_map(Value::from), "[ \"\\\\é\n]{0,4}".prop_map(Value::from)];
        leaf.prop_recursive(3, 30, 3, |inner| {
            let object = prop::collection::btree_map("[ab]", inner.clone(), 0..3).prop_map(Value::from_iter);
            prop_oneof![object, prop::collection::vec(inner, 0..3).prop_map(Value::from)]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), cases: 1000, ..Default::default() })]
        #[test]
        fn a_column_agrees_with_a_parsed_tree(document in documents(), steps in r"(\.a|\.b|\[0\]|\[1\]){1,2}", tail in "[ }x]?") {
            let text = format!("{document:#}{tail}");
            let pointer = steps.replace(['.', '['], "/").replace(']', "");
            let expected = serde_json::from_str::<Value>(&text).ok().and_then(|tree| Some(tree.pointer(&pointer)?.to_string()));
            let columns = Column::parse_list(&format!("value{steps}"), &[]).unwrap();
            prop_assert_eq!(columns[0].json([None, Some(text.as_bytes())]), expected);
        }
    }
}
