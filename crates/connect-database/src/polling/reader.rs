//! Polls a task's tables in turn, on one connection.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use milena_connect_api::{Error, Result, SourceBatch, SourceOffsets};
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;

use super::barrier::Barrier;
use super::feed::Feed;
use super::options::{self, Mode, Settings};
use super::server::{self, CursorKind, Doubt, Server};
use super::{batch, selection};

/// A query may take any time, so only another connection shows whether the server still responds.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// Why the current poll has no result.
pub(super) type Stall = watch::Sender<Option<String>>;

/// Returns only with an error.
pub(super) async fn run(settings: Arc<Settings>, offsets: SourceOffsets, batches: Sender<SourceBatch>, stall: Stall) -> Result<()> {
    let mut server = server::connect(&settings.url).await?;
    let server = &mut *server;
    let interval = settings.config.millis("poll.interval.ms")?;
    let kind = if settings.mode.has_timestamp() { CursorKind::Clock } else { CursorKind::Counter };
    for option in options::unused(&settings.config) {
        tracing::warn!(option, reason = "the mode does not use it", "connector_option_ignored");
    }
    if settings.mode != Mode::Bulk {
        server.blind_spots(kind).await?.into_iter().try_for_each(|doubt| weigh(&settings, None, doubt))?;
    }
    let mut feeds = open_feeds(&settings, server, &offsets, &batches).await?;
    let mut barrier = Barrier::new(kind, settings.wait_limit);
    loop {
        let polled = tokio::select! {
            biased;
            polled = poll(&settings, server, &mut feeds, &mut barrier, &batches) => polled,
            never = probe(&settings, &batches, &stall) => match never {},
        };
        stall.send_replace(None);
        polled?;
        tokio::time::sleep(interval).await;
    }
}

/// Reports a server that leaves a new connection unanswered. A refusal, as at its limit of connections, is an answer.
async fn probe(settings: &Settings, batches: &Sender<SourceBatch>, stall: &Stall) -> Infallible {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        // With a batch in the channel, the poll waits for the task, which may be paused.
        let is_silent = batches.capacity() > 0 && tokio::time::timeout(PROBE_INTERVAL, server::connect(&settings.url)).await.is_err();
        let seconds = PROBE_INTERVAL.as_secs();
        stall.send_replace(
            is_silent.then(|| format!("a query has not ended, and the database has not answered a new connection in {seconds} s")),
        );
    }
}

async fn open_feeds(
    settings: &Arc<Settings>,
    server: &mut dyn Server,
    offsets: &SourceOffsets,
    batches: &Sender<SourceBatch>,
) -> Result<Vec<Feed>> {
    let tables = match settings.query {
        Some(_) => vec![None],
        None => selection::assigned(&settings.config)?.into_iter().map(Some).collect(),
    };
    let mut feeds = Vec::new();
    for table in tables {
        let mut feed = Feed::new(settings.clone(), table)?;
        let doubts = feed.open(server, offsets).await.map_err(|error| error.context(&feed.subject))?;
        doubts.into_iter().try_for_each(|doubt| weigh(settings, Some(&feed.subject), doubt))?;
        // Otherwise a restart would move the start of `timestamp.initial=-1`.
        if let Some(initial) = feed.start_at_initial_timestamp(server).await? {
            let mut first = SourceBatch::default();
            first.offsets = initial;
            first.commit = true;
            batch::send(batches, first).await?;
        }
        feeds.push(feed);
    }
    Ok(feeds)
}

async fn poll(
    settings: &Settings,
    server: &mut dyn Server,
    feeds: &mut [Feed],
    barrier: &mut Barrier,
    batches: &Sender<SourceBatch>,
) -> Result<()> {
    match settings.mode {
        Mode::Bulk => {
            for feed in feeds {
                feed.copy_all(server, batches).await.map_err(|error| error.context(&feed.subject))?;
            }
        }
        Mode::Incrementing => {
            // Each bound must be read before the barrier lists the open transactions (P1).
            let mut grown = Vec::new();
            for feed in feeds {
                let last = feed.last_new_id(server, batches).await.map_err(|error| error.context(&feed.subject))?;
                grown.extend(last.map(|last| (feed, last)));
            }
            if !grown.is_empty() {
                barrier.pass(server).await?;
            }
            for (feed, last) in grown {
                feed.copy_through_id(server, last, batches).await.map_err(|error| error.context(&feed.subject))?;
            }
        }
        Mode::Timestamp | Mode::TimestampAndIncrementing => {
            let horizon = barrier.pass(server).await? - settings.delay_micros;
            for feed in feeds {
                feed.copy_before(server, horizon, batches).await.map_err(|error| error.context(&feed.subject))?;
            }
        }
    }
    Ok(())
}

/// Refuses a source that is seen to lose rows which commit late, unless the operator has stated how late they can be.
fn weigh(settings: &Settings, subject: Option<&str>, doubt: Doubt) -> Result<()> {
    let has_limit = settings.wait_limit.is_some() || settings.mode.has_timestamp() && settings.delay_micros > 0;
    if !has_limit && [Doubt::NO_PRIVILEGE, Doubt::REPLICA, Doubt::UNORDERED_COUNTER].contains(&doubt) {
        let Doubt { reason, remedy } = doubt;
        let error =
            Error::config(format_args!("rows can be lost, because {reason}; {remedy}; or accept that by setting late.commit.wait.ms"));
        return Err(subject.into_iter().fold(error, Error::context));
    }
    report(subject, doubt);
    Ok(())
}

pub(super) fn report(subject: Option<&str>, Doubt { reason, remedy }: Doubt) {
    tracing::warn!(subject, reason, remedy, "late_rows_possible");
}
