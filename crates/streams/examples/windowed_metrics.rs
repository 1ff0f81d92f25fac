//! Summarizes each host's request latencies per minute of event time, and writes one result when the minute has closed.
//!
//! Input values look like `{"host": "web-1", "time": 1700000000000, "millis": 12.5}`.
//!
//! `cargo run -p milena-streams --example windowed_metrics -- --input requests --output latencies --state-dir state`

mod launch;

use std::time::Duration;

use clap::Parser;
use milena_streams::{BoxError, Json, StreamsBuilder, Windows};
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: launch::Options,
}

#[derive(Clone, Serialize, Deserialize)]
struct Request {
    host: String,
    time: i64,
    millis: f32,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Summary {
    count: u64,
    total: f64,
    max: f64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let Arguments { options } = Arguments::parse();
    let builder = StreamsBuilder::new();
    builder
        .stream_with_timestamps(&options.input, |(): &(), request: &Json<Request>| request.time)
        .group_by(|_, request| request.host.clone())
        .windowed_by(Windows::tumbling(Duration::from_secs(60)).grace(Duration::from_secs(10)))
        .aggregate("summaries", Json(Summary::default()), |Json(summary), _, request| {
            let millis = f64::from(request.millis);
            Json(Summary { count: summary.count + 1, total: summary.total + millis, max: summary.max.max(millis) })
        })
        .suppress_until_window_closes("open-summaries")
        .to_stream()
        .flat_map(|window, summary| {
            let Json(Summary { count, total, max }) = summary?;
            Some((window.key, Json(json!({"start": window.start, "count": count, "mean": total / count as f64, "max": max}))))
        })
        .to(&options.output);
    options.run("windowed-metrics", &builder).await
}
