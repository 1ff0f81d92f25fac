//! Consumer instances. Each is a task with a consumer (`instance`), which serves the requests for it in turn.

mod command;
mod commits;
mod instance;
mod probe;
mod records;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_client::{Consumer, ConsumerConfig, MemoryBudget};
use milena_gateway::Identity;
use milena_security::sasl::SharedToken;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use self::command::{Command, Creation};
use self::instance::{Instance, Request};
use crate::failure::{Code, Failure, Result};
use crate::http::{Call, Reply};
use crate::lock;
use crate::metrics::Metrics;
use crate::route::InstanceOperation;
use crate::settings::{ConsumerSettings, MAX_CONSUMERS};

/// How many requests may wait for one instance.
const MAX_QUEUED: usize = 32;
const MAX_NAME_BYTES: usize = 1000;
/// How long a stopping proxy waits for its instances to leave their groups.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// For the records that all instances have fetched from the brokers.
const FETCHED_BYTES: u32 = 32 << 20;
/// For the responses that their callers have not read yet.
const UNSENT_BYTES: u32 = 32 << 20;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

pub(crate) struct Instances {
    settings: ConsumerSettings,
    metrics: Arc<Metrics>,
    table: Mutex<HashMap<Key, Entry>>,
    /// An instance holds a permit until its consumer has left its group.
    permits: Arc<Semaphore>,
    fetched: MemoryBudget,
    /// It is apart from `fetched`, so that a slow caller makes no other caller wait.
    unsent: MemoryBudget,
    is_stopping: watch::Sender<bool>,
}

/// Each owner has its own names, so no caller can see or block the instance of another.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    owner: Option<Identity>,
    group: String,
    name: String,
}

#[derive(Clone)]
struct Entry {
    requests: mpsc::Sender<Request>,
    /// The token with which the consumer logs in the next time.
    token: Option<SharedToken>,
    /// Counts the requests, so that a waiting fetch notices a newer one.
    arrivals: watch::Sender<u64>,
}

impl Instances {
    pub(crate) fn new(settings: ConsumerSettings, metrics: Arc<Metrics>) -> Self {
        Self {
            settings,
            metrics,
            table: Mutex::default(),
            permits: Arc::new(Semaphore::new(settings.max_instances as usize)),
            fetched: MemoryBudget::new(FETCHED_BYTES),
            unsent: MemoryBudget::new(UNSENT_BYTES),
            is_stopping: watch::Sender::new(false),
        }
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.table).len()
    }

    /// Ends the wait of all fetches.
    pub(crate) fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    /// Returns once [`Instances::stop`] has been called.
    pub(crate) async fn stopping(&self) {
        drop(self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await);
    }

    pub(crate) async fn close_all(&self) {
        lock(&self.table).clear();
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.permits.acquire_many(self.settings.max_instances)).await;
    }
}

pub(crate) fn create(instances: &Arc<Instances>, call: &Call, base_url: &str) -> Result<Reply> {
    let creation = Creation::parse(call, instances.settings)?;
    let name = creation.name.clone().unwrap_or_else(|| format!("rest-consumer-{:032x}", fastrand::u128(..)));
    let key = Key { owner: call.clients.identity.clone(), group: call.names.group.clone(), name };
    if ["", ".", ".."].contains(&key.name.as_str()) || key.name.len().max(key.group.len()) > MAX_NAME_BYTES {
        let rule = format!("The names of a group and an instance need 1 to {MAX_NAME_BYTES} bytes, and cannot be . or ..");
        return Err(Code::InvalidConsumerConfig.because(rule));
    }
    if creation.format.language().is_some() {
        call.clients.schemas()?;
    }
    let token = call.clients.token.as_deref().map(SharedToken::new).transpose().map_err(|error| Code::Unauthenticated.because(error))?;
    let client = match token.clone() {
        Some(token) => call.clients.config.clone().shared_token(token)?,
        None => call.clients.config.clone(),
    };
    // The instance commits for the consumer, because only the instance knows which responses have arrived.
    let config =
        creation.apply(ConsumerConfig::from(client).group_id(&key.group).auto_commit(false).set("isolation.level", "read_committed")?)?;
    let consumer = Consumer::new(config.prefer_cooperative().memory_budget(instances.fetched.clone()))?;
    let mut table = lock(&instances.table);
    if table.contains_key(&key) {
        return Err(Code::InstanceExists.because("The group has an instance with this name; use that instance, or DELETE it first"));
    }
    let permit = Arc::clone(&instances.permits).try_acquire_owned().map_err(|_| too_many_instances(instances))?;
    let (requests, queue) = mpsc::channel(MAX_QUEUED);
    table.insert(key.clone(), Entry { requests, token, arrivals: watch::Sender::default() });
    drop(table);
    let encode = |text| utf8_percent_encode(text, RESERVED);
    let base_uri = format!("{base_url}/consumers/{}/instances/{}", encode(&key.group), encode(&key.name));
    let reply = json!({ "instance_id": key.name, "base_uri": base_uri });
    tokio::spawn(Box::pin(Instance::new(Arc::clone(instances), key, consumer, &creation).run(queue, permit)));
    Ok(reply.into())
}

pub(crate) async fn call(instances: &Instances, operation: InstanceOperation, call: Call) -> Result<Reply> {
    let key = Key { owner: call.clients.identity.clone(), group: call.names.group.clone(), name: call.names.instance.clone() };
    let entry = lock(&instances.table).get(&key).cloned().ok_or_else(not_found)?;
    if let Some((shared, token)) = entry.token.as_ref().zip(call.clients.token.as_deref()) {
        shared.replace(token).map_err(|error| Code::Unauthenticated.because(error))?;
    }
    let command = Command::parse(operation, &call, instances.settings.commit_offset)?;
    let (reply, replied) = oneshot::channel();
    if !matches!(command, Command::Delete | Command::Unsubscribe | Command::Subscription | Command::Assignment) {
        call.access.require_group(&call.clients, &key.group).await?;
    }
    entry.arrivals.send_modify(|count| *count += 1);
    let (clients, access, newer) = (Arc::clone(&call.clients), call.access.clone(), entry.arrivals.subscribe());
    let request = Request { command, clients, access, arrived: call.arrived, newer, reply };
    drop(call);
    entry.requests.try_send(request).map_err(|error| match error {
        TrySendError::Full(_) => Code::TooManyRequests.because(format_args!("{MAX_QUEUED} requests are waiting for this instance already")),
        TrySendError::Closed(_) => not_found(),
    })?;
    drop(entry);
    replied.await.map_err(|_| not_found())?
}

fn not_found() -> Failure {
    Code::InstanceNotFound.because(
        "The proxy has no such consumer instance. Send its requests to its base_uri, because no other proxy has it. An instance \
             ends when it is idle or its proxy stops; then create it again",
    )
}

fn too_many_instances(instances: &Instances) -> Failure {
    let limit = instances.settings.max_instances;
    Code::TooManyRequests
        .because(format_args!("The proxy has {limit} consumer instances; DELETE unused instances, or raise {MAX_CONSUMERS}"))
}
