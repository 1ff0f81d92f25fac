//! Interprets what Connect's REST API returns, for `milena connectors` and the console.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_client::admin::Admin;
use milena_support::ByInsert;
use regex::Regex;
use serde_json::Value;

use crate::lag::GroupLag;
use crate::partitions::Offsets;

/// Replaces a secret in a configuration that is shown.
pub const HIDDEN: &str = "[hidden]";
/// The state of a task that runs again after a failure and has not committed anything since, or whose client keeps retrying.
pub const RETRYING: &str = "RETRYING";

/// Why a sink's lag is unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LagError {
    #[error("the connector reads from another cluster")]
    OtherCluster,
    #[error(transparent)]
    Client(#[from] milena_client::Error),
}

/// The state of a connector or task, from its part of a status response. Connect itself reports a retrying task as running.
pub fn state(job: &Value) -> &str {
    match job["state"].as_str() {
        // A task that only names outdated tables has not failed.
        Some("RUNNING") if job["trace"].is_string() && job["trace_kind"] != "outdated_tables" => RETRYING,
        Some(state) => state,
        None => "UNASSIGNED",
    }
}

/// Why a worker does not know the states of the tasks, from the body of its response to `GET /health`.
pub fn worker_fault(health: &Value) -> Option<String> {
    let reason = (health["status"] == "unhealthy").then(|| health["message"].as_str().unwrap_or("it gives no reason"))?;
    Some(format!("the worker is unhealthy, so it does not know which tasks are running: {reason}"))
}

/// Replaces `RUNNING` with `UNKNOWN` in a connector's `status` from a worker with a [fault](worker_fault). Such a worker has stopped its
/// tasks, but keeps reporting the last states that it has read.
pub fn doubt_states(status: &mut Value) {
    for part in status.as_object_mut().into_iter().flat_map(|status| status.values_mut()) {
        let jobs = match part {
            Value::Array(tasks) => tasks.as_mut_slice(),
            single => std::slice::from_mut(single),
        };
        jobs.iter_mut().filter(|job| job["state"] == "RUNNING").for_each(|job| job["state"] = "UNKNOWN".into());
    }
}

/// Replaces the secrets in `config`. `definitions` is the list of the plugin's options, or null.
pub fn hide_secrets(config: &mut Value, definitions: &Value) {
    let passwords = definitions.as_array().into_iter().flatten().filter(|it| it["type"] == "PASSWORD");
    let passwords = Vec::from_iter(passwords.filter_map(|it| it["name"].as_str()));
    let is_password = |name: &str| passwords.iter().any(|key| key.strip_suffix('*').map_or(*key == name, |start| name.starts_with(start)));
    for (name, value) in config.as_object_mut().into_iter().flatten() {
        if is_password(name) || milena_config::secret::is_secret(name, value.as_str().unwrap_or_default()) {
            *value = HIDDEN.into();
        }
    }
}

/// The lag of the sink `name` in all its topics. `worker` is the worker's response to `GET /`, which names its cluster.
pub async fn sink_lag(admin: &Admin, worker: &Value, name: &str, config: &Value, limit: Duration) -> Result<GroupLag, LagError> {
    let option = |name: &str| config[name].as_str().map(str::trim).filter(|value| !value.is_empty());
    if option("consumer.override.bootstrap.servers").is_some() || worker["kafka_cluster_id"] != admin.describe_cluster().await?.id {
        return Err(LagError::OtherCluster);
    }
    let group = option("consumer.override.group.id").map_or_else(|| format!("connect-{name}"), str::to_owned);
    let listed = option("topics").unwrap_or_default().split(',').map(str::trim).filter(|topic| !topic.is_empty());
    let mut topics = BTreeSet::by_insert(listed.map(str::to_owned));
    let mut committed =
        Offsets::by_insert(admin.list_group_offsets(&group).await?.into_iter().map(|(partition, it)| (partition, it.offset)));
    match option("topics.regex").map(|pattern| Regex::new(&format!("^(?:{pattern})$"))) {
        Some(Ok(pattern)) => {
            let all = admin.list_topics().await?.into_iter();
            topics.extend(all.filter(|topic| !topic.internal && pattern.is_match(&topic.name)).map(|topic| topic.name));
        }
        // Only Java can evaluate this pattern, so the commits have to show the topics.
        Some(Err(_)) => topics.extend(committed.keys().map(|partition| partition.topic().to_owned())),
        None => {}
    }
    // The group keeps its offsets in the topics that the sink no longer reads.
    committed.retain(|partition, _| topics.contains(partition.topic()));
    let mut lag = GroupLag::measure(admin, &committed, topics).await?;
    lag.add_backlogs(admin, limit).await;
    Ok(lag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_with_outdated_tables_is_running() {
        for (trace, kind, expected) in [
            ("out of date: shop.orders", None, RETRYING),
            ("shop.orders", Some("outdated_tables"), "RUNNING"),
            ("timed out", None, RETRYING),
        ] {
            assert_eq!(state(&serde_json::json!({"state": "RUNNING", "trace": trace, "trace_kind": kind})), expected, "{trace}");
        }
    }
}
