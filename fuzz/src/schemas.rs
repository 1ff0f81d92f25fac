//! Schemas and payloads of the schema registry.

use milena_schema::{Format, Policy, Schema};

/// A byte that selects the format, a schema's text, and after a zero byte a payload.
pub fn schemas(input: &[u8]) {
    let Some((selector, rest)) = input.split_first() else { return };
    let format = [Format::Avro, Format::Protobuf, Format::Json][usize::from(*selector) % 3];
    let mut parts = rest.splitn(2, |byte| *byte == 0);
    let (text, payload) = (String::from_utf8_lossy(parts.next().unwrap_or_default()), parts.next().unwrap_or_default());
    drop(Schema::parse_stored(format, &text, &[]).map(|schema| (schema.normalized_text(), schema.validate(payload, &[]))));
    let Ok(schema) = Schema::parse(format, &text, &[]) else { return };
    let stored = Schema::parse_stored(format, &schema.text(), &[]).expect("the stored text can be read");
    assert_eq!(stored.text(), schema.text(), "the stored text is stable");
    assert!(stored.incompatibilities(&schema, Policy::Strict).iter().all(|finding| finding.rule == "TOO_COMPLEX"));
    if schema.validate(payload, &[]).is_ok() {
        drop(schema.decode_json(payload, &[]));
    }
}
