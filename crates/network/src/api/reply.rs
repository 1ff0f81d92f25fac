//! Bytes out: replies of one connection, in request order, made in one buffer and sent in as few system calls as possible.
//!
//! A Fetch reply has places where bytes of segment files belong; those are never copied into the buffer but sent from the page
//! cache when their turn comes, or assembled for one write if they are few. A reply whose promised file bytes cannot be had
//! ends the connection: its length is already told.
//! Where the disk is to blame, its log directory has failed.
//!
//! Budget: no allocation once warm; one write for all replies of one turn that have no file bytes.

mod compressed;
mod stored;

use std::cell::RefCell;
use std::io;
use std::sync::Arc;

use milena_engine::types::Monotonic;
use milena_node::log::FileSlice;
use milena_node::runtime::YIELD_BYTES;
use milena_node::runtime::tls::CHUNK_BYTES;
use milena_node::runtime::transport::Transport;
use milena_os::net::Stream;
use milena_protocol::Encoder;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;

use self::compressed::Compression;

/// A buffer that grew beyond this is given up once it is sent.
const KEEP_CAPACITY: usize = 256 * 1024;

/// File bytes that are sent before it is asked again how long the client takes.
const PIECE_MAX: u64 = 4 * 1024 * 1024;

/// Replies up to this size are sent in one write. With `sendfile`, the bytes after the records need a TCP segment of their own, which
/// wakes the receiver again and costs more than the copy.
const ASSEMBLED_MAX: usize = 64 * 1024;

thread_local! {
    static ASSEMBLED: RefCell<Box<[u8]>> = RefCell::new(vec![0; ASSEMBLED_MAX].into());
}

/// What a waiting request needs to make its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReplyHead {
    pub correlation_id: i32,
    pub version: i16,
    /// When its request was read whole.
    pub began: Monotonic,
}

/// File bytes that a reply has room for.
#[derive(Debug)]
struct Promised {
    slice: FileSlice,
    /// Where it ends in its file; its position moves with what is sent.
    end: u64,
    /// It was written just now, so nobody needs to ask whether it is in memory.
    fresh: bool,
    /// Its partition, if that could be truncated before the bytes are sent.
    truncatable: Option<Arc<Partition>>,
}

/// The replies that are made and not yet sent.
#[derive(Debug, Default)]
pub(crate) struct Output {
    encoder: Encoder,
    /// What the tokens of `encoder.splices` stand for.
    slices: Vec<Promised>,
    frame_start: usize,
    frame_first_splice: usize,
    sent: usize,
    sent_splices: usize,
    /// The file bytes that were sent since the task last yielded.
    sent_since_yield: u64,
    /// Only on the connection of a follower that has asked for it.
    compression: Option<Box<Compression>>,
    /// Only on the connection of a follower that has asked for the route through the object store.
    route: Option<Box<stored::Route>>,
}

impl Output {
    pub(crate) fn is_empty(&self) -> bool {
        self.encoder.buf.is_empty()
    }

    /// Bytes that wait to be sent, file bytes left out.
    pub(crate) fn len(&self) -> usize {
        self.encoder.buf.len() - self.sent
    }

    /// Begins a reply: room for its size, then its header.
    pub(crate) fn begin_frame(&mut self, correlation_id: i32, header_version: i16) -> &mut Encoder {
        self.frame_start = self.encoder.buf.len();
        self.frame_first_splice = self.encoder.splices.len();
        self.encoder.buf.extend_from_slice(&[0; 4]);
        self.encoder.buf.extend_from_slice(&correlation_id.to_be_bytes());
        if header_version >= 1 {
            self.encoder.buf.push(0); // no tagged fields
        }
        &mut self.encoder
    }

    /// The reply under way.
    pub(crate) fn encoder(&mut self) -> &mut Encoder {
        &mut self.encoder
    }

    /// Notes a run of file bytes; the token goes into the reply's `Records::Splice`. `fresh`: it was written just now.
    /// If `truncatable` is truncated before the slice has been sent, the connection ends with the response incomplete.
    pub(crate) fn add_slice_of(&mut self, truncatable: Option<Arc<Partition>>, slice: FileSlice, fresh: bool) -> u32 {
        let end = slice.position + u64::from(slice.length);
        self.slices.push(Promised { slice, end, fresh, truncatable });
        u32::try_from(self.slices.len() - 1).expect("a reply has fewer partitions")
    }

    /// Ends the reply: writes its size, file bytes counted.
    pub(crate) fn end_frame(&mut self) {
        let spliced: u64 = self.encoder.splices[self.frame_first_splice..].iter().map(|splice| u64::from(splice.length)).sum();
        let bytes = (self.encoder.buf.len() - self.frame_start - 4) as u64 + spliced;
        let size = i32::try_from(bytes).expect("fetch limits keep a reply below 2 GiB");
        self.encoder.buf[self.frame_start..self.frame_start + 4].copy_from_slice(&size.to_be_bytes());
    }

    /// The size that [`Output::end_frame`] has written last.
    fn frame_size(&self) -> u32 {
        self.encoder.buf[self.frame_start..].first_chunk().map_or(0, |size| u32::from_be_bytes(*size))
    }

    /// Queues `bytes` behind their size, without a response header.
    pub(crate) fn push_unframed(&mut self, bytes: &[u8]) {
        self.encoder.i32(i32::try_from(bytes.len()).expect("a SASL message is small"));
        self.encoder.buf.extend_from_slice(bytes);
    }

    /// Takes the reply under way back.
    pub(crate) fn abandon_frame(&mut self) {
        self.encoder.buf.truncate(self.frame_start);
        self.encoder.splices.truncate(self.frame_first_splice);
    }

    /// Sends what the socket takes at once, where there are no file bytes: nearly always all of it.
    pub(crate) fn send_now(&mut self, stream: &Stream) -> io::Result<()> {
        if self.is_empty() || !self.encoder.splices.is_empty() {
            return Ok(());
        }
        match stream.try_write(&self.encoder.buf[self.sent..]) {
            Ok(sent) => self.sent += sent,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        if self.sent == self.encoder.buf.len() {
            self.reset();
        }
        Ok(())
    }

    /// Sends small replies with their file bytes in one write. Whatever the socket does not take is left to the usual path.
    fn send_assembled(&mut self, stream: &Stream, replicas: &Replicas) -> io::Result<()> {
        let Encoder { buf, splices, .. } = &self.encoder;
        let length = splices.iter().fold(buf.len(), |length, splice| length.saturating_add(splice.length as usize));
        if self.sent > 0 || splices.is_empty() || length > ASSEMBLED_MAX || !self.slices.iter().all(|promised| promised.fresh) {
            return Ok(());
        }
        let written = ASSEMBLED.with_borrow_mut(|assembled| {
            let (mut copied, mut at) = (0, 0);
            for splice in splices {
                let Promised { slice, truncatable, .. } = &self.slices[splice.token as usize];
                let (head, rest) = assembled[at..].split_at_mut(splice.at - copied);
                head.copy_from_slice(&buf[copied..splice.at]);
                let read = slice.file.read_exact_at(slice.position, &mut rest[..splice.length as usize]);
                read.inspect_err(|error| replicas.on_send_error(slice, error))?;
                check_whole(truncatable.as_deref())?;
                (copied, at) = (splice.at, at + head.len() + splice.length as usize);
            }
            assembled[at..length].copy_from_slice(&buf[copied..]);
            stream.try_write(&assembled[..length])
        });
        match written {
            Ok(written) => self.advance(written),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Counts the first `written` bytes as sent, file bytes included.
    fn advance(&mut self, mut written: usize) {
        for splice in &self.encoder.splices {
            let Some(beyond) = written.checked_sub(splice.at - self.sent) else { break };
            let of_file = beyond.min(splice.length as usize);
            self.slices[splice.token as usize].slice.position += of_file as u64;
            (self.sent, written) = (splice.at, beyond - of_file);
            if of_file < splice.length as usize {
                break;
            }
            self.sent_splices += 1;
        }
        self.sent += written;
    }

    async fn send_plaintext_piece(&mut self, stream: &Stream, replicas: &Replicas) -> io::Result<()> {
        self.send_assembled(stream, replicas)?;
        let next = self.encoder.splices.get(self.sent_splices);
        let until = next.map_or(self.encoder.buf.len(), |splice| splice.at);
        let bytes = &self.encoder.buf[..until];
        let Some(splice) = next else {
            stream.write_rest(bytes, &mut self.sent).await?;
            self.reset();
            return Ok(());
        };
        stream.write_rest_more(bytes, &mut self.sent).await?;
        let Promised { slice, end, fresh, truncatable } =
            self.slices.get_mut(splice.token as usize).expect("tokens come from add_slice_of");
        let piece = (*end - slice.position).min(PIECE_MAX);
        if !*fresh {
            replicas.cold_reads.warm(slice, piece).await.inspect_err(|error| replicas.on_send_error(slice, error))?;
        }
        let until = slice.position + piece;
        stream.send_file(&slice.file, &mut slice.position, until).await.inspect_err(|error| replicas.on_send_error(slice, error))?;
        check_whole(truncatable.as_deref())?;
        if until == *end {
            self.sent_splices += 1;
        }
        if self.sent == self.encoder.buf.len() && self.sent_splices == self.encoder.splices.len() {
            self.reset();
        }
        yield_if_due(&mut self.sent_since_yield, piece).await;
        Ok(())
    }

    /// As [`Output::send_now`] on a connection that may have TLS.
    pub(crate) fn send_now_on(&mut self, transport: &mut Transport) -> io::Result<()> {
        if self.is_compressed() || self.is_diverted() {
            return Ok(());
        }
        let Some(tls) = &mut transport.tls else { return self.send_now(&transport.stream) };
        if !self.is_empty() && self.encoder.splices.is_empty() && self.len() <= CHUNK_BYTES {
            tls.encrypt(&self.encoder.buf[self.sent..])?;
            self.sent = self.encoder.buf.len();
            if tls.try_flush(&transport.stream)? {
                self.reset();
            }
        }
        Ok(())
    }

    /// Sends bytes up to the end of a run of file bytes, or `PIECE_MAX` of such a run; `is_empty` once everything is sent. It waits for a
    /// slow client, so a client that does not read its replies is not read from either. If the future is dropped, the next call continues,
    /// and no byte is sent twice. With TLS, file bytes are read and encrypted chunk by chunk.
    pub(crate) async fn send_piece_on(&mut self, transport: &mut Transport, replicas: &Replicas) -> io::Result<()> {
        if self.is_diverted() {
            return Box::pin(self.send_diverted(transport, replicas)).await;
        }
        if self.is_compressed() {
            return Box::pin(self.send_compressed_piece(transport, replicas)).await;
        }
        let Transport { stream, tls } = transport;
        let Some(tls) = tls else { return self.send_plaintext_piece(stream, replicas).await };
        let next = self.encoder.splices.get(self.sent_splices);
        let until = next.map_or(self.encoder.buf.len(), |splice| splice.at);
        while self.sent < until {
            tls.make_room(stream).await?;
            let end = until.min(self.sent + CHUNK_BYTES);
            tls.encrypt(&self.encoder.buf[self.sent..end])?;
            self.sent = end;
        }
        let Some(splice) = next else {
            tls.flush(stream).await?;
            self.reset();
            return Ok(());
        };
        let Promised { slice, end, fresh, truncatable } =
            self.slices.get_mut(splice.token as usize).expect("tokens come from add_slice_of");
        let until = (*end).min(slice.position + PIECE_MAX);
        if !*fresh {
            replicas.cold_reads.warm(slice, until - slice.position).await.inspect_err(|error| replicas.on_send_error(slice, error))?;
        }
        while slice.position < until {
            tls.make_room(stream).await?;
            let read = tls.encrypt_file(&slice.file, slice.position, until - slice.position, || check_whole(truncatable.as_deref()));
            let read = read.inspect_err(|error| replicas.on_send_error(slice, error))?;
            slice.position += read;
            yield_if_due(&mut self.sent_since_yield, read).await;
        }
        self.sent_splices += usize::from(until == *end);
        Ok(())
    }

    fn reset(&mut self) {
        self.encoder.clear();
        if self.encoder.buf.capacity() > KEEP_CAPACITY {
            self.encoder.buf = Vec::new();
        }
        self.slices.clear();
        self.sent = 0;
        self.sent_splices = 0;
    }
}

/// A reader that keeps up never fills its socket, so nothing else would interrupt a response of many megabytes.
async fn yield_if_due(sent_since_yield: &mut u64, sent: u64) {
    *sent_since_yield += sent;
    if *sent_since_yield >= YIELD_BYTES as u64 {
        *sent_since_yield = 0;
        tokio::task::yield_now().await;
    }
}

fn check_whole(truncatable: Option<&Partition>) -> io::Result<()> {
    match truncatable {
        Some(partition) if partition.is_truncated() => {
            Err(io::Error::other("the partition was truncated while its records were being sent"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use milena_os::Os;
    use milena_os::disk::{File, OpenOptions};
    use milena_os::net::{ListenOptions, Net};
    use milena_protocol::wire::Splice;
    use milena_storage::maintenance::fixture;

    use super::*;

    /// With the file bytes in upper case.
    const REPLIES: &[u8] = b"headBCDEFmiddleHIJKtail";

    fn replies(file: &Arc<File>) -> Output {
        let mut output = Output::default();
        for (head, position, length) in [("head", 1, 5), ("middle", 7, 1), ("", 8, 3)] {
            let slice = FileSlice { file: Arc::clone(file), position, length, folder: Path::new("/").into(), descriptor: None };
            let token = output.add_slice_of(None, slice, true);
            output.encoder.buf.extend_from_slice(head.as_bytes());
            output.encoder.splices.push(Splice { at: output.encoder.buf.len(), length, token });
        }
        output.encoder.buf.extend_from_slice(b"tail");
        output
    }

    #[tokio::test]
    async fn an_assembled_reply_continues_wherever_the_socket_was_full() {
        let (os, net) = (Os::in_memory(), Net::memory(0));
        let server = fixture::start(&os, &[]).await;
        let file = Arc::new(os.disk.open(Path::new("/records"), OpenOptions::REPLACE).unwrap());
        file.write_all_at(0, b"ABCDEFGHIJKL").unwrap();
        let listener = net.bind("127.0.0.1:0".parse().unwrap(), ListenOptions::default()).unwrap();
        let (client, accepted) = tokio::join!(net.connect(listener.local_addr().unwrap()), listener.accept());
        let (client, (stream, _)) = (client.unwrap(), accepted.unwrap());
        for written in 0..=REPLIES.len() {
            let (mut output, mut pieces) = (replies(&file), 0);
            output.advance(written);
            while !output.is_empty() {
                output.send_plaintext_piece(&stream, &server.broker().replicas).await.unwrap();
                pieces += 1;
            }
            assert!(written > 0 || pieces == 1, "{pieces} pieces");
            let mut received = vec![0; REPLIES.len() - written];
            client.read_exact(&mut received).await.unwrap();
            assert_eq!(received, REPLIES[written..]);
        }

        file.set_len(9).unwrap();
        assert!(replies(&file).send_plaintext_piece(&stream, &server.broker().replicas).await.is_err(), "the file ends early");
        stream.shutdown().unwrap();
        assert!(client.read_exact(&mut [0]).await.is_err(), "no part of that reply was sent");
        server.shutdown(Duration::from_secs(10)).await;
    }
}
