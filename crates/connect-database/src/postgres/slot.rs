//! The replication slot: creating it, checking that it continues at an offset, and watching how much log it keeps.

use std::time::Duration;

use milena_connect_api::{Error, Result};
use pg_walstream::format_lsn;
use tokio::time::{Instant, sleep};

use super::catalog::Catalog;
use super::client::{Client, error, quote};
use super::replication::Replication;
use super::{endpoint, parse_lsn};
use crate::capture::Gap;
use crate::capture::settings::Settings;

/// How long the server gets to notice that the slot's previous connection has closed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
const FAILOVER_VERSION: i32 = 170_000;

const SLOT: &str = "SELECT confirmed_flush_lsn::text, plugin = 'pgoutput' AND database = current_database(), restart_lsn IS NULL \
    OR to_jsonb(s) ->> 'wal_status' = 'lost', active, to_jsonb(s) ->> 'failover' = 'true' FROM pg_replication_slots s WHERE slot_name = $1";
/// The bytes that the slot keeps, those after its confirmed position, and those left before the server invalidates it.
const SIZES: &str = "SELECT (last - restart_lsn)::bigint, (last - confirmed_flush_lsn)::bigint, (to_jsonb(s) ->> 'safe_wal_size')::bigint \
    FROM pg_replication_slots s, LATERAL (SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() \
    ELSE pg_current_wal_flush_lsn() END AS last) l WHERE slot_name = $1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Slot {
    Missing,
    /// The server has removed log that the slot needs.
    Invalidated,
    Confirmed(u64),
}

impl Catalog {
    pub(super) async fn slot(&self) -> Result<Slot> {
        let slot = self.settings.config.string("slot.name")?;
        let Some(row) = self.client.query_opt(SLOT, &[&slot]).await.map_err(error)? else { return Ok(Slot::Missing) };
        let [is_ours, is_lost] = [1, 2].map(|column| row.get::<_, Option<bool>>(column) == Some(true));
        match row.get::<_, Option<&str>>(0) {
            _ if !is_ours => Err(Error::failed(format_args!(
                "the replication slot {slot} is not a pgoutput slot of this database; choose another slot.name"
            ))),
            None => Err(Error::retriable(format_args!("the replication slot {slot} is still being created"))),
            Some(_) if is_lost => Ok(Slot::Invalidated),
            Some(lsn) => parse_lsn(lsn).map(Slot::Confirmed),
        }
    }

    /// Whether the slot still has the changes from `lsn` on.
    pub(super) fn check_slot(&self, state: Slot, lsn: u64) -> Result<(), Gap> {
        let slot = self.settings.config.get("slot.name").unwrap_or_default();
        Err(Gap(match state {
            Slot::Missing => format!("the replication slot {slot} does not exist"),
            Slot::Invalidated => format!("the server has invalidated the replication slot {slot}; drop it"),
            Slot::Confirmed(confirmed) if confirmed > lsn => format!(
                "the replication slot {slot} is at {}, beyond the offset {}: it was recreated or has another consumer \
                 (if Debezium advanced it, set offset.mismatch.strategy=trust_slot for one start)",
                format_lsn(confirmed),
                format_lsn(lsn)
            ),
            Slot::Confirmed(_) => return Ok(()),
        }))
    }

    /// Waits briefly until the slot is free. If it stays in use, starting the stream reports that.
    pub(super) async fn wait_for_slot(&self) -> Result<()> {
        let (slot, deadline) = (self.settings.config.string("slot.name")?, Instant::now() + RELEASE_TIMEOUT);
        while self.client.query_opt(SLOT, &[&slot]).await.map_err(error)?.is_some_and(|row| row.get(3)) && Instant::now() < deadline {
            sleep(RELEASE_TIMEOUT / 100).await;
        }
        Ok(())
    }

    pub(super) async fn create_slot(&self, replication: &mut Replication) -> Result<()> {
        let slot = quote(self.settings.config.string("slot.name")?)?;
        let options = if self.wants_failover()? { "(SNAPSHOT 'nothing', FAILOVER true)" } else { "NOEXPORT_SNAPSHOT" };
        replication.query(&format!("CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput {options}")).await?;
        tracing::info!(slot, "replication_slot_created");
        Ok(())
    }

    pub(super) async fn drop_slot(&self) -> Result<()> {
        let slot = self.settings.config.string("slot.name")?;
        self.client.execute("SELECT pg_drop_replication_slot($1)", &[&slot]).await.map_err(error)?;
        tracing::warn!(slot, "invalidated_slot_dropped");
        Ok(())
    }

    /// Applies `slot.failover` to a slot that was created without it.
    pub(super) async fn enable_failover(&self, replication: &mut Replication) -> Result<()> {
        let slot = self.settings.config.string("slot.name")?;
        if self.wants_failover()? && self.client.query_opt(SLOT, &[&slot]).await.map_err(error)?.is_some_and(|row| !row.get::<_, bool>(4)) {
            self.wait_for_slot().await?;
            replication.query(&format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", quote(slot)?)).await?;
        }
        Ok(())
    }

    pub(super) fn wants_failover(&self) -> Result<bool> {
        match self.settings.config.flag("slot.failover") {
            true if self.version < FAILOVER_VERSION => Err(Error::config("slot.failover needs PostgreSQL 17 or later; remove the option")),
            wanted => Ok(wanted),
        }
    }
}

/// Never returns. The task reports an unreachable server, so this only reconnects.
pub(super) async fn watch(settings: &Settings) {
    let mut warn_at = Instant::now();
    loop {
        if let Err(error) = watch_connected(settings, &mut warn_at).await {
            tracing::debug!(error = ?settings.config.redact(&error.to_string()), "replication_slot_unreadable");
        }
    }
}

async fn watch_connected(settings: &Settings, warn_at: &mut Instant) -> Result<()> {
    sleep(WATCH_INTERVAL / 2).await;
    let (config, metrics) = (&settings.config, &settings.metrics);
    let (slot, limit) = (config.string("slot.name")?, config.number::<u64>("slot.retained.warning.bytes")?);
    let client = Client::connect(&endpoint(config)?).await?;
    loop {
        let row =
            tokio::time::timeout(WATCH_INTERVAL * 6, client.query_opt(SIZES, &[&slot])).await.map_err(Error::retriable)?.map_err(error)?;
        let size = |column: usize| row.as_ref()?.get::<_, Option<i64>>(column).map(|bytes| u64::try_from(bytes).unwrap_or(0));
        let (retained_bytes, bytes_until_invalid) = (size(0).unwrap_or(0), size(2));
        metrics.retained_bytes.set(retained_bytes);
        metrics.lag_bytes.set(size(1).unwrap_or(0));
        if (retained_bytes >= limit || bytes_until_invalid.is_some_and(|left| left < retained_bytes)) && Instant::now() >= *warn_at {
            *warn_at = Instant::now() + WARNING_INTERVAL;
            tracing::warn!(slot, retained_bytes, bytes_until_invalid, "replication_slot_growing");
        }
        sleep(WATCH_INTERVAL).await;
    }
}
