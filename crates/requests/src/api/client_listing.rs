//! Serves the requests that ask who uses this broker, and why a group rebalanced (`topics_extension`).

use std::collections::BTreeMap;

use milena_engine::types::TopicId;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_reports::clients::BrokerClients;
use milena_reports::rebalances::Rebalance;

use super::access::{Operation, Resource};
use super::context::Context;

/// Names only the live topics that the caller may describe.
pub(super) fn clients(context: &Context<'_>, topic: Option<&str>) -> Result<BrokerClients, Refusal> {
    context.authorize(Operation::Describe, Resource::CLUSTER)?;
    let image = context.node.image();
    let id_of = |name: &str| {
        context.authorize(Operation::Describe, Resource::topic(name))?;
        let unknown = || Refusal::because(ErrorCode::UnknownTopicOrPartition, &"the topic does not exist");
        image.topic(name).map(|topic| topic.id).ok_or_else(unknown)
    };
    let only = topic.map(id_of).transpose()?;
    let mut may_describe: BTreeMap<TopicId, bool> = BTreeMap::new();
    let mut table = context.broker.client_table.list(context.now(), context.node.id(), only, |id| {
        let name = &image.topic_by_id(id)?.name;
        let is_allowed = *may_describe.entry(id).or_insert_with(|| context.allows_silently(Operation::Describe, Resource::topic(name)));
        is_allowed.then(|| name.to_string())
    });
    table.coverage.hides_topics = may_describe.values().any(|is_allowed| !is_allowed);
    Ok(table)
}

pub(super) fn rebalances(context: &Context<'_>, group: &str) -> Result<Vec<Rebalance>, Refusal> {
    context.authorize(Operation::Describe, Resource::group(group))?;
    Ok(context.node.rebalances.of_group(group))
}
