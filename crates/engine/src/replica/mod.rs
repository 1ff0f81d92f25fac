//! One replica of a partition: its role, the high watermark, the ISR, what a reader may see, and fetch sessions.
//!
//! Not here: where bytes are stored (`engine/log`), elections (`engine/metadata`), and connections (`crates/network`).
//!
//! Invariants, cited by assertions and tests:
//! - R1: log start ≤ high watermark ≤ log end.
//! - R2: the high watermark never decreases. A truncated log gets a new state machine.
//! - R3: a waiter is released once the offset it waits for is committed, or can no longer be committed under this leader.
//! - R4: a fetch session returns a partition only if something changed.
//! - R5: a leader advances the high watermark only to an offset that every member of the maximal ISR has stored, and only while the ISR
//!   has its minimum size. The maximal ISR includes replicas whose addition the controller may have accepted.
//! - R6: a follower truncates by leader epoch, never to its high watermark.
//!
//! Reading order: `state`, `leader`, `isr` (with R10 to R12 in `isr/leaving`), `delay`, `follower`, `integrity` (with R7 to R9), `compare`, `stray`, `view`, `fetch_session`,
//! `pipeline`, `bulk`, `throttle`, `transit`.

pub mod bulk;
pub mod compare;
pub mod compression;
pub mod delay;
pub mod fetch_session;
pub mod follower;
pub mod integrity;
pub mod isr;
pub mod leader;
pub mod link;
pub mod pipeline;
mod slowness;
pub mod state;
pub mod stray;
pub mod throttle;
pub mod transit;
pub mod view;
