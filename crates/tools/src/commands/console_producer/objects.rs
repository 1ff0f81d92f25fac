//! Splits a file into its JSON objects, which may span lines, with bounded memory.

use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::lines::Line;

#[derive(Default)]
pub(super) struct Objects {
    buffer: Vec<u8>,
    /// Where the next object starts.
    start: usize,
    /// Where the last whole line ends. A number that is cut off would seem invalid instead of incomplete.
    complete: usize,
    has_ended: bool,
}

impl Objects {
    pub(super) fn push(&mut self, bytes: &[u8], has_ended: bool) {
        self.buffer.drain(..self.start);
        self.complete -= std::mem::take(&mut self.start);
        let whole = if has_ended { Some(bytes.len()) } else { bytes.iter().rposition(|byte| *byte == b'\n') };
        self.complete = whole.map_or(self.complete, |whole| self.buffer.len() + whole);
        self.buffer.extend_from_slice(bytes);
        self.has_ended = has_ended;
    }

    /// Text that is not JSON is returned too, for the caller to report. The caller must stop there, and at `Line::TooLong`.
    pub(super) fn next_object(&mut self, limit: usize) -> Option<Line<'_>> {
        let rest = self.buffer[self.start..self.complete].trim_ascii_start();
        self.start = self.complete - rest.len();
        let length = match Deserializer::from_slice(rest).into_iter::<&RawValue>().next() {
            Some(Ok(object)) => object.get().len(),
            Some(Err(error)) if self.has_ended || !error.is_eof() => rest.len(),
            _ => return (self.buffer.len() - self.start > limit).then_some(Line::TooLong { limit }),
        };
        self.start += length;
        Some(Line::Text(&rest[..length]))
    }
}
