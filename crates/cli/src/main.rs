//! The binary `milena`. Its commands are in the library of this package.

use std::process::ExitCode;

mod allocator;

/// Gives memory back to the system when load falls, and frees across threads without a lock.
#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

fn main() -> ExitCode {
    allocator::shorten_purge_delay();
    milena::run()
}
