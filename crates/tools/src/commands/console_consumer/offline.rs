//! Reports the partitions without a leader, for which the consumer would wait in silence.

use std::convert::Infallible;
use std::io::Write;
use std::time::Duration;

use milena_admin::partitions::offline;
use milena_client::TopicPartition;

use crate::arguments::join;
use crate::connect::Settings;
use crate::context::{Context, Mode};
use crate::failure::{Result, rejected};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Leaves out the partitions that are offline now, so that a read to the end prints the others and then fails.
pub(super) async fn omit(partitions: &mut Vec<TopicPartition>, settings: &Settings, context: &mut Context) -> Result<()> {
    let omitted = offline(&settings.quiet_admin(context.mode)?, partitions).await;
    if omitted.is_empty() {
        return Ok(());
    }
    let problem = format!("there is no leader for {}, so no record was read there", join(&omitted, ", "));
    partitions.retain(|partition| !omitted.contains(partition));
    if partitions.is_empty() {
        return rejected(problem);
    }
    context.gaps.push(problem);
    Ok(())
}

/// Warns whenever more of `partitions` go offline. It runs beside the consumer, which has the context.
pub(super) async fn watch(partitions: Vec<TopicPartition>, settings: &Settings, program: String) -> Result<Infallible> {
    let admin = settings.quiet_admin(Mode::Milena)?;
    let mut known = Vec::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let current = offline(&admin, &partitions).await;
        if current.iter().any(|partition| !known.contains(partition)) {
            let _ = writeln!(std::io::stderr(), "{program}: warning: waiting for a leader of {}", join(&current, ", "));
        }
        known = current;
    }
}
