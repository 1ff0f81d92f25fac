//! The state file, from which an interrupted rolling restart resumes.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use indicatif::HumanDuration;
use milena_os::clock::Clock;
use milena_os::disk::Disk;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct State {
    #[serde(skip)]
    path: PathBuf,
    cluster_id: String,
    command: Vec<String>,
    /// The nodes that have restarted and rejoined.
    pub(super) done: Vec<i32>,
    pub(super) pending: Option<Pending>,
}

/// A node for which the command may have run.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Pending {
    pub(super) node: i32,
    /// Before the command ran. `None` if the node was down or reported none.
    pub(super) incarnation: Option<String>,
    pub(super) was_down: bool,
    /// The node has been seen down since the command began.
    #[serde(default)]
    pub(super) has_stopped: bool,
    pub(super) command_succeeded: bool,
}

impl State {
    /// Reads the file, or returns an empty state if there is none.
    pub(super) fn load(path: &Path, cluster_id: &str, command: &[String]) -> anyhow::Result<Self> {
        let (name, remedy) = (path.display(), "delete it to start over, or choose another file with --state");
        let bytes = match Disk::Real.read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let (path, cluster_id) = (path.to_owned(), cluster_id.to_owned());
                return Ok(Self { path, cluster_id, command: command.to_vec(), done: Vec::new(), pending: None });
            }
            read => read.with_context(|| format!("cannot read {name}"))?,
        };
        let state: Self =
            serde_json::from_slice(&bytes).with_context(|| format!("{name} is not the state of a rolling restart; {remedy}"))?;
        ensure!(state.cluster_id == cluster_id, "{name} belongs to cluster {}, not to {cluster_id}; {remedy}", state.cluster_id);
        ensure!(state.command == command, "{name} belongs to a rolling restart with the command `{}`; {remedy}", state.command.join(" "));
        Ok(Self { path: path.to_owned(), ..state })
    }

    /// Names the nodes that an earlier run has finished, which this run skips.
    pub(super) fn describe_earlier_run(&self) -> Option<String> {
        let nodes: Vec<String> = self.done.iter().map(i32::to_string).collect();
        let written = Disk::Real.metadata(&self.path).ok().filter(|_| !nodes.is_empty())?.modified_ms;
        let age = HumanDuration(Duration::from_millis(Clock::Real.now().0.saturating_sub(written).max(0).unsigned_abs()));
        let (name, nodes) = (self.path.display(), nodes.join(", "));
        Some(format!(
            "Resuming the rolling restart in {name}, last written {age} ago. Skipping the nodes that it has finished: {nodes}.\nDelete that file to restart all nodes."
        ))
    }

    pub(super) fn set_pending(&mut self, pending: &Pending) -> anyhow::Result<()> {
        self.pending = Some(pending.clone());
        self.save()
    }

    /// Records the pending node as done.
    pub(super) fn finish_pending(&mut self) -> anyhow::Result<()> {
        self.done.extend(self.pending.take().map(|pending| pending.node));
        self.save()
    }

    pub(super) fn remove(&self) -> anyhow::Result<()> {
        match Disk::Real.remove_file(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot remove {}", self.path.display())),
        }
    }

    fn save(&self) -> anyhow::Result<()> {
        let bytes = serde_json::to_vec_pretty(self)?;
        Disk::Real.write_atomically(&self.path, &bytes).with_context(|| format!("cannot write {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_file_resumes_only_its_own_cluster_and_command() {
        let directory = tempfile::tempdir().unwrap();
        let (path, command) = (directory.path().join("state.json"), ["restart".to_owned()]);
        let mut state = State::load(&path, "one", &command).unwrap();
        state.set_pending(&Pending { node: 2, incarnation: None, was_down: false, has_stopped: false, command_succeeded: true }).unwrap();
        state.finish_pending().unwrap();
        assert_eq!(State::load(&path, "one", &command).unwrap().done, [2]);
        let notice = state.describe_earlier_run().unwrap();
        assert!(notice.contains(" ago.") && notice.contains("has finished: 2."), "{notice}");
        assert!(State::load(&path, "two", &command).unwrap_err().to_string().contains("belongs to cluster one"));
        assert!(State::load(&path, "one", &["reboot".to_owned()]).unwrap_err().to_string().contains("`restart`"));
        state.remove().unwrap();
        assert!(State::load(&path, "two", &command).unwrap().done.is_empty());
    }
}
