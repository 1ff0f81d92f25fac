//! Memory that direct writes may begin at, in large pages once there is much of it.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::io;
use std::num::NonZeroUsize;
use std::ptr::NonNull;

use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};

/// What direct writes are aligned to, in memory and in the file.
pub const ALIGN: usize = 4096;

/// The larger pages of most machines. The kernel looks up every page that is written from; with small ones that took 3 % of a busy broker's CPU.
const HUGE: usize = 2 << 20;

/// Bytes at an address that direct writes may begin at. Grows like a `Vec`.
#[derive(Debug)]
pub struct AlignedBuffer {
    start: NonNull<u8>,
    capacity: usize,
    length: usize,
}

// SAFETY: the memory belongs to this value alone, and is reached only through `&self` (reading) and `&mut self`.
unsafe impl Send for AlignedBuffer {}
// SAFETY: as above; there is no interior mutability.
unsafe impl Sync for AlignedBuffer {}

/// Empty, and takes no memory yet.
impl Default for AlignedBuffer {
    fn default() -> Self {
        Self { start: NonNull::without_provenance(NonZeroUsize::new(ALIGN).expect("not zero")), capacity: 0, length: 0 }
    }
}

impl AlignedBuffer {
    /// Empty, with room for `capacity` bytes.
    pub fn with_capacity(capacity: usize) -> Self {
        let capacity = capacity.max(1).next_multiple_of(if capacity < HUGE { ALIGN } else { HUGE });
        Self { start: allocate(capacity), capacity, length: 0 }
    }

    pub fn len(&self) -> usize {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub fn capacity(&self) -> usize {
        self.capacity
    }

    pub fn clear(&mut self) {
        self.length = 0;
    }

    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        let length = self.length.checked_add(bytes.len()).expect("bytes in memory are fewer than addresses");
        if length > self.capacity {
            self.grow(length);
        }
        // SAFETY: `capacity >= length`, so the range behind the present bytes is inside the allocation; `bytes` is a borrow of
        // something else, because `self` is borrowed mutably.
        unsafe { self.start.as_ptr().add(self.length).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.length = length;
    }

    /// Zeros up to the next multiple of [`ALIGN`].
    pub fn pad(&mut self) {
        const ZEROS: [u8; ALIGN] = [0; ALIGN];
        let missing = self.length.next_multiple_of(ALIGN) - self.length;
        self.extend_from_slice(&ZEROS[..missing]);
    }

    fn grow(&mut self, length: usize) {
        let mut larger = Self::with_capacity(length.max(self.capacity.saturating_mul(2)));
        larger.extend_from_slice(self);
        *self = larger;
    }
}

impl std::ops::Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the first `length` bytes of the allocation were zeroed or written.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.length) }
    }
}

impl std::ops::DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as for `deref`; `&mut self` keeps all others away.
        unsafe { std::slice::from_raw_parts_mut(self.start.as_ptr(), self.length) }
    }
}

impl Drop for AlignedBuffer {
    fn drop(&mut self) {
        if self.capacity > 0 {
            // SAFETY: `start` came from `allocate(capacity)` and is not used after this.
            unsafe { free(self.start, self.capacity) };
        }
    }
}

fn layout(capacity: usize) -> Layout {
    Layout::from_size_align(capacity, ALIGN).expect("no buffer takes half of all addresses")
}

/// Zeroed memory of `capacity` bytes, a multiple of [`ALIGN`] and not zero; from [`HUGE`] on a multiple of that, in pages of that size if there are any.
fn allocate(capacity: usize) -> NonNull<u8> {
    let start = if capacity < HUGE {
        // SAFETY: the layout is not of size zero.
        unsafe { alloc_zeroed(layout(capacity)) }
    } else {
        map_huge(capacity).unwrap_or_default()
    };
    NonNull::new(start).unwrap_or_else(|| handle_alloc_error(layout(capacity)))
}

/// # Safety
///
/// `start` came from [`allocate`] with this capacity, and nobody uses it any more.
unsafe fn free(start: NonNull<u8>, capacity: usize) {
    if capacity < HUGE {
        // SAFETY: as above.
        unsafe { dealloc(start.as_ptr(), layout(capacity)) };
    } else {
        // SAFETY: as above; it was mapped for this buffer alone.
        let _ = unsafe { munmap(start.as_ptr().cast(), capacity) };
    }
}

/// Not the allocator's memory: what that has in small pages already would stay there.
fn map_huge(capacity: usize) -> io::Result<*mut u8> {
    // The kernel begins where it likes, so that there must be one page more, and what lies around is given back.
    let (protection, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE);
    // SAFETY: new memory, at a place that the kernel chooses.
    let mapped = unsafe { mmap_anonymous(std::ptr::null_mut(), capacity + HUGE, protection, flags) }?;
    let before = mapped.addr().next_multiple_of(HUGE) - mapped.addr();
    // SAFETY: `before` is less than `HUGE`, so that all three parts lie in what was just mapped and used by nobody.
    unsafe {
        let start = mapped.byte_add(before);
        if before > 0 {
            munmap(mapped, before)?;
        }
        munmap(start.byte_add(capacity), HUGE - before)?;
        // Without them it works as well.
        crate::sys::prefer_huge_pages(start, capacity);
        Ok(start.cast())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_keeps_its_bytes_and_its_alignment() {
        let mut buffer = AlignedBuffer::default();
        let mut expected = Vec::new();
        for round in 0..200_u8 {
            let piece = vec![round; usize::from(round) * 371];
            buffer.extend_from_slice(&piece);
            expected.extend(piece);
            assert_eq!(buffer.as_ptr().addr() % ALIGN, 0);
        }
        assert_eq!(&buffer[..], expected);
        buffer.pad();
        assert!(buffer.len().is_multiple_of(ALIGN) && buffer[expected.len()..].iter().all(|byte| *byte == 0));
        buffer.clear();
        buffer.extend_from_slice(b"again");
        assert_eq!(&buffer[..], b"again");
    }
}
