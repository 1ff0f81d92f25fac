//! `println!` and `eprintln!` that do not panic when the stream is closed or full.
//!
//! They replace the standard macros throughout this crate. A panic in the middle of a command would skip its cleanup, such as removing
//! a throttle or stopping a local cluster. The command runs to its end instead, and `main` reports the first failed write.

use std::fmt::Arguments;
use std::io::{self, Write};
use std::sync::OnceLock;

static FIRST_ERROR: OnceLock<io::Error> = OnceLock::new();

macro_rules! println {
    ($($format:tt)+) => { $crate::output::write_line(format_args!($($format)+)) };
}

macro_rules! eprintln {
    ($($format:tt)+) => { $crate::output::write_error_line(format_args!($($format)+)) };
}

pub(crate) fn write_line(line: Arguments<'_>) {
    if let Err(error) = writeln!(io::stdout(), "{line}") {
        FIRST_ERROR.get_or_init(|| error);
    }
}

/// There is nowhere to report a failure.
pub(crate) fn write_error_line(line: Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// The first error from writing to standard output.
pub(crate) fn error() -> Option<&'static io::Error> {
    FIRST_ERROR.get()
}
