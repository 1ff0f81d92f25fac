//! Estimates the memory and work that a schema needs, so that a process with other duties can refuse it beforehand.
//!
//! For Milena's registry and console; not a stable interface.

use crate::json_schema::{BOUNDED_BACKTRACKS, JsonSchema};
use crate::{Error, ErrorKind, Format, Result, Schema, Source};

/// The most memory that parsing one schema with its references may need.
pub const MAX_PARSED_BYTES: usize = 48 << 20;
/// The most memory that the compiled patterns of one JSON Schema may need.
const MAX_PATTERN_BYTES: usize = 32 << 20;
/// Building a validator takes quadratic time in their number.
const MAX_REFS: usize = 5000;
/// The most pairs of a JSON value and a subschema that validating one payload may visit.
const MAX_VALIDATION_STEPS: usize = 50_000_000;
/// The most times that the patterns may backtrack for one payload.
const MAX_BACKTRACKS: usize = 500_000_000;
/// Each time that it backtracks, a pattern can read its string again. Reading this many bytes costs as much as backtracking.
const BYTES_PER_BACKTRACK: usize = 16;

/// The memory for parsing `text` with `references`. It fails beyond [`MAX_PARSED_BYTES`], or if that would take too long.
pub fn of_parsing(format: Format, text: &str, references: &[Source<'_>]) -> Result<usize> {
    let texts = || references.iter().map(|source| source.text).chain([text]);
    if format == Format::Json && texts().map(|text| text.matches("$ref\"").count()).sum::<usize>() > MAX_REFS {
        return Err(Error::new(ErrorKind::TooLarge, format_args!("a schema with its references may have at most {MAX_REFS} `$ref`s")));
    }
    let bytes = texts().map(|text| of_text(format, text)).sum();
    within(bytes, MAX_PARSED_BYTES, "parsing the schema with its references")
}

/// The memory that validating payloads needs in addition. It fails beyond a limit.
pub fn of_validator(schema: &Schema) -> Result<usize> {
    within(schema.as_json().map_or(0, |json| json.pattern_bytes()), MAX_PATTERN_BYTES, "compiling the schema's patterns")
}

/// As [`Schema::validate`], but fails if that could take too long.
pub fn validate(schema: &Schema, payload: &[u8], indexes: &[usize]) -> Result<()> {
    let Some(json) = schema.as_json() else { return schema.validate(payload, indexes) };
    check_subschemas(json, payload)?;
    check_backtracking(json, payload)?;
    json.validate_bounded(payload)
}

fn check_subschemas(json: &JsonSchema, payload: &[u8]) -> Result<()> {
    let width = json.expansion()?;
    if payload.len() * width <= MAX_VALIDATION_STEPS || count(payload, b",[{") * width <= MAX_VALIDATION_STEPS {
        return Ok(());
    }
    let most = MAX_VALIDATION_STEPS / width;
    Err(Error::new(ErrorKind::TooLarge, format_args!("{width} subschemas apply to one value, so a payload may have at most {most} values")))
}

/// It assumes that every string and member name meets as many of the patterns as can apply to one value.
fn check_backtracking(json: &JsonSchema, payload: &[u8]) -> Result<()> {
    if json.backtracking_patterns() == 0 {
        return Ok(());
    }
    // Subschemas can repeat one pattern.
    let most = MAX_BACKTRACKS / BOUNDED_BACKTRACKS / json.expansion()?.max(json.backtracking_patterns());
    let units = count(payload, b"\"") / 2 + payload.len() / BYTES_PER_BACKTRACK;
    if units <= most {
        return Ok(());
    }
    let limit = format_args!("its strings plus its bytes divided by {BYTES_PER_BACKTRACK} may be at most {most}, and are {units}");
    Err(Error::new(ErrorKind::TooLarge, format_args!("the payload is too large for patterns with lookarounds or backreferences: {limit}")))
}

fn of_text(format: Format, text: &str) -> usize {
    let bytes = text.as_bytes();
    let parts = match format {
        Format::Avro => count(bytes, b",[{") * 150,
        Format::Json => count(bytes, b",[{") * 300,
        Format::Protobuf if text.contains([';', '{']) => count(bytes, b";{") * 2500 + count(bytes, b",:") * 600,
        // A descriptor in base64.
        Format::Protobuf => bytes.len() * 150,
    };
    bytes.len() * 4 + parts
}

fn count(bytes: &[u8], marks: &[u8]) -> usize {
    bytes.iter().filter(|byte| marks.contains(byte)).count()
}

fn within(bytes: usize, limit: usize, action: &str) -> Result<usize> {
    if bytes <= limit {
        return Ok(bytes);
    }
    Err(Error::new(ErrorKind::TooLarge, format_args!("{action} would need more than {} MiB of memory", limit >> 20)))
}
