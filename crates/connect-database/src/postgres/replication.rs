//! A replication connection to PostgreSQL: its commands, its stream of messages, and the confirmation of positions.

use std::time::Duration;

use bytes::Bytes;
use milena_connect_api::support::OwnedTask;
use milena_connect_api::{Config, Error, Result};
use pg_walstream::sql_builder::build_start_replication_sql;
use pg_walstream::{CancellationToken, PgReplicationConnection, ReplicationError};
use tokio::sync::mpsc;
use tracing::instrument::WithSubscriber;

use super::{WalPosition, client, wire};
use crate::capture::Durable;
use crate::endpoint::{CONNECT_TIMEOUT, Endpoint, KEEPALIVE, TlsMode};

const QUEUED_MESSAGES: usize = 16;
/// An exported snapshot is an idle transaction, and creating a slot waits for all open transactions.
const NO_TIMEOUTS: &str = "SET statement_timeout = 0; SET lock_timeout = 0; SET idle_in_transaction_session_timeout = 0";

pub(super) enum Replication {
    /// For the TLS modes that do not verify the server.
    Library(Box<PgReplicationConnection>),
    Verified(wire::Connection),
}

/// The payloads of the server's CopyData messages. Dropping it closes the connection.
pub(super) struct Messages {
    queue: mpsc::Receiver<Result<Bytes>>,
    _pump: OwnedTask<()>,
}

impl Replication {
    pub(super) async fn connect(endpoint: &Endpoint) -> Result<Self> {
        let (info, trust) = (connection_info(endpoint), endpoint.trust()?);
        let connecting = async {
            let connection = match trust {
                Some(tls) => Self::Verified(wire::Connection::open(endpoint, &tls).await?),
                None => Self::Library(Box::new(blocking(move || PgReplicationConnection::connect(&info)).await?)),
            };
            let (connection, _) = connection.query(client::SESSION.to_owned()).await?;
            Ok(connection.query(NO_TIMEOUTS.to_owned()).await?.0)
        };
        endpoint.connect_within(Box::pin(connecting)).await
    }

    /// Returns the first row of the result.
    pub(super) async fn query(self, command: String) -> Result<(Self, Vec<String>)> {
        match self {
            Self::Library(mut connection) => {
                blocking(move || {
                    let result = connection.exec(&command)?;
                    let row = (0..result.nfields()).map(|column| result.get_value(0, column).unwrap_or_default()).collect();
                    Ok((Self::Library(connection), row))
                })
                .await
            }
            Self::Verified(mut connection) => connection.query(&command).await.map(|row| (Self::Verified(connection), row)),
        }
    }

    /// Streams the transactions whose commit record starts at `lsn` or later.
    pub(super) async fn start(self, config: &Config, lsn: u64, durable: Durable<WalPosition>) -> Result<Messages> {
        let (slot, publication) = (config.string("slot.name")?.to_owned(), client::quote(config.string("publication.name")?)?);
        let interval = config.millis("status.update.interval.ms")?;
        let (connection, (sender, queue)) = (self.start_stream(slot, lsn, publication).await?, mpsc::channel(QUEUED_MESSAGES));
        let pump = async move {
            if let Err(failure) = connection.pump(&sender, durable, interval).await {
                drop(sender.send(Err(failure)).await);
            }
        };
        // The library logs each status update at INFO.
        Ok(Messages { queue, _pump: OwnedTask::spawn(pump.with_subscriber(tracing::Dispatch::none())) })
    }

    async fn start_stream(self, slot: String, lsn: u64, publication: String) -> Result<Self> {
        fn options(publication: &str) -> [(&str, &str); 2] {
            [("proto_version", "1"), ("publication_names", publication)]
        }
        match self {
            Self::Library(mut connection) => {
                blocking(move || connection.start_replication(&slot, lsn, &options(&publication)).map(|()| Self::Library(connection))).await
            }
            Self::Verified(mut connection) => {
                let command = build_start_replication_sql(&slot, lsn, &options(&publication)).map_err(|failure| error(&failure))?;
                connection.start(&command).await.map(|()| Self::Verified(connection))
            }
        }
    }

    /// Keeps reporting while the queue is full, so that the server does not time out a paused or slow task.
    async fn pump(mut self, queue: &mpsc::Sender<Result<Bytes>>, mut durable: Durable<WalPosition>, interval: Duration) -> Result<()> {
        let (never, mut ticks) = (CancellationToken::new(), tokio::time::interval(interval));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let wants_reply = tokio::select! {
                biased;
                _ = ticks.tick() => true,
                Ok(()) = durable.changed() => false,
                (permit, message) = async { (queue.reserve().await, self.next(&never).await) } => {
                    let (Ok(permit), message) = (permit, message?) else { return Ok(()) };
                    let is_ping = matches!(&message[..], [b'k', .., 1]);
                    permit.send(Ok(message));
                    if !is_ping {
                        continue;
                    }
                    false
                }
            };
            // The server ignores position 0.
            let lsn = durable.borrow_and_update().as_ref().map_or(0, |position| position.lsn);
            self.confirm(lsn, wants_reply).await?;
        }
    }

    async fn next(&mut self, never: &CancellationToken) -> Result<Bytes> {
        match self {
            Self::Library(connection) => connection.get_copy_data_async(never).await.map_err(|failure| error(&failure)),
            Self::Verified(connection) => connection.next().await,
        }
    }

    async fn confirm(&mut self, lsn: u64, wants_reply: bool) -> Result<()> {
        match self {
            Self::Library(connection) => {
                connection.send_standby_status_update(lsn, lsn, lsn, wants_reply).await.map_err(|failure| error(&failure))
            }
            Self::Verified(connection) => connection.confirm(lsn, wants_reply).await,
        }
    }
}

impl Messages {
    pub(super) async fn next(&mut self) -> Result<Bytes> {
        self.queue.recv().await.unwrap_or_else(|| Err(Error::retriable("the replication connection has closed")))
    }
}

async fn blocking<T: Send + 'static>(call: impl FnOnce() -> Result<T, ReplicationError> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(call).await.map_err(Error::failed)?.map_err(|failure| error(&failure))
}

fn error(error: &ReplicationError) -> Error {
    use ReplicationError::{Authentication, Config, PermanentConnection, ReplicationSlot};
    match error {
        Authentication(_) | Config(_) | PermanentConnection(_) | ReplicationSlot(_) => Error::failed(error),
        _ => Error::retriable(error),
    }
}

/// The library doubles quotes within values, where libpq uses backslashes. The password is always given, because the library would
/// otherwise send the worker's `PGPASSWORD`.
fn connection_info(endpoint: &Endpoint) -> String {
    let mode = match endpoint.tls {
        TlsMode::Disable => "disable",
        TlsMode::Prefer => "prefer",
        TlsMode::Require => "require",
        TlsMode::VerifyCa => "verify-ca",
        TlsMode::VerifyFull => "verify-full",
    };
    let Endpoint { host, port, user, password, database, .. } = endpoint;
    let texts = [("host", Some(host)), ("user", Some(user)), ("password", Some(password)), ("dbname", database.as_ref())];
    let quoted: String = texts.into_iter().filter_map(|(name, value)| Some(format!("{name}='{}' ", value?.replace('\'', "''")))).collect();
    let (connect, idle, unacknowledged) = (CONNECT_TIMEOUT.as_secs(), KEEPALIVE.as_secs(), KEEPALIVE.as_millis() * 2);
    format!(
        "{quoted}port={port} sslmode={mode} replication=database \
         connect_timeout={connect} keepalives_idle={idle} tcp_user_timeout={unacknowledged}"
    )
}
