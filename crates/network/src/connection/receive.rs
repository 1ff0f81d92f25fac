//! Bytes in: finds whole frames in what a client sends, within bounds.
//!
//! A frame is an int32 size and that many bytes. All connections of a thread read into one shared buffer, which is in the CPU's cache. Between
//! reads, a connection moves what is left into a private buffer of that size, so an idle connection holds nothing. Received bytes stay where
//! they were read until their request is done: batches are patched in place and written from here.
//!
//! Beyond its head, a frame is read only with a grant for all of it (`engine/admission`). While memory is plentiful, a read is not limited to
//! the head, because the grant will follow at once. If it does not, the excess is entered as a charge. While memory is short, a
//! head that has arrived stays in its socket too, because thousands of waiters would otherwise hold more than all the grants.
//!
//! Budget: one read system call for many frames; no allocation once warm.
//!
//! Source: DESIGN §3 (admission); semantics rules 8, 71; observed 3.

use std::sync::Arc;

use milena_engine::admission::{HEAD_BYTES, SMALL_BYTES};
use milena_node::runtime::admission::{Admission, Charge, Class, Grant};
use milena_protocol::api::ApiKey;

use crate::buffer_pool::{self, BUFFER_SIZE};

/// Fewer bytes of an unfinished frame than that are copied out of the shared buffer and back. More fill most of the buffer, and keep it.
const CARRY_MAX: usize = BUFFER_SIZE / 2;
/// int16 key, int16 version, int32 correlation id: no request is shorter.
const SHORTEST_REQUEST: usize = 8;
/// The size and the API key of a frame, which are all that a request for a grant needs.
const LABEL_BYTES: usize = 6;

/// Why a connection's bytes cannot be taken; the connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("a frame of {size} bytes; socket.request.max.bytes allows {limit}")]
    TooLarge { size: i64, limit: usize },
    #[error("a frame of {size} bytes is too short for a request header")]
    TooShort { size: i32 },
}

/// Where the next bytes of a client are to be put.
#[derive(Debug, PartialEq, Eq)]
pub enum Room<'a> {
    Bytes(&'a mut [u8]),
    /// The frame under way waits for its grant.
    None,
}

/// A frame that was taken out of its connection's buffer, with the memory it is charged for.
#[derive(Debug)]
pub struct Frame {
    bytes: Vec<u8>,
    content: std::ops::Range<usize>,
    _charge: Option<Charge>,
    _grant: Option<Grant>,
}

impl Frame {
    /// Without its size.
    pub fn content(&self) -> &[u8] {
        &self.bytes[self.content.clone()]
    }
}

/// The unread end of one connection.
#[derive(Debug)]
pub struct Receive {
    admission: Arc<Admission>,
    max_frame: usize,
    /// The shared buffer if its length is `BUFFER_SIZE`, and otherwise a private one.
    buffer: Vec<u8>,
    /// An empty private buffer of at most `HEAD_BYTES`, kept while the shared one is in use and memory is plentiful.
    spare: Vec<u8>,
    /// Bytes of `buffer` that are filled, and of those the ones that were taken.
    filled: usize,
    taken: usize,
    /// For bytes beyond a head that no grant covers.
    charge: Option<Charge>,
    /// For the frame at the start of `buffer`.
    grant: Option<Grant>,
    /// The head of the frame under way has arrived, although a part of it is still in the socket.
    has_unread_head: bool,
}

impl Receive {
    /// `max_frame`: `socket.request.max.bytes`.
    pub fn new(admission: Arc<Admission>, max_frame: usize) -> Self {
        Self {
            admission,
            max_frame,
            buffer: Vec::new(),
            spare: Vec::new(),
            filled: 0,
            taken: 0,
            charge: None,
            grant: None,
            has_unread_head: false,
        }
    }

    /// While memory is short, learns whether the `unread` bytes of the socket complete a head. Call it before [`Receive::room`].
    pub(super) fn look_for_head(&mut self, unread: impl FnOnce() -> usize) {
        if self.grant.is_none() && self.admission.is_tight() && !self.has_whole_frame() {
            self.has_unread_head = self.filled - self.taken + unread() >= HEAD_BYTES;
        }
    }

    /// Where to read to. Never empty when it is `Bytes`, as long as no whole frame is waiting.
    pub fn room(&mut self) -> Result<Room<'_>, FrameError> {
        self.ask_for_memory()?;
        if self.grant.as_ref().is_some_and(Grant::is_waiting) {
            return Ok(Room::None);
        }
        let granted = if self.grant.is_some() { self.frame_under_way() } else { 0 };
        if granted > BUFFER_SIZE {
            if self.buffer.len() != granted {
                self.move_to(vec![0; granted]);
            }
        } else if self.buffer.len() != BUFFER_SIZE && self.filled <= BUFFER_SIZE {
            self.move_to(buffer_pool::take());
        }
        let limit = if self.has_unread_head && self.filled < LABEL_BYTES {
            LABEL_BYTES
        } else if self.admission.is_tight() {
            granted + HEAD_BYTES
        } else {
            usize::MAX
        };
        let end = self.buffer.len().min(limit.max(self.filled));
        Ok(Room::Bytes(&mut self.buffer[self.filled..end]))
    }

    /// Asks for a grant if the head of a larger frame has arrived, and learns whether an earlier request was granted.
    pub(super) fn ask_for_memory(&mut self) -> Result<(), FrameError> {
        self.drop_taken();
        let needed = if self.has_unread_head { LABEL_BYTES } else { HEAD_BYTES };
        let Some(whole) = self.unfinished()?.filter(|whole| *whole > HEAD_BYTES && self.filled >= needed) else { return Ok(()) };
        let class = if self.is_request_of(ApiKey::Produce) { Class::Produce } else { Class::Other };
        let grant = self.grant.get_or_insert_with(|| self.admission.ask(class, memory_for(whole)));
        grant.refresh();
        if !grant.is_waiting() {
            self.charge = None;
        }
        Ok(())
    }

    /// The unread bytes of a waiting frame that may move to [`Class::Arrived`] once its socket holds them. Only produce and fetch
    /// requests may, because the other requests keep their grants while they wait for other clients.
    pub(super) fn rest_of_small_waiter(&self) -> Option<usize> {
        self.upload().filter(|grant| grant.is_waiting() && grant.class() != Class::Arrived)?;
        let whole = self.frame_under_way();
        let may_move = whole <= SMALL_BYTES && (self.is_request_of(ApiKey::Produce) || self.is_request_of(ApiKey::Fetch));
        may_move.then(|| whole - self.filled)
    }

    /// The socket holds the [rest](Receive::rest_of_small_waiter) of the waiting frame.
    pub(super) fn on_rest_arrived(&mut self) {
        self.grant = Some(self.admission.ask(Class::Arrived, memory_for(self.frame_under_way())));
    }

    /// Of the frame at the start of `buffer`.
    fn is_request_of(&self, key: ApiKey) -> bool {
        self.buffer.get(4..LABEL_BYTES) == Some(&key.code().to_be_bytes())
    }

    /// The grant of the frame under way, which may still be waiting.
    pub(super) fn upload(&self) -> Option<&Grant> {
        self.grant.as_ref().filter(|_| !self.has_whole_frame())
    }

    /// Whether a read must take no more from the socket than it has room for.
    pub(super) fn is_memory_short(&self) -> bool {
        self.admission.is_tight()
    }

    /// `count` bytes were read into the room.
    pub fn filled(&mut self, count: usize) {
        self.filled += count;
        assert!(self.filled <= self.buffer.len(), "no more is read than there was room for");
        if let Some(grant) = &self.grant {
            grant.on_received();
        }
    }

    /// The place of the next whole frame's content (without its size) in `bytes`, which counts as taken.
    ///
    /// Errors: the announced size is out of bounds; nothing is allocated for it.
    pub fn next_frame(&mut self) -> Result<Option<std::ops::Range<usize>>, FrameError> {
        let Some(size) = self.announced()? else { return Ok(None) };
        let start = self.taken + 4;
        if self.filled - start < size {
            return Ok(None);
        }
        self.taken = start + size;
        self.has_unread_head = false;
        Ok(Some(start..start + size))
    }

    /// Puts the frame that was taken last back; it is found again by `next_frame`.
    pub fn untake(&mut self, frame: &std::ops::Range<usize>) {
        assert_eq!(self.taken, frame.end, "only the last one can be put back");
        self.taken = frame.start - 4;
    }

    /// The received bytes; ranges of `next_frame` count from its start until `rest` is called.
    pub fn bytes(&mut self) -> &mut [u8] {
        &mut self.buffer
    }

    /// Whether the size of an unfinished frame was announced or begun: a client that stops here holds something up.
    pub fn is_inside_frame(&self) -> bool {
        self.filled > self.taken
    }

    /// Announced size of the frame that is not whole yet; 0 if none is.
    pub fn frame_under_way(&self) -> usize {
        self.unfinished().ok().flatten().unwrap_or(0)
    }

    /// Whether memory was charged for the unfinished frame.
    pub fn is_charged(&self) -> bool {
        self.charge.is_some() || self.is_granted()
    }

    fn is_granted(&self) -> bool {
        self.grant.as_ref().is_some_and(|grant| !grant.is_waiting())
    }

    /// Takes the frame `range`, the last one taken, out, because its request may wait for long. It keeps its grant, or is charged.
    pub fn take_out(&mut self, range: std::ops::Range<usize>) -> Frame {
        let grant = self.grant.take();
        let (bytes, content) = if self.buffer.len() > BUFFER_SIZE {
            assert_eq!(self.taken, self.filled, "a buffer of a frame's size holds nothing else");
            self.filled = 0;
            self.taken = 0;
            (std::mem::take(&mut self.buffer), range)
        } else {
            (self.buffer[range.clone()].to_vec(), 0..range.len())
        };
        let charge = (grant.is_none() && bytes.len() > HEAD_BYTES).then(|| self.admission.enter(bytes.len()));
        self.rest();
        Frame { bytes, content, _charge: charge, _grant: grant }
    }

    /// Everything that was taken is done with: gives the shared buffer back, unless what is left fills most of it.
    pub fn rest(&mut self) {
        let left = self.filled - self.taken;
        if self.taken > 0 {
            self.grant = None;
        }
        let is_shared = self.buffer.len() == BUFFER_SIZE;
        // Whole frames that wait their turn in a private buffer are not copied again for each one that is taken.
        let has_surplus = self.taken > 0 && !self.has_whole_frame();
        if left < CARRY_MAX && (is_shared || has_surplus) {
            let mut private = if left <= HEAD_BYTES { std::mem::take(&mut self.spare) } else { Vec::new() };
            private.reserve_exact(left);
            private.extend_from_slice(&self.buffer[self.taken..self.filled]);
            self.replace_buffer(private);
        }
        let is_covered = self.buffer.len() <= HEAD_BYTES || self.is_granted();
        self.charge = (!is_covered).then(|| self.admission.enter(self.buffer.len()));
    }

    /// Whether the next frame is there to be taken.
    pub fn has_whole_frame(&self) -> bool {
        matches!(self.announced(), Ok(Some(size)) if self.filled - self.taken >= size + 4)
    }

    /// Size of the frame that begins at `taken`, if its four bytes are there.
    fn announced(&self) -> Result<Option<usize>, FrameError> {
        let Some(size) = self.buffer[self.taken..self.filled].first_chunk::<4>() else { return Ok(None) };
        let size = i32::from_be_bytes(*size);
        let Ok(bytes) = usize::try_from(size) else {
            return Err(FrameError::TooLarge { size: i64::from(size), limit: self.max_frame });
        };
        if bytes > self.max_frame {
            return Err(FrameError::TooLarge { size: i64::from(size), limit: self.max_frame });
        }
        if bytes < SHORTEST_REQUEST {
            return Err(FrameError::TooShort { size });
        }
        Ok(Some(bytes))
    }

    /// Bytes of the frame under way with its size, if they are not all there.
    fn unfinished(&self) -> Result<Option<usize>, FrameError> {
        let Some(size) = self.announced()? else { return Ok(None) };
        let whole = size + 4;
        Ok((self.filled - self.taken < whole).then_some(whole))
    }

    /// Moves the frame under way to the start of the buffer.
    fn drop_taken(&mut self) {
        if self.taken > 0 && !self.has_whole_frame() {
            self.grant = None;
            self.buffer.copy_within(self.taken..self.filled, 0);
            self.filled -= self.taken;
            self.taken = 0;
        }
    }

    /// Continues in `buffer`, which has room for what is left.
    fn move_to(&mut self, mut buffer: Vec<u8>) {
        let left = &self.buffer[self.taken..self.filled];
        buffer[..left.len()].copy_from_slice(left);
        self.replace_buffer(buffer);
    }

    /// `buffer` starts with a copy of what is left.
    fn replace_buffer(&mut self, buffer: Vec<u8>) {
        let mut former = std::mem::replace(&mut self.buffer, buffer);
        self.filled -= self.taken;
        self.taken = 0;
        if former.capacity() <= HEAD_BYTES && !self.admission.is_tight() {
            former.clear();
            self.spare = former;
        } else {
            buffer_pool::give_back(former);
        }
    }
}

/// From `CARRY_MAX` on, a frame keeps the shared buffer.
fn memory_for(frame: usize) -> usize {
    if frame > CARRY_MAX { frame.max(BUFFER_SIZE) } else { frame }
}

impl Drop for Receive {
    /// Most connections end while they hold the shared buffer, to find out that nothing more comes.
    fn drop(&mut self) {
        buffer_pool::give_back(std::mem::take(&mut self.buffer));
    }
}

#[cfg(test)]
mod tests;
