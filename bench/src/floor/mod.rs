//! The floor: the least that a server can do which stores what it is sent, or sends what it has stored. Not a broker.
//!
//! Epoll, and one thread for all connections, or several that share them (`--floor-threads`). What must be on stable storage before it is answered
//! also goes through another one (`journal`), and one more syncs the segments so that the journal may be written over (`segments`).
//!
//! A frame is length (4 bytes), CRC-32C of the body (4 bytes), body; the answer is 12 bytes. What one read brought of whole frames is checked frame by
//! frame while it is in cache, appended by one positional write to a segment that rolls at 32 MiB, and answered by one write.
//! Connection number n appends to file n modulo 8.
//! Budget: one read, one write to the file, one write to the socket for all frames of a read; no copy but of a cut frame's beginning.

mod journal;
mod read;
pub(crate) mod replicated;
mod segments;

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context as _, Result, ensure};
use milena_system::batch::crc32c;
use rustix::event::epoll;
use rustix::fd::OwnedFd;

use self::journal::Journal;
pub(crate) use self::read::{ASK, REPLY_HEAD, ask};
use self::segments::{Files, Segments};

pub(crate) const PARTITIONS: u64 = 8;
/// Bytes of a frame before its body.
pub(crate) const HEAD: usize = 8;
pub(crate) const ANSWER: usize = 12;
/// One buffer for all connections, so that it stays in the second-level cache.
const BUFFER: usize = 256 << 10;
const LISTENER: u64 = u64::MAX;

/// What the floor does with what it is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Appends, and answers what is in the page cache.
    Append,
    /// Appends, and answers what is on stable storage and stays there.
    Durable,
    /// The same with a journal that is written over whatever the segments hold: a power cut would take what was answered.
    Bare,
    /// Sends slices of files that lie there.
    Read,
}

impl Kind {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Durable => "durable",
            Self::Bare => "bare",
            Self::Read => "read",
        }
    }
}

impl FromStr for Kind {
    type Err = anyhow::Error;

    fn from_str(word: &str) -> Result<Self> {
        let known = [Self::Append, Self::Durable, Self::Bare, Self::Read];
        known.into_iter().find(|kind| kind.word() == word).with_context(|| format!("{word}: append, durable, bare or read"))
    }
}

/// Serves until it is killed.
pub(crate) fn serve(kind: Kind, port: u16, directory: &Path, threads: usize) -> Result<()> {
    let files = Arc::new(Files::default());
    match kind {
        Kind::Append => append(port, directory, files, None, threads),
        Kind::Durable => {
            let journal = Journal::start(directory, Some(Arc::clone(&files)))?;
            append(port, directory, files, Some(journal), threads)
        }
        Kind::Bare => append(port, directory, files, Some(Journal::start(directory, None)?), threads),
        Kind::Read => read::serve(port, directory),
    }
}

struct Peer {
    stream: Arc<TcpStream>,
    /// The beginning of a frame that a read has cut.
    cut: Vec<u8>,
    segment: usize,
}

fn append(port: u16, directory: &Path, files: Arc<Files>, journal: Option<Journal>, threads: usize) -> Result<()> {
    let segments = |n: u64| Segments::new(directory.join(n.to_string()), Arc::clone(&files)).map(Mutex::new);
    let segments = &(0..PARTITIONS).map(segments).collect::<Result<Vec<_>>>()?;
    let journal = journal.as_ref();
    let listener = &TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let number = &AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(|| append_all(listener, number, segments, journal).expect("the floor serves"));
        }
        append_all(listener, number, segments, journal)
    })
}

fn append_all(listener: &TcpListener, number: &AtomicU64, segments: &[Mutex<Segments>], journal: Option<&Journal>) -> Result<()> {
    let mut buffer = vec![0; BUFFER];
    let greet = |number: u64, stream| Peer { stream: Arc::new(stream), cut: Vec::new(), segment: (number % PARTITIONS) as usize };
    serve_each(listener, number, greet, |poll, _, peer: &mut Peer| {
        let stays = peer.turn(&mut buffer, segments, journal)?;
        if !stays {
            // The journal may hold its stream yet, and then epoll would go on about it.
            epoll::delete(poll, &peer.stream)?;
        }
        Ok(stays)
    })
}

/// Serves all who come, or those that no other thread takes: `greet` makes of the nth connection, from 0 on, what `turn` gets when there is something to
/// read. False from `turn` ends that connection.
fn serve_each<P>(
    listener: &TcpListener,
    number: &AtomicU64,
    mut greet: impl FnMut(u64, TcpStream) -> P,
    mut turn: impl FnMut(&OwnedFd, u64, &mut P) -> Result<bool>,
) -> Result<()> {
    listener.set_nonblocking(true)?;
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    epoll::add(&poll, listener, epoll::EventData::new_u64(LISTENER), epoll::EventFlags::IN)?;
    let mut peers = BTreeMap::new();
    let mut events = Vec::with_capacity(64);
    loop {
        events.clear();
        epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), None)?;
        for event in &events {
            let who = event.data.u64();
            if who == LISTENER {
                let stream = match listener.accept() {
                    Ok((stream, _)) => stream,
                    // Another thread was there before.
                    Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                    Err(error) => return Err(error.into()),
                };
                let number = number.fetch_add(1, Ordering::Relaxed);
                stream.set_nonblocking(true)?;
                stream.set_nodelay(true)?;
                epoll::add(&poll, &stream, epoll::EventData::new_u64(number), epoll::EventFlags::IN)?;
                peers.insert(number, greet(number, stream));
            } else if !turn(&poll, who, peers.get_mut(&who).context("an event of nobody")?)? {
                peers.remove(&who);
            }
        }
    }
}

/// Twelve bytes a frame fit into an empty socket buffer; a peer that reads nothing is not one of ours.
fn answer(mut stream: &TcpStream, frames: usize) -> std::io::Result<()> {
    stream.write_all(&[0; ANSWER].repeat(frames))
}

impl Peer {
    /// One read and all that follows from it; false when the peer has gone.
    fn turn(&mut self, buffer: &mut [u8], segments: &[Mutex<Segments>], journal: Option<&Journal>) -> Result<bool> {
        let kept = self.cut.len();
        buffer[..kept].copy_from_slice(&self.cut);
        let filled = match (&*self.stream).read(&mut buffer[kept..]) {
            Ok(0) => return Ok(false),
            Ok(count) => kept + count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
            Err(_) => return Ok(false),
        };
        let (frames, whole) = whole_frames(&buffer[..filled])?;
        if frames > 0 {
            segments[self.segment].lock().unwrap_or_else(PoisonError::into_inner).append(&buffer[..whole])?;
            match journal {
                Some(journal) => journal.submit(&self.stream, frames, &buffer[..whole]),
                None => answer(&self.stream, frames)?,
            }
        }
        self.cut.clear();
        self.cut.extend_from_slice(&buffer[whole..filled]);
        Ok(true)
    }
}

/// How many whole frames there are, and how many bytes they take; every checksum must be right.
fn whole_frames(bytes: &[u8]) -> Result<(usize, usize)> {
    let (mut frames, mut at) = (0, 0);
    while bytes.len() >= at + HEAD {
        let length = usize::try_from(u32::from_be_bytes(bytes[at..at + 4].try_into()?))?;
        let end = at + HEAD + length;
        ensure!(end - at <= BUFFER, "a frame of {length} bytes is larger than the buffer");
        if bytes.len() < end {
            break;
        }
        let crc = u32::from_be_bytes(bytes[at + 4..at + HEAD].try_into()?);
        ensure!(crc == crc32c(&bytes[at + HEAD..end]), "a wrong checksum");
        (frames, at) = (frames + 1, end);
    }
    Ok((frames, at))
}
