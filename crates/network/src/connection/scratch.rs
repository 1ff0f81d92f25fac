//! Room that produce and fetch requests use again. It belongs to a thread, not to a connection: whatever a request needs is in the processor's
//! cache from the one before, whoever sent that, and a thousand connections hold no more of it than one.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};

use super::Pending;
use crate::api::{fetch, produce};

/// Empty rings that a thread keeps: with `power-safe` many connections wait for one write.
const RINGS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Scratch {
    pub(super) produce: produce::Scratch,
    pub(super) fetch: fetch::Scratch,
    rings: Vec<VecDeque<Pending>>,
}

impl Scratch {
    /// Gives a connection that has no room for pending requests some.
    pub(super) fn lend_ring(&mut self, ring: &mut VecDeque<Pending>) {
        if ring.capacity() == 0 {
            *ring = self.rings.pop().unwrap_or_default();
        }
    }

    /// Takes it back once nothing is pending.
    pub(super) fn take_ring_back(&mut self, ring: &mut VecDeque<Pending>) {
        if ring.is_empty() && ring.capacity() > 0 {
            let ring = std::mem::take(ring);
            if self.rings.len() < RINGS_MAX {
                self.rings.push(ring);
            }
        }
    }
}

thread_local! {
    static IDLE: Cell<Option<Box<Scratch>>> = const { Cell::new(None) };
}

/// The scratch of this thread, until it is dropped: before anything is awaited.
pub(super) struct Borrowed(Option<Box<Scratch>>);

pub(super) fn borrow() -> Borrowed {
    Borrowed(Some(IDLE.take().unwrap_or_default()))
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        // What a panic has left is nobody's to go on with.
        if !std::thread::panicking() {
            IDLE.set(self.0.take());
        }
    }
}

impl Deref for Borrowed {
    type Target = Scratch;

    fn deref(&self) -> &Scratch {
        self.0.as_deref().expect("taken only by the drop")
    }
}

impl DerefMut for Borrowed {
    fn deref_mut(&mut self) -> &mut Scratch {
        self.0.as_deref_mut().expect("taken only by the drop")
    }
}
