//! The schema formats, through the public interface.

mod bad_input;
mod golden;
mod payloads;
mod references;
