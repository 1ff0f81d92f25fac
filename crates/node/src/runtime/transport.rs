//! A connection with or without TLS.

use std::io;

use milena_os::net::Stream;

use super::tls::{CHUNK_BYTES, Extent, TlsSession};

#[derive(Debug)]
pub struct Transport {
    pub stream: Stream,
    pub tls: Option<Box<TlsSession>>,
}

impl Transport {
    pub fn plain(stream: Stream) -> Self {
        Self { stream, tls: None }
    }

    /// As [`Stream::readable`].
    pub async fn readable(&self) -> io::Result<()> {
        match &self.tls {
            None => self.stream.readable().await,
            Some(tls) => tls.readable(&self.stream).await,
        }
    }

    /// As [`Stream::try_read`].
    pub(crate) fn try_read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        self.try_read_with(Extent::Ample, room)
    }

    pub fn try_read_with(&mut self, extent: Extent, room: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.stream.try_read(room),
            Some(tls) => tls.try_read(&self.stream, extent, room),
        }
    }

    /// The bytes that have arrived and are not read yet. With TLS, that includes the overhead of their records.
    pub fn unread_bytes(&self) -> usize {
        self.stream.unread_bytes() + self.tls.as_ref().map_or(0, |tls| tls.unread_bytes())
    }

    /// As [`Stream::read_exact`].
    pub async fn read_exact(&mut self, mut room: &mut [u8]) -> io::Result<()> {
        while !room.is_empty() {
            self.readable().await?;
            match self.try_read(room) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => room = &mut room[count..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Writes what the socket takes of `bytes` and removes it from them. Returns whether everything has been sent.
    pub fn try_write_rest(&mut self, bytes: &mut &[u8]) -> io::Result<bool> {
        loop {
            if !self.tls.as_mut().map_or(Ok(true), |tls| tls.try_flush(&self.stream))? {
                return Ok(false);
            }
            if bytes.is_empty() {
                return Ok(true);
            }
            let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
            let written = match &mut self.tls {
                Some(tls) => tls.encrypt(chunk).map(|()| chunk.len()),
                None => self.stream.try_write(bytes),
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => *bytes = &bytes[count..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// As [`Stream::write_all`].
    pub async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return self.stream.write_all(bytes).await };
        for chunk in bytes.chunks(CHUNK_BYTES) {
            tls.encrypt(chunk)?;
            tls.flush(&self.stream).await?;
        }
        Ok(())
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close(&self.stream);
        }
    }
}
