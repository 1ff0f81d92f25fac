//! The library through its public API: with the test driver, and against a broker in this process or the one that
//! `MILENA_TEST_BOOTSTRAP` names.

mod asynchronous;
mod bad_input;
mod codecs;
mod dropped;
mod fixture;
mod foreign_keys;
mod future;
mod inputs;
mod java_settings;
mod join_model;
mod lifecycle;
mod live;
mod losses;
mod model;
mod operators;
mod partitioners;
mod processors;
mod queries;
mod reference;
mod refusals;
mod released_state;
mod retention;
mod runtime;
mod shapes;
mod takeover;
mod watermarks;
