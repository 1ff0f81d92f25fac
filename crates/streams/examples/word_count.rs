//! Counts the words in a topic of text lines. The output has UTF-8 keys and big-endian 64-bit counts.
//!
//! `cargo run -p milena-streams --example word_count -- --input lines --output counts --state-dir state`

mod launch;

use clap::Parser;
use milena_streams::{BoxError, StreamsBuilder};

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: launch::Options,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let Arguments { options } = Arguments::parse();
    let builder = StreamsBuilder::new();
    builder
        .stream::<(), String>(&options.input)
        .flat_map_values(|line| words(&line))
        .group_by(|_, word| word.clone())
        .count("counts")
        .to(&options.output);
    options.run("word-count", &builder).await
}

fn words(line: &str) -> Vec<String> {
    line.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty()).map(str::to_lowercase).collect()
}
