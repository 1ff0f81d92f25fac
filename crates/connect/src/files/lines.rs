//! Splits text into lines that end in LF, CRLF or CR.

use std::fs::File;
use std::io::{self, BufRead};
use std::os::unix::fs::FileExt;

const CHUNK_BYTES: usize = 64 << 10;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Keeps no data between reads, so one reader serves any number of files.
pub(super) struct LineReader {
    max_line_bytes: usize,
    long_lines: LongLines,
    buffer: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LongLines {
    Fail,
    Split,
}

/// How much one read may return. It can exceed `bytes` by a chunk or a line.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    pub(super) lines: usize,
    pub(super) bytes: u64,
    /// Whether text after the last line end counts as a line.
    pub(super) to_the_end: bool,
}

#[derive(Debug, Default)]
pub(super) struct Lines {
    pub(super) lines: Vec<String>,
    /// The position after them.
    pub(super) position: u64,
    /// Whether the file had no further complete line.
    pub(super) drained: bool,
}

impl Budget {
    pub(super) fn new(lines: usize) -> Self {
        Self { lines, bytes: 4 << 20, to_the_end: false }
    }
}

impl LineReader {
    pub(super) fn new(max_line_bytes: usize, long_lines: LongLines) -> Self {
        Self { max_line_bytes, long_lines, buffer: Vec::new() }
    }

    pub(super) fn read(&mut self, file: &File, start: u64, budget: Budget) -> io::Result<Lines> {
        let (mut read, mut size) = (Lines { position: start, ..Lines::default() }, CHUNK_BYTES);
        while !read.drained && read.lines.len() < budget.lines && read.position - start < budget.bytes {
            if self.buffer.len() < size {
                self.buffer.resize(size, 0);
            }
            let length = file.read_at(&mut self.buffer[..size], read.position)?;
            let before = read.position;
            match self.split(&self.buffer[..length], Budget { to_the_end: budget.to_the_end && length < size, ..budget }, &mut read) {
                Ok(()) => {}
                // The lines before a bad one are returned first. The next read then fails.
                Err(_) if !read.lines.is_empty() => break,
                Err(error) => return Err(error),
            }
            read.drained = length < size && (read.lines.len() < budget.lines || read.position - before == length as u64);
            if read.position == before {
                size *= 2;
            }
        }
        Ok(read)
    }

    /// Adds the lines in `data`, which starts at `read.position`.
    pub(super) fn split(&self, mut data: &[u8], budget: Budget, read: &mut Lines) -> io::Result<()> {
        if read.position == 0 && matches!(data, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the text is UTF-16; convert it to UTF-8"));
        }
        if let Some(text) = data.strip_prefix(UTF8_BOM).filter(|_| read.position == 0) {
            (data, read.position) = (text, UTF8_BOM.len() as u64);
        }
        let has_cr = data.contains(&b'\r');
        while read.lines.len() < budget.lines && !data.is_empty() {
            let length = if has_cr { data.iter().position(|byte| b"\r\n".contains(byte)).unwrap_or(data.len()) } else { until_lf(data) };
            let (length, terminator) = match data[length..] {
                _ if length > self.max_line_bytes => (self.cut(data, read.position)?, 0),
                // A CR may be the first half of a CRLF.
                [] | [b'\r'] if !budget.to_the_end => break,
                [] => (length, 0),
                [b'\r', b'\n', ..] => (length, 2),
                _ => (length, 1),
            };
            read.lines.push(crate::lossy_text(&data[..length]));
            read.position += (length + terminator) as u64;
            data = &data[length + terminator..];
        }
        Ok(())
    }

    /// The length of the first piece of a long line, which does not end inside a character.
    fn cut(&self, line: &[u8], position: u64) -> io::Result<usize> {
        let limit = self.max_line_bytes;
        if self.long_lines == LongLines::Fail {
            return Err(io::Error::other(format!("the line at byte {position} is longer than max.line.bytes ({limit})")));
        }
        tracing::warn!(position, limit, "long_line_split");
        Ok((limit - 3..=limit).rfind(|index| line[*index] & 0xc0 != 0x80).unwrap_or(limit))
    }
}

/// `skip_until` searches a word at a time, unlike `position`.
fn until_lf(data: &[u8]) -> usize {
    let skipped = { data }.skip_until(b'\n').unwrap_or(data.len());
    skipped - usize::from(data[..skipped].ends_with(b"\n"))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn lines_survive_any_line_end_and_any_split_of_the_writes() {
        let mut random = fastrand::Rng::with_seed(3);
        for round in 0..30 {
            let line = |random: &mut fastrand::Rng| "é".repeat(if random.u8(..40) == 0 { 50_000 } else { random.usize(1..40) });
            let expected: Vec<String> = (0..100).map(|_| line(&mut random)).collect();
            let text = ["", "\u{feff}"][round % 2].to_owned() + &expected.join(["\n", "\r\n", "\r"][round % 3]);
            let (mut file, mut reader) = (tempfile::tempfile().unwrap(), LineReader::new(100_000, LongLines::Fail));
            let (mut lines, mut position, mut rest) = (Vec::new(), 0, text.as_bytes());
            loop {
                let written = rest.split_off(..(1 << random.u8(..18)).min(rest.len())).unwrap();
                file.write_all(written).unwrap();
                let read = reader.read(&file, position, Budget { to_the_end: rest.is_empty(), ..Budget::new(random.usize(1..9)) }).unwrap();
                lines.extend(read.lines);
                position = read.position;
                if rest.is_empty() && read.drained {
                    break;
                }
            }
            assert!(lines == expected, "round {round}");
        }
    }

    #[test]
    fn long_lines_fail_or_are_split_between_characters() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all("a\nbééééééééé\n".as_bytes()).unwrap();
        let read = |long_lines, start| LineReader::new(16, long_lines).read(&file, start, Budget::new(9)).map(|read| read.lines);
        assert_eq!(read(LongLines::Split, 0).unwrap(), ["a", "bééééééé", "éé"]);
        assert_eq!(read(LongLines::Fail, 0).unwrap(), ["a"]);
        assert!(read(LongLines::Fail, 2).unwrap_err().to_string().contains("byte 2 is longer than max.line.bytes"));
    }
}
