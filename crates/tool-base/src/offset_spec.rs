//! Parses the flag that names an offset by a word or a time.

use milena_client::admin::OffsetSpec;

pub fn offset_spec(text: &str) -> Result<OffsetSpec, &'static str> {
    Ok(match text {
        "-1" | "latest" => OffsetSpec::Latest,
        "-2" | "earliest" => OffsetSpec::Earliest,
        "-3" | "max-timestamp" => OffsetSpec::MaxTimestamp,
        "-4" | "earliest-local" => OffsetSpec::EarliestLocal,
        "-5" | "latest-tiered" => OffsetSpec::LatestTiered,
        "-6" | "earliest-pending-upload" => OffsetSpec::EarliestPendingUpload,
        _ => OffsetSpec::Timestamp(
            text.parse().ok().filter(|ms| *ms >= 0).ok_or("expected milliseconds since the epoch, earliest or latest")?,
        ),
    })
}
