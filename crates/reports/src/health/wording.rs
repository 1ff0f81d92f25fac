//! Formats counts, lists and sizes for findings.

use super::view::{ClusterView, PartitionView, TopicView};

/// Items that a summary names.
const NAMED: usize = 5;

/// Such as "1 partition" or "2 partitions".
pub(super) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// The number of `items` and the first few names; `None` if there are none.
pub(super) fn summary<T>(noun: &str, items: impl IntoIterator<Item = T>, name: impl Fn(T) -> String) -> Option<String> {
    let mut items = items.into_iter().fuse();
    let names: Vec<String> = items.by_ref().take(NAMED).map(name).collect();
    let others = items.count();
    (!names.is_empty())
        .then(|| format!("{} ({}{})", count(names.len() + others, noun), names.join(", "), if others > 0 { ", ..." } else { "" }))
}

/// The summary of the partitions to which `applies` applies.
pub(super) fn partitions(view: &ClusterView, applies: impl Fn(&TopicView, &PartitionView) -> bool) -> Option<String> {
    let found = view.partitions().filter(|(topic, partition)| applies(topic, partition));
    summary("partition", found, |(topic, partition)| format!("{}-{}", topic.name, partition.index))
}

/// Such as "12 B" or "1.50 MiB".
pub(super) fn bytes(number: u64) -> String {
    match number.checked_ilog(1024).unwrap_or(0) {
        0 => format!("{number} B"),
        power => format!("{:.2} {}iB", number as f64 / 1024_u64.pow(power) as f64, char::from(b"KMGTPE"[power as usize - 1])),
    }
}

/// The first few names and the number of the others; `None` if there are none.
pub fn list(names: Vec<String>) -> Option<String> {
    match names.len() {
        0 => None,
        1..=NAMED => Some(names.join(", ")),
        count => Some(format!("{} and {} more", names[..NAMED].join(", "), count - NAMED)),
    }
}
