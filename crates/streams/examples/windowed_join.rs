//! Joins each click with the impressions of the same key that are at most ten seconds away in event time.
//!
//! The values of both topics are times in milliseconds since 1970, as text. The output has the milliseconds between the two.
//!
//! `cargo run -p milena-streams --example windowed_join -- --input impressions --clicks clicks --output delays --state-dir state`

mod launch;

use std::time::Duration;

use clap::Parser;
use milena_streams::{BoxError, JoinWindows, Json, StreamsBuilder};

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: launch::Options,
    #[arg(long, value_name = "TOPIC")]
    clicks: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let Arguments { options, clicks } = Arguments::parse();
    let builder = StreamsBuilder::new();
    let timed = |topic: &str| builder.stream_with_timestamps(topic, |_: &String, time: &Json<i64>| time.0);
    let windows = JoinWindows::within(Duration::from_secs(10)).grace(Duration::from_secs(10));
    timed(&options.input).join(&timed(&clicks), windows, "delays", |Json(shown), Json(clicked)| Json(clicked - shown)).to(&options.output);
    options.run("windowed-join", &builder).await
}
