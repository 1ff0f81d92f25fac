//! Waits for the transactions that stopped or killed producers have left open, before a reversal reads the ends of its topics.
//!
//! Such a transaction hides the committed records behind it from the commands that save them. Its marker would also look like a new write.

use std::time::{Duration, Instant};

use milena_admin::partitions::Offsets;

use super::reader::Reader;
use crate::arguments::join;
use crate::context::Context;
use crate::failure::{Result, rejected};

/// The clients' default `transaction.timeout.ms` is 60 s, and a broker looks for expired transactions every 10 s.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The cluster whose transactions a command waits for.
pub(super) struct Cluster<'a> {
    /// How messages refer to it.
    pub(super) name: &'a str,
    /// The flags with which a printed command reaches it.
    pub(super) flags: &'a str,
    pub(super) reader: Reader,
}

/// Returns once no transaction that began below `ends` is open. Later ones do not delay it, so clients may still be running.
pub(super) async fn wait(cluster: Cluster<'_>, ends: Offsets, context: &mut Context) -> Result<()> {
    let (Cluster { name, flags, reader }, began) = (cluster, Instant::now());
    let mut open = reader.held_back(ends).await?;
    if !open.is_empty() {
        context.note(format_args!("Waiting for the open transactions in {} of {name} to end.", join(open.keys(), ", ")));
    }
    while !open.is_empty() {
        if began.elapsed() > TIMEOUT {
            return rejected(format!(
                "nothing was changed, because transactions in {} of {name} are still open after {} s. `milena transactions \
                 blocking{flags}` lists them. Wait for their timeout, or abort each with `milena transactions fence --transactional-id \
                 ID{flags}`",
                join(open.keys(), ", "),
                TIMEOUT.as_secs()
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        open = reader.held_back(open).await?;
    }
    Ok(())
}
