//! Closes the partitions and journals at shutdown, and records a clean stop.

use milena_control::startup::lifecycle::Home;
use milena_node::runtime::shutdown::Stop;

use super::Replicas;

/// How much a stop has closed. Who stops a broker for good tells if it was not all; a test that starts it again need not ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stopped {
    InOrder,
    /// Why something is left, which the next start recovers.
    Unclosed(String),
}

impl Replicas {
    /// Waits for the fsyncs and background jobs in flight, which may write the same files as [`Replicas::close`].
    pub async fn settled(&self) {
        self.log_directories.syncs_settled().await;
        self.background.settled().await;
    }

    /// Closes every partition. Unless the node has failed, it then removes the journals and records a clean stop.
    pub fn close(&self, home: &mut Home) -> Stopped {
        let failed = matches!(self.node.stopping.word(), Some(Stop::Failed(_)));
        if let Err(error) = self.close_files(failed) {
            tracing::error!(%error, "partitions_not_closed");
            return Stopped::Unclosed(error.to_string());
        }
        if failed {
            return Stopped::InOrder;
        }
        home.log_directories.retain(|directory| self.log_directories.is_in_order(&directory.path));
        let noted = self.node.cluster.broker_epoch().map(|epoch| home.write_clean_stop(&self.node.os, epoch));
        if let Some(Err(error)) = noted {
            tracing::error!(%error, "clean_stop_not_noted");
            return Stopped::Unclosed(error.to_string());
        }
        Stopped::InOrder
    }

    fn close_files(&self, failed: bool) -> std::io::Result<()> {
        if !self.node.config.roles().broker {
            return Ok(());
        }
        self.close_partitions()?;
        if failed { Ok(()) } else { self.log_directories.remove_journals() }
    }
}
