//! Completes a view with Kafka's own APIs, when no broker sends a health report.
//!
//! The requests that wait for the controller come last, because they block their connection while there is none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_client::admin::{Admin, ConfigResource, LogDir, QuorumDescription, QuorumReplica};
use milena_client::{ErrorCode, ErrorKind, TopicPartition};
use milena_support::CollectByInsert;
use tokio::time::timeout;

use super::collect::gap_of;
use super::{ClusterView, Contact, Gap, PartitionView, QuorumView, TopicView, VoterView};

const TOPICS_TIMEOUT: Duration = Duration::from_secs(6);
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);
/// A voter that has not fetched for this long is down. The default fetch timeout is two seconds.
const SILENCE_MAX_MS: i64 = 3000;
/// Only a user who may describe every topic learns that this one does not exist.
const ABSENT_TOPIC: &str = "milena-permission-probe-5f0c1e7a";

/// The topics in the brokers' log directories. Unlike the topic list, these are not filtered by ACLs.
pub(super) struct Stored {
    topics: BTreeSet<String>,
    /// Whether every directory of every broker was listed.
    pub(super) is_complete: bool,
}

impl Stored {
    /// `brokers` has `None` for a broker that did not list its directories.
    pub(super) fn new<'a>(brokers: impl Iterator<Item = Option<&'a [LogDir]>> + Clone) -> Self {
        let replicas = brokers.clone().flatten().flatten().flat_map(|directory| &directory.replicas);
        Self {
            topics: replicas.map(|replica| replica.partition.topic().to_owned()).collect_by_insert(),
            is_complete: brokers.into_iter().all(|listed| listed.is_some_and(|listed| listed.iter().all(|it| it.error.is_none()))),
        }
    }
}

pub(super) async fn complete(admin: &Admin, view: &mut ClusterView, stored: Stored) {
    if !view.brokers().any(|(_, broker)| broker.contact == Contact::Reached) {
        return view.gaps.push(gap("the quorum and the topics were not checked, because no broker responds at its advertised address"));
    }
    match timeout(TOPICS_TIMEOUT, topics(admin)).await.unwrap_or_else(|_| Err(gap("cannot describe the topics: timed out"))) {
        Ok(topics) => {
            let checked = timeout(TOPICS_TIMEOUT, check_no_hidden_topic(admin, &topics, stored)).await;
            let failure = checked.unwrap_or_else(|_| Err(gap("cannot check for hidden topics: timed out"))).err();
            view.gaps.extend(failure.map(|gap| Gap { hides_topics: true, ..gap }));
            view.topics = Some(topics);
        }
        Err(gap) => view.gaps.push(gap),
    }
    if let Err(gap) =
        timeout(TOPICS_TIMEOUT, set_min_isr(admin, view)).await.unwrap_or_else(|_| Err(gap("cannot read min.insync.replicas: timed out")))
    {
        view.gaps.push(gap);
    }
    match timeout(CONTROLLER_TIMEOUT, admin.describe_quorum()).await {
        Ok(Ok(quorum)) => {
            set_quorum(view, &quorum);
            set_reassignments(admin, view).await;
        }
        Ok(Err(error))
            if !error.is_retriable() && error.kind() != ErrorKind::Timeout && error.code() != Some(ErrorCode::RequestTimedOut) =>
        {
            view.gaps.push(gap_of(None, "cannot describe the quorum", &error));
        }
        Ok(Err(_)) | Err(_) => view.quorum = Some(QuorumView::default()),
    }
}

fn gap(message: &str) -> Gap {
    Gap { message: message.to_owned(), ..Gap::default() }
}

async fn topics(admin: &Admin) -> Result<Vec<TopicView>, Gap> {
    let failed = |error| gap_of(None, "cannot describe the topics", &error);
    let names: Vec<String> = admin.list_topics().await.map_err(failed)?.into_iter().map(|topic| topic.name).collect();
    let mut topics = Vec::new();
    if names.is_empty() {
        return Ok(topics);
    }
    for (name, topic) in admin.describe_topics(&names).await.map_err(failed)? {
        let partitions = match topic {
            // Deleted since it was listed.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
            topic => topic.map_err(failed)?.partitions.into_iter(),
        };
        let partitions = partitions.map(|it| PartitionView {
            index: it.index,
            leader: it.leader,
            replicas: it.replicas,
            isr: it.isr,
            ..PartitionView::default()
        });
        topics.push(TopicView { name, partitions: partitions.collect(), ..TopicView::default() });
    }
    Ok(topics)
}

async fn check_no_hidden_topic(admin: &Admin, listed: &[TopicView], mut stored: Stored) -> Result<(), Gap> {
    for topic in listed {
        stored.topics.remove(&topic.name);
    }
    let names = Vec::from_iter(stored.topics.into_iter().chain((!stored.is_complete).then(|| ABSENT_TOPIC.to_owned())));
    if names.is_empty() {
        return Ok(());
    }
    let failed = |error| gap_of(None, "cannot check for hidden topics", &error);
    let mut denied = Vec::new();
    for (name, topic) in admin.describe_topics(&names).await.map_err(failed)? {
        match topic {
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => denied.push(name),
            Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => return Err(failed(error)),
            // Created or deleted since the topics were listed.
            Ok(_) | Err(_) => {}
        }
    }
    let message = match denied.iter().find(|name| *name != ABSENT_TOPIC) {
        Some(name) => format!("cannot describe the topic {name}; this needs Describe on every topic"),
        None if denied.is_empty() => return Ok(()),
        None => "topics may be hidden: not every log directory could be listed, so this needs Describe on the topic `*`".to_owned(),
    };
    Err(Gap { is_denied: true, message, ..Gap::default() })
}

/// After a failure, `min_isr` is 0 for the remaining topics, so no rule about it applies.
async fn set_min_isr(admin: &Admin, view: &mut ClusterView) -> Result<(), Gap> {
    let failed = |error| gap_of(None, "cannot read min.insync.replicas", &error);
    let resources: Vec<ConfigResource> = view.topics.iter().flatten().map(|topic| ConfigResource::topic(&topic.name)).collect();
    let mut configs = admin.describe_configs(&resources).await.map_err(failed)?;
    for topic in view.topics.iter_mut().flatten() {
        let entries = match configs.remove(&ConfigResource::topic(&topic.name)) {
            Some(Err(error)) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
            entries => entries.transpose().map_err(failed)?.unwrap_or_default(),
        };
        let value = entries.iter().find(|entry| entry.name == "min.insync.replicas").and_then(|entry| entry.value.as_ref()?.parse().ok());
        topic.partitions.iter_mut().for_each(|partition| partition.min_isr = partition.replicas.len().min(value.unwrap_or(1)));
    }
    Ok(())
}

fn set_quorum(view: &mut ClusterView, quorum: &QuorumDescription) {
    // The leader's own entry has its current time. Old versions have no times at all.
    let now = quorum.voters.iter().filter_map(|voter| voter.last_fetch_ms).max();
    let is_silent = |replica: &QuorumReplica| now.is_some_and(|now| replica.last_fetch_ms.is_none_or(|at| now - at > SILENCE_MAX_MS));
    for voter in &quorum.voters {
        let contact = match voter.id != quorum.leader && is_silent(voter) {
            false => Contact::Reached,
            true if quorum.observers.iter().any(|observer| observer.id == voter.id && !is_silent(observer)) => Contact::Replaced,
            true => Contact::Unreachable { reason: "the active controller has not heard from it".to_owned() },
        };
        let address = voter.endpoints.first().map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)).unwrap_or_default();
        let lag = Some((quorum.high_watermark - voter.log_end_offset.max(0)).max(0));
        view.node(voter.id).set_voter(VoterView { address, is_silent: contact.has_failed(), contact, lag, ..VoterView::default() });
    }
    view.quorum = Some(QuorumView { leader: Some(quorum.leader), epoch: quorum.leader_epoch, is_leader_heard: false });
}

async fn set_reassignments(admin: &Admin, view: &mut ClusterView) {
    let mut moving: BTreeMap<_, _> = match timeout(CONTROLLER_TIMEOUT, admin.list_reassignments()).await {
        Ok(Ok(moving)) => moving,
        Ok(Err(error)) => return view.gaps.push(gap_of(None, "cannot list reassignments", &error)),
        Err(_) => return view.gaps.push(gap("cannot list reassignments: timed out")),
    };
    for topic in view.topics.iter_mut().flatten() {
        for partition in &mut topic.partitions {
            if let Some(reassignment) = moving.remove(&TopicPartition::new(topic.name.as_str(), partition.index)) {
                (partition.adding, partition.removing) = (reassignment.adding, reassignment.removing);
            }
        }
    }
}
