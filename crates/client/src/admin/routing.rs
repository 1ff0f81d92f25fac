//! Routing and retry rules that the administrative calls share.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_protocol::{ApiKey, Cursor, DecodeError, EncodeError, Encoder, ErrorCode};
use milena_support::CollectByInsert;
use tokio::time::Instant;

use super::{Admin, Each};
use crate::cluster::{Metadata, Target, Topics};
use crate::wire::Request;
use crate::{Error, ErrorKind, Result, TopicPartition};

/// How long a partition that is missing from the metadata is retried. A new topic takes a moment to reach every broker.
const UNKNOWN_PARTITION_GRACE: Duration = Duration::from_millis(500);
/// How many topics or groups one request names. Kafka's controller writes at most 10,000 records for a request.
pub(super) const ITEMS_PER_REQUEST: usize = 250;

impl Admin {
    /// Sends `request` until `read` accepts the response, fails permanently or the API timeout passes.
    pub(super) async fn call<R, T>(&self, target: &Target, request: R, read: impl Fn(R::Response) -> Result<T>) -> Result<T>
    where
        R: Request + Clone,
    {
        self.cluster.call(target, self.cluster.deadline(), |_| Ok(request.clone()), read).await
    }

    /// Calls `attempt` again for the topics that the controller mutation quota refused, until the API timeout passes. The connection waits
    /// for the throttle time in between.
    pub(super) async fn within_quota<T: Clone, V, F: Future<Output = Result<Each<String, V>>>>(
        &self,
        topics: &[T],
        name: impl Fn(&T) -> &str,
        attempt: impl Fn(Vec<T>) -> F,
    ) -> Result<Each<String, V>> {
        let (deadline, mut backoff) = (self.cluster.deadline(), self.cluster.backoff());
        let mut results = attempt(topics.to_vec()).await?;
        loop {
            let is_refused = |result: &Result<V>| result.as_ref().is_err_and(|it| it.code() == Some(ErrorCode::ThrottlingQuotaExceeded));
            let refused: Vec<T> = topics.iter().filter(|topic| results.get(name(topic)).is_some_and(is_refused)).cloned().collect();
            let next = backoff.next_attempt();
            if refused.is_empty() || next >= deadline {
                return Ok(results);
            }
            tokio::time::sleep_until(next).await;
            let retried = tokio::time::timeout_at(deadline, attempt(refused.clone())).await;
            match retried.unwrap_or_else(|_| Err(Error::timeout("timed out waiting for controller_mutation_rate", None))) {
                Ok(retried) => results.extend(retried),
                Err(error) => results.extend(refused.iter().map(|topic| (name(topic).to_owned(), Err(error.clone())))),
            }
        }
    }

    /// The time that a broker may spend on a request. It is below the client's own timeout, so that the broker's error arrives.
    pub(super) fn broker_timeout_ms(&self) -> i32 {
        let config = self.cluster.config();
        i32::try_from(config.request_timeout.min(config.api_timeout).mul_f32(0.9).as_millis()).unwrap_or(i32::MAX)
    }

    pub(super) fn talks_to_controllers(&self) -> bool {
        self.cluster.config().uses_controllers()
    }

    /// The target for node `id`. Fails at once if the cluster does not list it, instead of waiting for it to appear.
    pub(super) async fn node(&self, id: i32) -> Result<Target> {
        let metadata = self.cluster.metadata(Topics::None, self.cluster.deadline()).await?;
        if metadata.nodes.contains_key(&id) {
            return Ok(Target::Node(id));
        }
        let known: Vec<String> = metadata.nodes.keys().map(i32::to_string).collect();
        Err(failure(ErrorCode::BrokerNotAvailable, format!("node {id} is unknown or offline; the live nodes are {}", known.join(", "))))
    }

    /// Sends one request to the leader of each group of `partitions`, and retries the partitions that fail transiently.
    pub(super) async fn call_leaders<R: Request, V>(
        &self,
        partitions: Vec<TopicPartition>,
        build: impl Fn(&[TopicPartition], i16) -> Result<R>,
        read: impl Fn(R::Response) -> Each<TopicPartition, V>,
    ) -> Result<Each<TopicPartition, V>> {
        let (deadline, grace) = (self.cluster.deadline(), Instant::now() + UNKNOWN_PARTITION_GRACE);
        let (mut results, mut pending, mut backoff) = (Each::new(), partitions, self.cluster.backoff());
        while !pending.is_empty() {
            let topics: BTreeSet<String> = pending.iter().map(|partition| partition.topic().to_owned()).collect_by_insert();
            let metadata = match self.cluster.metadata(Topics::Named(topics.into_iter().collect()), deadline).await {
                Ok(metadata) => metadata,
                Err(error) if results.is_empty() => return Err(error),
                // Some partitions may have succeeded. The others keep their last error.
                Err(_) => break,
            };
            let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
            for partition in &pending {
                match leader(&metadata, partition, grace) {
                    Ok(leader) => by_leader.entry(leader).or_default().push(partition.clone()),
                    Err(error) => drop(results.insert(partition.clone(), Err(error))),
                }
            }
            for (leader, led) in by_leader {
                let mut response = self.call_once(leader, deadline, |version| build(&led, version)).await.map(&read);
                for partition in led {
                    let result = match &mut response {
                        Ok(response) => response.remove(&partition).unwrap_or_else(|| Err(missing(&partition))),
                        Err(error) => Err(error.clone()),
                    };
                    results.insert(partition, result);
                }
            }
            let transient = |partition: &TopicPartition| results[partition].as_ref().err().filter(|error| error.is_retriable()).cloned();
            pending.retain(|partition| transient(partition).is_some());
            let Some(error) = pending.first().and_then(transient) else { break };
            if backoff.wait(deadline, error).await.is_err() {
                break;
            }
        }
        Ok(results)
    }

    pub(super) async fn call_once<R: Request>(
        &self,
        node: i32,
        deadline: Instant,
        build: impl Fn(i16) -> Result<R>,
    ) -> Result<R::Response> {
        let attempt = async {
            let connection = self.cluster.connection(&Target::Node(node)).await?;
            let version = connection.version::<R>()?;
            connection.call(&build(version)?, version, self.cluster.config().request_timeout).await
        };
        let late = |_| Error::new(ErrorKind::Timeout, format!("broker {node} did not respond within default.api.timeout.ms"));
        tokio::time::timeout_at(deadline, attempt).await.map_err(late)?
    }
}

fn leader(metadata: &Metadata, partition: &TopicPartition, grace: Instant) -> Result<i32> {
    metadata.leader(partition).map_err(|error| match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition) if Instant::now() >= grace => error.permanent(),
        _ => error,
    })
}

/// An error with a broker's code that the client detected itself. It is not retried.
pub(super) fn failure(code: ErrorCode, message: String) -> Error {
    Error::broker(code.code(), Some(message)).permanent()
}

/// The error for an item of the request that the response does not mention.
pub(super) fn missing(item: &impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Protocol, format!("the response does not mention {item}")).permanent()
}

/// Like [`Error::check`], but only errors that another node or a later attempt can resolve are retried. An unknown topic, for
/// example, is the final result of an administrative request.
pub(super) fn check(code: i16, message: Option<&str>) -> Result<()> {
    Error::check(code, message).map_err(|error| if is_misrouted(&error) { error } else { error.permanent() })
}

/// Turns the results of a request that reached the wrong node into an error, so that the request is retried.
pub(super) fn routed<K, V>(results: Each<K, V>) -> Result<Each<K, V>> {
    let all_misrouted = results.values().all(|result| result.as_ref().is_err_and(is_misrouted));
    match results.values().next() {
        Some(Err(error)) if all_misrouted => Err(error.clone()),
        _ => Ok(results),
    }
}

fn is_misrouted(error: &Error) -> bool {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotController, NotCoordinator};
    matches!(error.code(), Some(NotController | NotCoordinator | CoordinatorNotAvailable | CoordinatorLoadInProgress))
}

/// Groups values by topic, as requests list them.
pub(super) fn by_topic<'a, V>(items: impl IntoIterator<Item = (&'a TopicPartition, V)>) -> impl Iterator<Item = (String, Vec<V>)> {
    let mut items: Vec<_> = items.into_iter().collect();
    items.sort_by_key(|(partition, _)| *partition);
    crate::topic_partition::by_topic(items).into_iter()
}

/// Groups partition indexes by topic.
pub(super) fn indexes_by_topic<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> impl Iterator<Item = (String, Vec<i32>)> {
    by_topic(partitions.into_iter().map(|partition| (partition, partition.partition())))
}

/// A request that is sent in version `VERSION` or lower.
#[derive(Clone)]
pub(super) struct AtMost<R, const VERSION: i16>(pub(super) R);

impl<R: Request, const VERSION: i16> Request for AtMost<R, VERSION> {
    const KEY: ApiKey = R::KEY;
    const HIGHEST: i16 = VERSION;
    type Response = R::Response;

    fn encode(&self, out: &mut Encoder, version: i16) -> std::result::Result<(), EncodeError> {
        self.0.encode(out, version)
    }

    fn decode_response(cursor: &mut Cursor<'_>, version: i16) -> std::result::Result<R::Response, DecodeError> {
        R::decode_response(cursor, version)
    }

    fn throttle_time_ms(response: &R::Response) -> i32 {
        R::throttle_time_ms(response)
    }
}
