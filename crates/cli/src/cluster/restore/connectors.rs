//! Moves source connectors back to offsets whose records were restored. A later offset would make a connector skip the lost records.
//!
//! A worker stores an offset only after the records before it are acknowledged. So an offset that was stored before the recovery point of
//! the connector's topics covers only restored records.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::storage::restore::CLOCK_MARGIN_MS;
use milena_admin::storage::verify::Verification;
use milena_client::{ConsumerRecord, ProducerRecord};
use milena_support::CollectByInsert;

use super::state_topics::{Purpose, StateTopics, json};
use crate::cluster::{count, store};

/// The offsets that a connector has stored for one source partition.
#[derive(Debug, Default)]
struct History {
    /// The latest one that covers only restored records.
    safe: Option<ConsumerRecord>,
    /// The value of the latest one, if that is another record.
    later: Option<Option<Vec<u8>>>,
}

/// Returns a message for each connector whose offsets could not be reconciled.
pub(super) async fn rewind(topics: &mut StateTopics, verification: &Verification) -> anyhow::Result<Vec<String>> {
    let offset_topics = topics.named(Purpose::ConnectorOffsets);
    if offset_topics.is_empty() {
        return Ok(Vec::new());
    }
    let (points, mut unreconciled) = (recovery_points(topics, verification).await?, BTreeSet::new());
    for topic in offset_topics {
        let mut histories = BTreeMap::<(String, Vec<u8>), History>::new();
        let take = |record: ConsumerRecord| {
            let key = json(record.key());
            let Some((connector, point)) = key[0].as_str().and_then(|name| points.get_key_value(name)) else { return };
            let history = histories.entry((connector.clone(), record.key().unwrap_or_default().to_vec())).or_default();
            if point.is_some_and(|point| record.timestamp() <= point - CLOCK_MARGIN_MS) {
                *history = History { safe: Some(record), later: None };
            } else {
                history.later = Some(record.value().map(<[u8]>::to_vec));
            }
        };
        topics.read_all(&topic, take).await?;
        let mut rewound = BTreeMap::<&str, usize>::new();
        for ((connector, key), history) in &histories {
            match (&history.safe, &history.later) {
                // Without an offset, the connector starts from the beginning.
                (_, None | Some(None)) => {}
                (Some(safe), Some(later)) if safe.value() == later.as_deref() => {}
                (Some(safe), Some(_)) => {
                    let record = ProducerRecord::new(&topic).partition(safe.partition()).key(key).timestamp(safe.timestamp());
                    topics.append(safe.value().into_iter().fold(record, ProducerRecord::value)).await?;
                    *rewound.entry(connector).or_default() += 1;
                }
                (None, Some(_)) => drop(unreconciled.insert(connector.clone())),
            }
        }
        for (connector, offsets) in rewound {
            let time = store::describe_time(points[connector].unwrap_or_default(), verification.backup.now_ms);
            println!(
                "Connector {connector:?}: moved {} back to before {time}. It copies later data again, partly twice.",
                count(offsets, "offset")
            );
        }
    }
    let describe = |connector: String| {
        let known = points[&connector].map(|point| format!("up to {}", store::describe_time(point, verification.backup.now_ms)));
        let known = known.unwrap_or_else(|| "up to an unknown time, or not at all".to_owned());
        format!(
            "connector {connector:?} may skip data: its topics are restored {known}, and no earlier offset is stored. Stop it as soon \
             as the workers run, and reset its offsets with DELETE /connectors/NAME/offsets"
        )
    };
    Ok(unreconciled.into_iter().map(describe).collect())
}

/// For each connector, the time before which all of its records are restored. `None` if there is no such time.
async fn recovery_points(topics: &StateTopics, verification: &Verification) -> anyhow::Result<BTreeMap<String, Option<i64>>> {
    let mut written = BTreeMap::<String, BTreeSet<String>>::new();
    for topic in topics.named(Purpose::ConnectorConfigs) {
        let take = |record: ConsumerRecord| {
            if let Some(name) = String::from_utf8_lossy(record.key().unwrap_or_default()).strip_prefix("connector-") {
                written.entry(name.to_owned()).or_default();
            }
        };
        topics.read_all(&topic, take).await?;
    }
    for topic in topics.named(Purpose::ConnectorStatuses) {
        let take = |record: ConsumerRecord| {
            let status = json(record.value());
            if let Some((connector, target)) = status["topic"]["connector"].as_str().zip(status["topic"]["name"].as_str()) {
                // The connector may have begun to write to another topic after the last upload of the statuses.
                written.entry(connector.to_owned()).or_default().extend([target.to_owned(), record.topic().to_owned()]);
            }
        };
        topics.read_all(&topic, take).await?;
    }
    let point = |targets: &BTreeSet<String>| match targets.is_empty() {
        true => verification.recovery_point(),
        false => targets.iter().map(|topic| verification.recovery_point_of(topic)).min().flatten(),
    };
    Ok(written.iter().map(|(connector, targets)| (connector.clone(), point(targets))).collect_by_insert())
}
