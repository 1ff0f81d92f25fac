//! Connectors for local text files: Kafka's `FileStreamSource` and `FileStreamSink`, and `LogFileSource`, which follows rotation.

mod followed;
mod lines;
mod logs;
mod sink;
mod source;

use std::time::Duration;

use crate::{Key, Kind, Plugins};

/// How long a source waits before it looks for new lines again.
const IDLE_PAUSE: Duration = Duration::from_millis(100);

const TOPIC: Key = Key::required("topic", Kind::String, "The topic to write to.");
const BATCH_SIZE: Key = Key::with_default("batch.size", Kind::POSITIVE, "2000", "The most lines in one batch.");
const LINE_LIMIT: Kind = Kind::Integer(16, 1 << 30);

pub(crate) fn register(plugins: &mut Plugins) {
    plugins.add_source("org.apache.kafka.connect.file.FileStreamSourceConnector", source::FileStreamSource);
    plugins.add_sink("org.apache.kafka.connect.file.FileStreamSinkConnector", sink::FileStreamSink);
    plugins.add_source("milena.connect.LogFileSourceConnector", logs::LogFileSource);
}
