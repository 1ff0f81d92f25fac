//! Enforces client quotas: charges what requests use, and decides throttle times.
//!
//! A client that exceeds a quota gets its response at once, with a throttle time, and its connection begins no further request until that
//! time is over (KIP-219). If several quotas are exceeded, the longest time applies. Each broker counts alone.
//!
//! Deliberately not here: precedence and the bucket's arithmetic (`engine/quota`), and the wait itself (`network/connection`).
//!
//! Budget: without quotas, one atomic load and a few branches per request. With one, a short lock and a clock read; nothing is allocated.
//!
//! Source: KIP-13, KIP-124, KIP-219, KIP-599, KIP-612; semantics rules 5, 72-74.

mod buckets;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_config::BrokerConfig;
use milena_config::broker_config::QuotaConfig;
use milena_control::cluster::NodeContext;
use milena_engine::quota::{self, Bucket, QuotaKind};
use milena_engine::types::Monotonic;
use milena_node::observability::client_table::Activity;
use milena_node::observability::clients::Account;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_support::lock;

use self::buckets::{Buckets, Owner};
use super::access::{Operation, Resource};
use super::context::{Broker, Context};

/// Request time is counted in microseconds.
const MICROS_PER_PERCENT: f64 = 10_000.0;
/// The longest that a new connection waits for its address's quota (KIP-612).
const CONNECTION_DELAY_MAX: Duration = Duration::from_secs(1);
/// Older debt for bytes and request time is forgiven. Otherwise a client that reconnects for each request could silence its user for hours.
const DEBT_MAX: Duration = Duration::from_secs(60);
/// The most that one topic reserves of the mutation quota. A larger partition count is probably refused.
const RESERVATION_MAX: usize = 10_000;
/// The kinds that depend on user and client id.
const CLIENT_KINDS: [QuotaKind; 4] = [QuotaKind::Produce, QuotaKind::Fetch, QuotaKind::RequestTime, QuotaKind::Mutation];

/// The usage of all clients of this broker.
#[derive(Debug)]
pub struct Quotas {
    config: QuotaConfig,
    buckets: Buckets,
}

impl Quotas {
    pub fn new(config: &BrokerConfig) -> Self {
        Self { config: config.quotas(), buckets: Buckets::default() }
    }

    fn meter(&self, now: Monotonic, kind: QuotaKind, user: &str, owner: Owner, limit: f64) -> Meter {
        let per_second = if kind == QuotaKind::RequestTime { limit * MICROS_PER_PERCENT } else { limit };
        let burst = if kind == QuotaKind::Mutation { self.config.mutation_burst } else { self.config.burst };
        Meter { bucket: self.buckets.get(now, kind, user, owner, || Bucket::new(now, per_second, burst)), per_second }
    }
}

/// Waits until the connection rate of `address` allows a new connection. Returns `false` if that takes too long, and it is to be closed.
pub async fn admit_connection(broker: &Broker, address: IpAddr) -> bool {
    let Some(limit) = quota::connection_limit(&broker.node.image(), address) else { return true };
    let meter = broker.quotas.meter(broker.node.monotonic(), QuotaKind::Connection, "", Owner::Address(address.to_canonical()), limit);
    let admitted = meter.with(&broker.node, |bucket, now| {
        // A connection that is closed is not charged.
        let delay = bucket.clone().charge(now, 1.0);
        (delay <= CONNECTION_DELAY_MAX).then(|| bucket.charge(now, 1.0))
    });
    // One that is refused is held too, which slows down a client that reconnects in a loop.
    let delay = admitted.unwrap_or(CONNECTION_DELAY_MAX);
    if !observed(&broker.node, QuotaKind::Connection, delay).is_zero() {
        broker.node.os.clock.sleep(delay).await;
    }
    admitted.is_some()
}

/// A bucket, and its rate under the image in which it was selected.
#[derive(Debug, Clone)]
struct Meter {
    bucket: Arc<Mutex<Bucket>>,
    per_second: f64,
}

impl Meter {
    fn with<T>(&self, node: &NodeContext, use_bucket: impl FnOnce(&mut Bucket, Monotonic) -> T) -> T {
        let now = node.monotonic();
        let mut bucket = lock(&self.bucket);
        bucket.set_rate(now, self.per_second);
        use_bucket(&mut bucket, now)
    }

    fn charge(&self, node: &NodeContext, amount: f64) -> Duration {
        self.with(node, |bucket, now| {
            bucket.limit_debt(DEBT_MAX);
            bucket.charge(now, amount)
        })
    }
}

/// The quotas of one connection's current request.
#[derive(Debug, Default)]
pub struct Meters {
    /// Of the image in which they were selected.
    generation: u64,
    /// For which they were selected; `None` if that image has no quotas.
    client_id: Option<Box<[u8]>>,
    /// In the order of `CLIENT_KINDS`.
    meters: [Option<Meter>; CLIENT_KINDS.len()],
    /// Request time that is not charged yet.
    busy: Duration,
    /// The current request is between nodes.
    is_exempt: bool,
    /// The previous fetch got an empty response and a throttle time.
    has_waited: bool,
    muted_until: Option<Monotonic>,
    /// `None` before the first request.
    account: Option<Account>,
    /// The connection's row in the client table.
    pub activity: Activity,
}

impl Meters {
    pub(super) fn select(&mut self, broker: &Broker, user: &str, client_id: &[u8]) {
        if !self.account.as_ref().is_some_and(|account| account.is_for(user, client_id)) {
            self.account = Some(broker.clients.account(user, client_id));
        }
        let generation = broker.node.cluster.published.generation();
        if generation == self.generation && self.client_id.as_deref().is_none_or(|known| known == client_id) {
            return;
        }
        let image = broker.node.image();
        self.generation = generation;
        self.client_id = image.has_client_quotas().then(|| client_id.into());
        self.meters = CLIENT_KINDS.map(|kind| {
            let client_id = String::from_utf8_lossy(self.client_id.as_deref()?);
            let (limit, sharing) = quota::client_limit(&image, kind, user, &client_id)?;
            Some(broker.quotas.meter(broker.node.monotonic(), kind, user, Owner::client(sharing, user, &client_id), limit))
        });
    }

    /// Whether the connection must not begin a request before [`Meters::unmute`].
    pub fn is_muted(&self) -> bool {
        self.muted_until.is_some()
    }

    /// Returns until when the connection still has to wait.
    pub fn unmute(&mut self) -> Option<Monotonic> {
        self.muted_until.take()
    }

    /// Starts to measure request time, if that is limited.
    pub fn start_timer(&self, node: &NodeContext) -> Option<Monotonic> {
        self.of(QuotaKind::RequestTime).map(|_| node.monotonic())
    }

    /// The time is charged with the next response.
    pub fn stop_timer(&mut self, node: &NodeContext, started: Option<Monotonic>) {
        if let Some(started) = started {
            self.busy += node.monotonic() - started;
        }
    }

    /// Forgets the time of a request between nodes.
    pub fn exempt(&mut self) {
        self.busy = Duration::ZERO;
    }

    /// Charges for work that is done, and returns the delay that this quota demands.
    pub fn charge(&self, node: &NodeContext, kind: QuotaKind, amount: usize) -> Duration {
        match (&self.account, kind) {
            (Some(account), QuotaKind::Produce) => {
                account.add_produced(amount as u64);
                self.activity.on_produced(amount as u64);
            }
            (_, QuotaKind::Fetch) => self.count_fetched(node, amount as u64),
            _ => {}
        }
        let Some(meter) = self.of(kind) else { return Duration::ZERO };
        observed(node, kind, meter.charge(node, amount as f64))
    }

    /// The most bytes of records in one Fetch response: the burst. A lower limit would waste more of the quota on the partial
    /// batch at the end of each response.
    pub fn fetch_limit(&self, broker: &Broker) -> u64 {
        self.of(QuotaKind::Fetch).map_or(u64::MAX, |meter| (meter.per_second * broker.quotas.config.burst.as_secs_f64()) as u64)
    }

    /// Charges for the records of a Fetch response, unless the quota is in debt. A connection that has waited out a refusal is served in any
    /// case, so that other consumers of the same quota cannot starve it.
    ///
    /// Errors: the delay after which they may be sent; nothing is charged.
    pub fn admit_fetch(&mut self, node: &NodeContext, bytes: u64) -> Result<(), Duration> {
        let has_waited = std::mem::take(&mut self.has_waited);
        let meter = self.of(QuotaKind::Fetch);
        let delay = meter.filter(|_| !has_waited).map_or(Duration::ZERO, |meter| meter.with(node, |bucket, now| bucket.charge(now, 0.0)));
        if delay.is_zero() {
            meter.inspect(|meter| _ = meter.charge(node, bytes as f64));
            self.count_fetched(node, bytes);
            return Ok(());
        }
        self.has_waited = true;
        Err(observed(node, QuotaKind::Fetch, delay))
    }

    /// Ends a request: charges its time, and mutes the connection for the longer of that delay and `other`. Returns `throttle_time_ms`.
    pub fn throttle(&mut self, broker: &Broker, other: Duration) -> i32 {
        let busy = std::mem::take(&mut self.busy);
        let is_exempt = std::mem::take(&mut self.is_exempt);
        let delay = self.of(QuotaKind::RequestTime).filter(|_| !is_exempt).map_or(other, |meter| {
            let delay = meter.charge(&broker.node, busy.as_secs_f64() * 1e6);
            // A thread that was descheduled must not silence a client until its session expires.
            observed(&broker.node, QuotaKind::RequestTime, delay.min(broker.quotas.config.window)).max(other)
        });
        if delay.is_zero() {
            return 0;
        }
        let now = broker.node.monotonic();
        // Pipelined requests are throttled at the same time, so only the part that extends the pause counts.
        self.activity.on_throttled(now, (now + delay) - self.muted_until.unwrap_or(now).max(now));
        self.muted_until = self.muted_until.max(Some(now + delay));
        millis(delay)
    }

    fn count_fetched(&self, node: &NodeContext, bytes: u64) {
        if let Some(account) = self.account.as_ref().filter(|_| bytes > 0) {
            account.add_fetched(bytes);
            self.activity.on_fetched(node.monotonic(), bytes);
        }
    }

    fn of(&self, kind: QuotaKind) -> Option<&Meter> {
        self.meters.get(kind as usize)?.as_ref()
    }
}

impl Context<'_> {
    /// Runs a handler, and counts the time that it occupies a thread as request time. Waiting is free.
    pub(super) async fn timed<F: Future>(&self, mut handler: Pin<&mut F>) -> F::Output {
        if self.caller.lock_meters().of(QuotaKind::RequestTime).is_none() {
            return handler.await;
        }
        let poll = |waker: &mut std::task::Context<'_>| {
            let started = self.node.monotonic();
            let polled = handler.as_mut().poll(waker);
            self.caller.lock_meters().stop_timer(self.node, Some(started));
            polled
        };
        std::future::poll_fn(poll).await
    }

    /// For a request from a node.
    pub(super) fn exempt_from_quotas(&self) {
        self.caller.lock_meters().is_exempt = true;
    }

    /// Ends a request of an `exempt` row of the API table. Only a node is exempt; any other client is muted without a throttle time.
    pub(super) fn end_exempt(&self) {
        if self.allows_silently(Operation::ClusterAction, Resource::CLUSTER) {
            self.exempt_from_quotas();
        }
        self.throttle(0);
    }

    /// As [`Meters::throttle`]. `throttle_time_ms` is what the handler, or the controller that decided the request, has set.
    pub fn throttle(&self, throttle_time_ms: i32) -> i32 {
        self.caller.lock_meters().throttle(self.broker, Duration::from_millis(u64::try_from(throttle_time_ms).unwrap_or(0)))
    }

    /// The controller mutation quota for one request. Versions before `refuses_from` cannot be refused, and are only throttled.
    pub(super) fn mutations(&self, refuses_from: i16, validate_only: bool) -> Mutations<'_> {
        let meter = self.caller.lock_meters().of(QuotaKind::Mutation).filter(|_| !validate_only).cloned();
        Mutations { node: self.node, meter, may_refuse: self.version >= refuses_from, reserved: 0 }
    }
}

/// Admits the topics of one request while the quota is not in debt (KIP-599). Each is charged at once, so that concurrent requests see it,
/// and refunded if it fails.
pub(super) struct Mutations<'a> {
    node: &'a NodeContext,
    meter: Option<Meter>,
    may_refuse: bool,
    reserved: usize,
}

impl Mutations<'_> {
    /// `partitions` is 0 for a topic that will fail anyway, so that it gets its own error.
    pub(super) fn admit(&mut self, partitions: usize) -> Result<(), Refusal> {
        let Some(meter) = self.meter.as_ref().filter(|_| partitions > 0) else { return Ok(()) };
        let (partitions, may_refuse) = (partitions.min(RESERVATION_MAX), self.may_refuse);
        let reserve = |bucket: &mut Bucket, now| (!may_refuse || bucket.balance(now) >= 0.0).then(|| bucket.charge(now, partitions as f64));
        if meter.with(self.node, reserve).is_none() {
            let why = "controller_mutation_rate is exceeded; retry after the throttle time";
            return Err(Refusal::because(ErrorCode::ThrottlingQuotaExceeded, &why));
        }
        self.reserved += partitions;
        Ok(())
    }

    /// Returns `throttle_time_ms`. `changed` counts the partitions that were created or deleted; `None` if the request timed out, and may
    /// still take effect.
    pub(super) fn settle(self, changed: Option<usize>) -> i32 {
        let Some(meter) = &self.meter else { return 0 };
        let correction = changed.map_or(0.0, |changed| changed as f64 - self.reserved as f64);
        millis(observed(self.node, QuotaKind::Mutation, meter.with(self.node, |bucket, now| bucket.charge(now, correction))))
    }
}

fn observed(node: &NodeContext, kind: QuotaKind, delay: Duration) -> Duration {
    if !delay.is_zero() {
        node.metrics.quota_throttle_time.of(kind).observe(delay);
    }
    delay
}

fn millis(delay: Duration) -> i32 {
    i32::try_from(delay.as_millis()).unwrap_or(i32::MAX)
}
