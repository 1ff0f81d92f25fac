//! The schema formats, through the public interface.

mod accepted;
mod bad_input;
mod golden;
mod payloads;
mod references;
