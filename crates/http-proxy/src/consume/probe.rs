//! Tells an outage from an empty topic. A consumer cannot, when its polls are shorter than its timeouts.

use std::time::Duration;

use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{ErrorKind, TopicPartition};

use crate::failure::{Code, Result};

/// Empty responses rely on a successful probe for this time.
pub(super) const VALIDITY: Duration = Duration::from_secs(2);
/// Long enough for the election of a new leader.
pub(super) const TIMEOUT: Duration = Duration::from_secs(7);

/// Returns when the leaders of `partitions` have answered, or the group's coordinator if there are no partitions. A refusal is an answer
/// too, which the consumer reports itself.
pub(super) async fn reach(admin: &Admin, group: &str, partitions: &[TopicPartition]) -> Result<()> {
    let errors = if partitions.is_empty() {
        Vec::from_iter(admin.list_group_offsets(group).await.err())
    } else {
        match admin.list_offsets(partitions, OffsetSpec::Latest).await {
            Ok(results) => results.into_values().filter_map(|result| result.err()).collect(),
            Err(error) => vec![error],
        }
    };
    let outage = errors.into_iter().find(|error| matches!(error.kind(), ErrorKind::Timeout | ErrorKind::Connection));
    outage.map_or(Ok(()), |error| Err(Code::Unavailable.because(error)))
}
