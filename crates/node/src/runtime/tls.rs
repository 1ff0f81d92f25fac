//! TLS over an `os::net` stream, for both directions of a connection.
//!
//! Budget: one system call for up to [`CHUNK_BYTES`] in either direction. An idle session keeps rustls's state and its 4 KiB read
//! buffer; the large buffer belongs to the thread.

mod records;

use std::cell::RefCell;
use std::io::{self, BufRead, IoSlice, Write};

use milena_os::disk::File;
use milena_os::net::Stream;
use milena_security::tls::Connection;

use self::records::RecordCursor;

/// The most that is read from a socket or a file at once, and about the most ciphertext that waits for a slow peer.
pub const CHUNK_BYTES: usize = 128 << 10;
/// One TLS record of the largest size.
const MIN_READ_BYTES: usize = 17 << 10;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; CHUNK_BYTES]);
}

/// How much ciphertext a read takes from the socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// At least a record of the largest size, which saves system calls.
    Ample,
    /// Only what the caller has room for, or else the rest of one record. The session then holds about one record at most.
    Least,
}

/// The TLS state of one connection, after its handshake.
#[derive(Debug)]
pub struct TlsSession {
    connection: Connection,
    /// Ciphertext that was read from the socket when the caller had no room for its plaintext.
    backlog: Vec<u8>,
    /// Follows all ciphertext that was read from the socket.
    records: RecordCursor,
    /// Decrypted bytes that rustls holds.
    plaintext_bytes: usize,
    /// Whether a read may return something although the socket is not readable.
    has_buffered: bool,
    /// Plaintext that was encrypted since the last complete flush.
    unflushed_bytes: usize,
}

impl TlsSession {
    /// Completes the handshake. It has no deadline of its own.
    pub async fn handshake(mut connection: Connection, stream: &Stream) -> io::Result<Box<Self>> {
        // Callers flush after every chunk.
        connection.set_buffer_limit(None);
        let mut session = Box::new(Self {
            connection,
            backlog: Vec::new(),
            records: RecordCursor::default(),
            plaintext_bytes: 0,
            has_buffered: true,
            unflushed_bytes: 0,
        });
        loop {
            session.flush(stream).await?;
            if !session.connection.is_handshaking() {
                return Ok(session);
            }
            stream.readable().await?;
            match session.connection.read_tls(&mut Incoming { stream, records: &mut session.records }) {
                Ok(0) => {
                    return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the peer closed the connection during the TLS handshake"));
                }
                Ok(_) => session.process(stream)?,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            // The peer can send records that make no progress as fast as they are read.
            tokio::task::coop::consume_budget().await;
        }
    }

    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// As [`Stream::readable`].
    pub(crate) async fn readable(&self, stream: &Stream) -> io::Result<()> {
        if self.has_buffered { Ok(()) } else { stream.readable().await }
    }

    /// The bytes that were taken from the socket and that no read has returned yet.
    pub(crate) fn unread_bytes(&self) -> usize {
        self.plaintext_bytes + self.backlog.len().max(self.records.partial_bytes())
    }

    /// As [`Stream::try_read`], with at most one system call.
    pub(crate) fn try_read(&mut self, stream: &Stream, extent: Extent, room: &mut [u8]) -> io::Result<usize> {
        let backlog = std::mem::take(&mut self.backlog);
        let (mut filled, mut has_ended) = self.decrypt(stream, &backlog, room)?;
        if filled < room.len() && !has_ended {
            let wanted = match extent {
                Extent::Ample => (room.len() - filled).clamp(MIN_READ_BYTES, CHUNK_BYTES),
                Extent::Least => self.records.ciphertext_for(room.len() - filled).min(CHUNK_BYTES),
            };
            let (count, is_end) = SCRATCH.with_borrow_mut(|scratch| match stream.try_read(&mut scratch[..wanted]) {
                Ok(0) => Ok((0, true)),
                Ok(count) => {
                    self.records.advance(&scratch[..count]);
                    self.decrypt(stream, &scratch[..count], &mut room[filled..])
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok((0, false)),
                Err(error) => Err(error),
            })?;
            (filled, has_ended) = (filled + count, is_end);
        }
        if extent == Extent::Least && self.records.partial_bytes() == 0 {
            // rustls shrinks an empty read buffer only when it is about to read.
            drop(self.connection.read_tls(&mut NothingYet));
        }
        self.has_buffered = filled == room.len() || has_ended;
        if filled > 0 || has_ended { Ok(filled) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    /// Queues `bytes` for the next flush.
    pub fn encrypt(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.unflushed_bytes += bytes.len();
        self.connection.writer().write_all(bytes)
    }

    /// Queues up to [`CHUNK_BYTES`] of `file`, and returns how many. `check` runs between reading and queuing them.
    pub fn encrypt_file(&mut self, file: &File, position: u64, length: u64, check: impl FnOnce() -> io::Result<()>) -> io::Result<u64> {
        SCRATCH.with_borrow_mut(|scratch| {
            let chunk = &mut scratch[..usize::try_from(length).unwrap_or(usize::MAX).min(CHUNK_BYTES)];
            file.read_exact_at(position, chunk)?;
            check()?;
            self.encrypt(chunk).map(|()| chunk.len() as u64)
        })
    }

    /// Flushes if enough is queued for a large write, and lets the thread's other tasks run. Cancel-safe.
    pub async fn make_room(&mut self, stream: &Stream) -> io::Result<()> {
        if self.unflushed_bytes >= CHUNK_BYTES / 2 {
            self.flush(stream).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Writes what is queued as far as the socket takes it, and returns whether that was everything.
    pub fn try_flush(&mut self, stream: &Stream) -> io::Result<bool> {
        while self.connection.wants_write() {
            match self.connection.write_tls(&mut Socket(stream)) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.unflushed_bytes = 0;
        Ok(true)
    }

    /// Cancel-safe.
    pub async fn flush(&mut self, stream: &Stream) -> io::Result<()> {
        while !self.try_flush(stream)? {
            stream.writable().await?;
        }
        Ok(())
    }

    /// Sends the closing alert if the socket takes it. OpenSSL reports a close without one as an error.
    pub(crate) fn close(&mut self, stream: &Stream) {
        self.connection.send_close_notify();
        drop(self.try_flush(stream));
    }

    /// Fills `room` from buffered plaintext and then from `ciphertext`. Returns the count, and whether the peer has closed the session.
    fn decrypt(&mut self, stream: &Stream, mut ciphertext: &[u8], room: &mut [u8]) -> io::Result<(usize, bool)> {
        let mut filled = 0;
        while filled < room.len() {
            let mut reader = self.connection.reader();
            match reader.fill_buf() {
                Ok([]) => return Ok((filled, true)),
                Ok(plaintext) => {
                    let count = plaintext.len().min(room.len() - filled);
                    room[filled..filled + count].copy_from_slice(&plaintext[..count]);
                    reader.consume(count);
                    self.plaintext_bytes = self.plaintext_bytes.saturating_sub(count);
                    filled += count;
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if ciphertext.is_empty() => break,
                Err(_) => {
                    self.connection.read_tls(&mut ciphertext)?;
                    self.process(stream)?;
                }
            }
        }
        self.backlog = ciphertext.to_vec();
        Ok((filled, false))
    }

    fn process(&mut self, stream: &Stream) -> io::Result<()> {
        let state = self.connection.process_new_packets().map_err(|error| {
            // The alert tells the peer why.
            drop(self.try_flush(stream));
            milena_security::tls::explain(io::Error::new(io::ErrorKind::InvalidData, error))
        })?;
        self.plaintext_bytes = state.plaintext_bytes_to_read();
        Ok(())
    }
}

/// The non-blocking reads of a handshake, as rustls expects them.
struct Incoming<'a> {
    stream: &'a Stream,
    records: &'a mut RecordCursor,
}

impl io::Read for Incoming<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.stream.try_read(bytes).inspect(|count| self.records.advance(&bytes[..*count]))
    }
}

/// A socket that has received nothing.
struct NothingYet;

impl io::Read for NothingYet {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

/// The non-blocking writes of a stream, as rustls expects them.
struct Socket<'a>(&'a Stream);

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
