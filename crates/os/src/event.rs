//! How a named thread tells the tasks of a runtime that something has come: an eventfd that the runtime watches as it watches sockets.
//!
//! A waker called from outside the runtime makes tokio wake a worker that *searches* for work, and who searches and finds wakes the next worker
//! to search on: a second wake-up for every one that was meant. Who is woken by the runtime's own poll of its files does not search.
//!
//! Deliberately not here: what has come; whoever waits looks for himself.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::io::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Set by any thread, waited for by one task.
#[derive(Debug)]
pub struct Event {
    reader: AsyncFd<OwnedFd>,
    /// `None` for an eventfd, which is read and written through one descriptor.
    writer: Option<OwnedFd>,
}

impl Event {
    /// Errors: the process has no descriptor left. Panics outside a runtime.
    pub fn new() -> io::Result<Self> {
        let (reader, writer) = crate::sys::event()?;
        // SAFETY: the descriptor is owned by what is registered, which hands it out unchanged and closes it when it is dropped.
        Ok(Self { reader: unsafe { AsyncFd::register_with_interest(reader, Interest::READABLE)? }, writer })
    }

    /// Lets the next `wait` return, or the one under way. Set twice before that, it is one event.
    pub fn set(&self) {
        // It fails only if the counter or the socket buffer is full, and then the event is already set.
        let _ = rustix::io::write(self.descriptor(), &1_u64.to_ne_bytes());
    }

    /// For who tells the kernel to set it.
    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.writer.as_ref().unwrap_or(self.reader.get_ref()).as_fd()
    }

    /// Returns once it was set since the last return.
    pub async fn wait(&self) -> io::Result<()> {
        loop {
            let mut ready = self.reader.readable().await?;
            match rustix::io::read(self.reader.get_ref(), &mut [0_u8; 8]) {
                Ok(_) => {
                    // A socket holds one message for each `set`.
                    while self.writer.is_some() && rustix::io::read(self.reader.get_ref(), &mut [0_u8; 256]).is_ok_and(|read| read > 0) {}
                    // It is read empty, so whoever sets it from here on makes it ready anew, which a later event is: only the one that was waited
                    // for is forgotten, and the next wait is spared a read in vain.
                    ready.clear_ready();
                    return Ok(());
                }
                Err(Errno::AGAIN) => ready.clear_ready(),
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn set_before_and_set_during_the_wait() {
        let event = Arc::new(Event::new().expect("a descriptor"));
        event.set();
        event.set();
        event.wait().await.expect("an event");
        let setter = Arc::clone(&event);
        let thread = std::thread::spawn(move || setter.set());
        event.wait().await.expect("another");
        thread.join().expect("it has set it");
    }
}
