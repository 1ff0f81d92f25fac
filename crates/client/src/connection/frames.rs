//! Reads size-prefixed frames from a socket.
//!
//! Budget: a frame is read into the buffer that its records are later served from; only its first 16 KiB may be copied.

use bytes::{Buf, Bytes, BytesMut};
use milena_security::tls::is_refusal;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::{Error, ErrorKind, Result};

/// The read size between frames. One read usually gets all the small responses that have arrived.
const CHUNK: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct Frames {
    buffer: BytesMut,
    /// A frame above `CHUNK` and its size. It has its own allocation, which is freed with the last record in it.
    large: Option<(Vec<u8>, usize)>,
    limit: usize,
}

impl Frames {
    pub(super) fn new(limit: usize) -> Self {
        Self { buffer: BytesMut::new(), large: None, limit }
    }

    /// The next frame, without its size prefix. Cancel-safe.
    pub(super) async fn read(&mut self, socket: &mut (impl AsyncRead + Unpin)) -> Result<Bytes> {
        loop {
            if let Some(frame) = self.take()? {
                return Ok(frame);
            }
            let read = match &mut self.large {
                Some((frame, size)) => (&mut *socket).take((*size - frame.len()) as u64).read_buf(frame).await,
                None => {
                    if self.buffer.capacity() - self.buffer.len() < CHUNK / 4 {
                        self.buffer.reserve(CHUNK);
                    }
                    socket.read_buf(&mut self.buffer).await
                }
            };
            let message = match read {
                Ok(0) if self.large.is_none() && self.buffer.is_empty() => "the server closed the connection".to_owned(),
                Ok(0) => "the server closed the connection in the middle of a response".to_owned(),
                Ok(_) => continue,
                // With TLS 1.3, a server refuses a client's certificate after the client has completed its handshake.
                Err(error) if is_refusal(&error) => {
                    return Err(Error::new(ErrorKind::Authentication, format!("TLS handshake failed: {error}")));
                }
                Err(error) => format!("cannot read: {error}"),
            };
            return Err(Error::new(ErrorKind::Connection, message));
        }
    }

    fn take(&mut self) -> Result<Option<Bytes>> {
        if self.large.is_some() {
            return Ok(self.large.take_if(|(frame, size)| frame.len() == *size).map(|(frame, _)| frame.into()));
        }
        let Some(prefix) = self.buffer.first_chunk::<4>() else { return Ok(None) };
        let size = self.check_size(*prefix)?;
        if self.buffer.len() - 4 >= size {
            self.buffer.advance(4);
            return Ok(Some(self.buffer.split_to(size).freeze()));
        }
        if size > CHUNK {
            let mut frame = Vec::with_capacity(size);
            frame.extend_from_slice(&self.buffer[4..]);
            self.buffer.clear();
            self.large = Some((frame, size));
        }
        Ok(None)
    }

    fn check_size(&self, prefix: [u8; 4]) -> Result<usize> {
        let size = i32::from_be_bytes(prefix);
        let message = match (usize::try_from(size), &prefix) {
            (Ok(size), _) if (4..=self.limit).contains(&size) => return Ok(size),
            (_, b"HTTP" | b"<!DO" | b"<htm") => "the server responded with HTTP".to_owned(),
            (_, [0x15 | 0x16, 0x03, ..]) => "the server responded with TLS; check security.protocol".to_owned(),
            (Ok(4..), _) => format!("a response of {size} bytes exceeds the limit of {} (receive.message.max.bytes)", self.limit),
            _ => format!("invalid response size {size}"),
        };
        Err(Error::new(ErrorKind::Protocol, message))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn frames_of_any_size_survive_any_fragmentation() {
        let mut random = fastrand::Rng::with_seed(1);
        for pipe_size in [1, 7, 4096, CHUNK + 1, 1 << 20] {
            let sizes = [4, CHUNK - 4, CHUNK, CHUNK + 1, 5, 3 * CHUNK, random.usize(4..CHUNK), 4];
            let expected: Vec<Vec<u8>> = sizes.iter().map(|size| (0..*size).map(|_| random.u8(..)).collect()).collect();
            let stream: Vec<u8> = expected.iter().flat_map(|frame| [&(frame.len() as u32).to_be_bytes()[..], frame].concat()).collect();
            let (mut writer, mut reader) = tokio::io::duplex(pipe_size);
            tokio::spawn(async move { writer.write_all(&stream).await });
            let mut frames = Frames::new(3 * CHUNK);
            for frame in expected {
                assert_eq!(frames.read(&mut reader).await.unwrap(), frame);
            }
            assert_eq!(frames.read(&mut reader).await.unwrap_err().kind(), ErrorKind::Connection);
        }
    }

    #[tokio::test]
    async fn sizes_outside_the_limits_are_refused_before_allocating() {
        for size in [-1, 0, 3, 1001, i32::MAX] {
            let error = Frames::new(1000).read(&mut &size.to_be_bytes()[..]).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Protocol, "{size}");
        }
    }
}
