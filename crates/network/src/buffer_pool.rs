//! Read buffers that the connections of a thread share: one that has nothing to read holds none.
//!
//! By thread, because a buffer that another processor has just written costs more than the bytes that come into it.

use std::cell::RefCell;

/// Size of a shared read buffer. Measured: 256 KiB stays in the second-level cache of one core.
pub const BUFFER_SIZE: usize = 256 * 1024;
/// Idle buffers that a thread keeps for its next readable connection.
const IDLE_MAX: usize = 2;

thread_local! {
    /// The newest last: it is the one in cache.
    static IDLE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

pub(crate) fn take() -> Vec<u8> {
    IDLE.with_borrow_mut(Vec::pop).unwrap_or_else(|| vec![0; BUFFER_SIZE])
}

/// For the next one, if it is of the usual size.
pub(crate) fn give_back(buffer: Vec<u8>) {
    if buffer.len() != BUFFER_SIZE {
        return;
    }
    // A thread that ends has no next one.
    let _ = IDLE.try_with(|idle| {
        let mut idle = idle.borrow_mut();
        if idle.len() < IDLE_MAX {
            idle.push(buffer);
        }
    });
}
