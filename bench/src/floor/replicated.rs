//! The floor of a replicated write: a leader appends and journals what it receives, forwards it to two durable floors, and answers once
//! all three have it on stable storage. It pushes each read at once, so there are no fetch requests.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;

use super::journal::{Done, Journal};
use super::segments::{Files, Segments};
use super::{ANSWER, BUFFER, PARTITIONS, answer, serve_each, whole_frames};
use crate::party::wait_for;

/// The frames that wait for their acknowledgement.
struct Commits {
    /// Frames on stable storage, for the leader and then for each follower.
    durable: Vec<usize>,
    received: usize,
    /// The client, its number of frames, and the value of `received` after them.
    waiting: VecDeque<(Arc<TcpStream>, usize, usize)>,
}

fn on_durable(commits: &Mutex<Commits>, replica: usize, frames: usize) {
    let mut commits = commits.lock().unwrap_or_else(PoisonError::into_inner);
    commits.durable[replica] += frames;
    let committed = commits.durable.iter().copied().min().unwrap_or(0);
    while let Some((client, frames, _)) = commits.waiting.pop_front_if(|(_, _, end)| *end <= committed) {
        // A generator that has ended waits for nothing.
        let _ = answer(&client, frames);
    }
}

/// Leads for clients on `port`, and follows other leaders on `follower_port`, with one journal for both. Serves until it is killed.
pub(crate) fn serve((port, follower_port): (u16, u16), directory: &Path, followers: &[SocketAddr]) -> Result<()> {
    let files = Arc::new(Files::default());
    let journal = &Journal::start(directory, Some(Arc::clone(&files)))?;
    let segments = |n: u64| Segments::new(directory.join(n.to_string()), Arc::clone(&files)).map(Mutex::new);
    let segments = &(0..2 * PARTITIONS).map(segments).collect::<Result<Vec<_>>>()?;
    let (followed, led) = segments.split_at(PARTITIONS as usize);
    let from_leaders = &TcpListener::bind((Ipv4Addr::LOCALHOST, follower_port))?;
    let commits = &Arc::new(Mutex::new(Commits { durable: vec![0; 1 + followers.len()], received: 0, waiting: VecDeque::new() }));
    std::thread::scope(|scope| {
        scope.spawn(|| super::append_all(from_leaders, &AtomicU64::new(0), followed, Some(journal)).expect("the floor follows"));
        let mut streams = Vec::new();
        for (replica, address) in (1..).zip(followers) {
            wait_for(*address)?;
            let stream = TcpStream::connect(address)?;
            stream.set_nodelay(true)?;
            streams.push(stream.try_clone()?);
            scope.spawn(move || count_answers(stream, |frames| on_durable(commits, replica, frames)));
        }
        lead(port, led, journal, commits, &streams)
    })
}

fn count_answers(mut stream: TcpStream, on_answers: impl Fn(usize)) {
    let (mut buffer, mut bytes) = ([0; 4096], 0);
    while let Ok(count @ 1..) = stream.read(&mut buffer) {
        bytes += count;
        on_answers(bytes / ANSWER);
        bytes %= ANSWER;
    }
}

fn lead(port: u16, segments: &[Mutex<Segments>], journal: &Journal, commits: &Arc<Mutex<Commits>>, followers: &[TcpStream]) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let mut buffer = vec![0; BUFFER];
    let greet = |_, stream| (Arc::new(stream), Vec::new());
    serve_each(&listener, &AtomicU64::new(0), greet, |poll, number, (client, cut): &mut (Arc<TcpStream>, Vec<u8>)| {
        buffer[..cut.len()].copy_from_slice(cut);
        let filled = match (&**client).read(&mut buffer[cut.len()..]) {
            Ok(count @ 1..) => cut.len() + count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
            Ok(_) | Err(_) => return Ok(rustix::event::epoll::delete(poll, client).map(|()| false)?),
        };
        let (frames, whole) = whole_frames(&buffer[..filled])?;
        *cut = buffer[whole..filled].to_vec();
        if frames > 0 {
            let mut waiting = commits.lock().unwrap_or_else(PoisonError::into_inner);
            waiting.received += frames;
            let end = waiting.received;
            waiting.waiting.push_back((Arc::clone(client), frames, end));
            drop(waiting);
            followers.iter().try_for_each(|mut follower| follower.write_all(&buffer[..whole]))?;
            segments[(number % PARTITIONS) as usize].lock().unwrap_or_else(PoisonError::into_inner).append(&buffer[..whole])?;
            let commits = Arc::clone(commits);
            journal.submit_with(&buffer[..whole], Done::Call(Box::new(move || on_durable(&commits, 0, frames))));
        }
        Ok(true)
    })
}
