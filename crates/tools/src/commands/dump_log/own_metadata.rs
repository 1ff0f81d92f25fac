//! The values of Milena's metadata log. Each is a list of metadata records; `engine/metadata/record/codec` defines the format.

use milena_protocol::Cursor;

use crate::records::Family;

/// The first byte of a list. A value of Kafka's log begins with 1.
const LIST: u8 = 2;
/// The start of a record that only Milena has. JSON follows.
const OWN_PREFIX: [u8; 4] = [1, 0x90, 0x4e, 0];

/// A JSON array of the records in `value`. `None` if the value is not such a list.
pub(super) fn describe(family: &Family, value: &[u8]) -> Option<Result<String, String>> {
    value.strip_prefix(&[LIST]).map(|list| describe_list(family, list))
}

fn describe_list(family: &Family, mut rest: &[u8]) -> Result<String, String> {
    let mut records = Vec::new();
    for _ in 0..take_length(&mut rest)? {
        let length = take_length(&mut rest)?;
        let record = rest.split_off(..length).ok_or("a metadata record is incomplete")?;
        records.push(match record.strip_prefix(&OWN_PREFIX) {
            Some(json) => format!(r#"{{"type":"MILENA_RECORD","version":0,"data":{}}}"#, String::from_utf8_lossy(json)),
            None => family.metadata(record)?,
        });
    }
    Ok(format!("[{}]", records.join(",")))
}

fn take_length(bytes: &mut &[u8]) -> Result<usize, String> {
    let mut cursor = Cursor::new(bytes);
    let length = cursor.uvarint();
    cursor.check().map_err(|error| error.to_string())?;
    *bytes = cursor.rest();
    usize::try_from(length).map_err(|error| error.to_string())
}
