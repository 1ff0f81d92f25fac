//! A replication connection to PostgreSQL: its commands, its stream of messages, and the confirmation of positions.

use std::time::Duration;

use bytes::Bytes;
use milena_connect_api::support::OwnedTask;
use milena_connect_api::{Config, Error, Result};
use pg_walstream::sql_builder::build_start_replication_sql;
use tokio::sync::mpsc;

use super::{WalPosition, client, wire};
use crate::capture::Durable;
use crate::capture::settings::Settings;
use crate::endpoint::Endpoint;

const QUEUED_MESSAGES: usize = 16;
/// Creating a slot waits for all open transactions.
const NO_LOCK_TIMEOUT: &str = "SET lock_timeout = 0";
/// A role's own setting could hide the warning about a missing publication.
const SEND_WARNINGS: &str = "SET client_min_messages = warning";
const SENDER_TIMEOUT: &str = "SELECT setting FROM pg_settings WHERE name = 'wal_sender_timeout'";
/// The fewest status requests that must stay unanswered before the server counts as gone.
const MIN_UNANSWERED: u32 = 3;

pub(super) struct Replication(wire::Connection);

/// The payloads of the server's CopyData messages. Dropping it closes the connection.
pub(super) struct Messages {
    queue: mpsc::Receiver<Result<Bytes>>,
    _pump: OwnedTask<()>,
}

struct Pump {
    connection: wire::Connection,
    durable: Durable<WalPosition>,
    interval: Duration,
    /// A server that decodes a large transaction responds only every half `wal_sender_timeout`, and never if that is 0.
    sender_timeout: Duration,
}

impl Replication {
    pub(super) async fn connect(endpoint: &Endpoint) -> Result<Self> {
        let connecting = async {
            let mut connection = wire::Connection::open(endpoint).await?;
            connection.query(client::SESSION).await?;
            connection.query(client::NO_TIMEOUTS).await?;
            connection.query(NO_LOCK_TIMEOUT).await?;
            connection.query(SEND_WARNINGS).await?;
            Ok(Self(connection))
        };
        endpoint.connect_within(Box::pin(connecting)).await
    }

    /// Returns the first row of the result.
    pub(super) async fn query(&mut self, command: &str) -> Result<Vec<String>> {
        self.0.query(command).await
    }

    /// Streams the transactions whose commit record starts at `lsn` or later, and logical messages if they are `wanted`.
    ///
    /// The connection is closed when `session_ended` completes. A server that shuts down first ends its ordinary sessions, and then
    /// waits until each replication client has confirmed the whole log, which a paused task never does. The slot keeps the rest.
    pub(super) async fn start(
        mut self,
        settings: &Settings,
        lsn: u64,
        wanted: bool,
        durable: Durable<WalPosition>,
        session_ended: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Messages> {
        let config = &settings.config;
        let sender_timeout = self.query(SENDER_TIMEOUT).await?.first().and_then(|millis| millis.parse().ok()).unwrap_or_default();
        let publication = client::quote(config.string("publication.name")?)?;
        let mut options = vec![("proto_version", "1"), ("publication_names", publication.as_str())];
        options.extend(wanted.then_some(("messages", "true")));
        options.extend(stream_parameters(config)?);
        self.0.start(&build_start_replication_sql(config.string("slot.name")?, lsn, &options).map_err(Error::failed)?).await?;
        let (interval, (sender, queue)) = (config.millis("status.update.interval.ms")?, mpsc::channel(QUEUED_MESSAGES));
        let pump = Pump { connection: self.0, durable, interval, sender_timeout: Duration::from_millis(sender_timeout) };
        let pumping = async move {
            let ended = tokio::select! {
                ended = pump.run(&sender) => ended,
                () = session_ended => Err(Error::retriable("the connection to the database has closed; the server may be shutting down")),
            };
            if let Err(failure) = ended {
                drop(sender.send(Err(failure)).await);
            }
        };
        Ok(Messages { queue, _pump: OwnedTask::spawn(pumping) })
    }
}

impl Pump {
    /// Keeps reporting while the queue is full, so that the server does not time out a paused or slow task.
    async fn run(mut self, queue: &mpsc::Sender<Result<Bytes>>) -> Result<()> {
        let (mut ticks, mut unanswered) = (tokio::time::interval(self.interval), 0);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let wants_reply = tokio::select! {
                biased;
                _ = ticks.tick() => true,
                Ok(()) = self.durable.changed() => false,
                (permit, message) = async { (queue.reserve().await, self.connection.next().await) } => {
                    let (Ok(permit), message) = (permit, message?) else { return Ok(()) };
                    let is_ping = matches!(&message[..], [b'k', .., 1]);
                    permit.send(Ok(message));
                    if !is_ping {
                        continue;
                    }
                    false
                }
            };
            // Requests are counted instead of time, so a stall of this process is not taken for silence.
            if self.connection.take_activity() || queue.capacity() == 0 {
                unanswered = 0;
            }
            let silence = self.interval.saturating_mul(unanswered);
            if wants_reply && unanswered >= MIN_UNANSWERED && !self.sender_timeout.is_zero() && silence >= self.sender_timeout {
                return Err(Error::retriable(format_args!("no response on the replication connection for {silence:?}")));
            }
            unanswered = unanswered.saturating_add(wants_reply.into());
            // The server ignores position 0.
            let lsn = self.durable.borrow_and_update().as_ref().map_or(0, |position| position.lsn);
            self.connection.confirm(lsn, wants_reply).await?;
        }
    }
}

impl Messages {
    pub(super) async fn next(&mut self) -> Result<Bytes> {
        self.queue.recv().await.unwrap_or_else(|| Err(Error::retriable("the replication connection has closed")))
    }
}

/// `slot.stream.params`. The other parameters of `pgoutput` would change the protocol.
pub(super) fn stream_parameters(config: &Config) -> Result<Option<(&'static str, &'static str)>> {
    match config.get("slot.stream.params").map(|text| text.trim_end_matches(';')) {
        None => Ok(None),
        Some("origin=none") => Ok(Some(("origin", "none"))),
        Some("origin=any") => Ok(Some(("origin", "any"))),
        Some(_) => Err(config.invalid("slot.stream.params", "origin=none or origin=any")),
    }
}
