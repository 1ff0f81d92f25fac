//! Keeps the C library's destructors from running while another thread is inside it.
//!
//! `exit` runs the destructors of shared libraries without stopping other threads. MIT Kerberos then destroys its mutexes, and a login
//! that is still running aborts the process. An exit handler runs before those destructors. It stops new calls and waits for the others.
#![expect(unsafe_code, reason = "registers an exit handler")]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::ops::Deref;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_support::lock;

/// A call that takes longer is waiting for a KDC, which can take minutes.
const WAIT: Duration = Duration::from_secs(1);

static CALLS: Mutex<Calls> = Mutex::new(Calls { running: 0, is_exiting: false });
static CHANGED: Condvar = Condvar::new();

struct Calls {
    running: usize,
    is_exiting: bool,
}

/// Access to the library's functions.
pub(super) struct Call<'a, T>(&'a T);

impl<'a, T> Call<'a, T> {
    /// Never returns once the process is exiting.
    pub(super) fn begin(functions: &'a T) -> Self {
        CHANGED.wait_while(calls(), |calls| calls.is_exiting).unwrap_or_else(PoisonError::into_inner).running += 1;
        Self(functions)
    }
}

impl<T> Deref for Call<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0
    }
}

impl<T> Drop for Call<'_, T> {
    fn drop(&mut self) {
        calls().running -= 1;
        CHANGED.notify_all();
    }
}

fn calls() -> MutexGuard<'static, Calls> {
    lock(&CALLS)
}

/// Stops new calls, and returns whether the running ones have ended in time.
fn drain() -> bool {
    let mut calls = calls();
    calls.is_exiting = true;
    CHANGED.wait_timeout_while(calls, WAIT, |calls| calls.running > 0).is_ok_and(|(calls, _)| calls.running == 0)
}

/// Registers the exit handler. If a call does not end, the handler ends the process with its exit status and skips the destructors.
#[cfg(target_env = "gnu")]
pub(super) fn install() {
    use std::ffi::{c_int, c_void};
    use std::ptr::null_mut;

    unsafe extern "C" {
        fn on_exit(handler: extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
        fn fflush(stream: *mut c_void) -> c_int;
        safe fn _exit(status: c_int) -> !;
    }
    extern "C" fn handler(status: c_int, _: *mut c_void) {
        if !drain() {
            // SAFETY: null selects all streams.
            unsafe { fflush(null_mut()) };
            _exit(status);
        }
    }
    // SAFETY: the handler has the declared type and ignores its argument.
    unsafe { on_exit(handler, null_mut()) };
}

/// Registers the exit handler. Only glibc gives it the exit status, so here the destructors also run if a call does not end.
#[cfg(not(target_env = "gnu"))]
pub(super) fn install() {
    unsafe extern "C" {
        safe fn atexit(handler: extern "C" fn()) -> std::ffi::c_int;
    }
    extern "C" fn handler() {
        drain();
    }
    atexit(handler);
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use std::process::Command;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;

    use super::*;

    const CALL_MS: &str = "MILENA_TEST_CALL_MS";
    static IS_INSIDE: AtomicBool = AtomicBool::new(false);

    /// Exits while another thread makes calls of `length`. An earlier exit handler acts as the library's destructor.
    fn exit_during_calls(length: Duration) -> ! {
        unsafe extern "C" {
            safe fn atexit(handler: extern "C" fn()) -> std::ffi::c_int;
        }
        extern "C" fn destructor() {
            for _ in 0..50 {
                assert!(!IS_INSIDE.load(Ordering::SeqCst));
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        atexit(destructor);
        install();
        let (sender, began) = mpsc::channel();
        std::thread::spawn(move || {
            loop {
                let _call = Call::begin(&());
                IS_INSIDE.store(true, Ordering::SeqCst);
                let _ = sender.send(());
                std::thread::sleep(length);
                IS_INSIDE.store(false, Ordering::SeqCst);
            }
        });
        assert!(began.recv().is_ok());
        std::process::exit(7)
    }

    #[test]
    fn destructors_do_not_run_during_a_call() -> Result<(), Box<dyn std::error::Error>> {
        if let Ok(length) = std::env::var(CALL_MS) {
            exit_during_calls(Duration::from_millis(length.parse()?));
        }
        for length in ["10", "600000"] {
            let mut child = Command::new(std::env::current_exe()?);
            let output = child.arg("destructors_do_not_run_during_a_call").env(CALL_MS, length).output()?;
            assert_eq!(output.status.code(), Some(7), "{output:?}");
        }
        Ok(())
    }
}
