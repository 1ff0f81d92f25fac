//! Splits standard input into lines of bytes, with bounded memory. A line ends with LF or CRLF and need not be UTF-8.

use std::io::{self, Read};

use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_AHEAD: usize = 4;

/// Reads on a thread of its own, because a read from a pipe or a terminal cannot be cancelled. The thread ends with the process.
pub(super) fn read_stdin() -> mpsc::Receiver<io::Result<Vec<u8>>> {
    read_chunks(|| Ok(io::stdin()))
}

/// The same for any source. Opening a named pipe blocks too.
pub(super) fn read_chunks<R: Read>(open: impl FnOnce() -> io::Result<R> + Send + 'static) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
    std::thread::spawn(move || {
        let mut source = match open() {
            Ok(source) => source,
            Err(error) => return drop(sender.blocking_send(Err(error))),
        };
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let chunk = match source.read(&mut buffer) {
                Ok(0) => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read.map(|count| buffer[..count].to_vec()),
            };
            if sender.blocking_send(chunk).is_err() {
                return;
            }
        }
    });
    receiver
}

#[derive(Debug, PartialEq)]
pub(super) enum Line<'a> {
    Text(&'a [u8]),
    /// Returned as soon as the limit is exceeded. The rest of the line is discarded.
    TooLong {
        limit: usize,
    },
}

#[derive(Default)]
pub(super) struct Splitter {
    limit: usize,
    buffer: Vec<u8>,
    /// Where the next line starts, and how far it is known to have no end.
    start: usize,
    scanned: usize,
    discarding: bool,
    ended: bool,
}

impl Splitter {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..self.start);
        self.scanned -= std::mem::take(&mut self.start);
        self.buffer.extend_from_slice(bytes);
    }

    /// Makes a last line without a line end available.
    pub(super) fn end(&mut self) {
        if self.start < self.buffer.len() {
            self.push(b"\n");
        }
        self.ended = true;
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended
    }

    pub(super) fn next_line(&mut self) -> Option<Line<'_>> {
        while let Some(found) = self.buffer[self.scanned..].iter().position(|byte| *byte == b'\n') {
            let range = self.start..self.scanned + found;
            (self.start, self.scanned) = (range.end + 1, range.end + 1);
            if !std::mem::take(&mut self.discarding) {
                let line = &self.buffer[range];
                let line = line.strip_suffix(b"\r").unwrap_or(line);
                return Some(if line.len() > self.limit { Line::TooLong { limit: self.limit } } else { Line::Text(line) });
            }
        }
        self.scanned = self.buffer.len();
        // One more byte may be the CR of a line end.
        if self.discarding || self.scanned - self.start > self.limit.saturating_add(1) {
            self.start = self.scanned;
            return (!std::mem::replace(&mut self.discarding, true)).then_some(Line::TooLong { limit: self.limit });
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn lines_do_not_depend_on_chunk_boundaries(
            input in proptest::collection::vec(proptest::sample::select(&b"\n\r\0\xffaaaa"[..]), 0..60),
            chunk in 1..9_usize,
        ) {
            const LIMIT: usize = 4;
            let (mut splitter, mut found) = (Splitter::new(LIMIT), Vec::new());
            for bytes in input.chunks(chunk).map(Some).chain([None]) {
                match bytes {
                    Some(bytes) => splitter.push(bytes),
                    None => splitter.end(),
                }
                prop_assert!(splitter.buffer.len() - splitter.start <= LIMIT + 1 + chunk);
                while let Some(line) = splitter.next_line() {
                    found.push(if let Line::Text(text) = line { Some(text.to_vec()) } else { None });
                }
            }
            let lines = input.split_inclusive(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\n").unwrap_or(line));
            let expected: Vec<_> = lines.map(|line| Some(line.strip_suffix(b"\r").unwrap_or(line).to_vec()).filter(|line| line.len() <= LIMIT)).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
