//! Runs the operator's restart command for one node, without a shell.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use milena_os::clock::Clock;

const POLL: Duration = Duration::from_millis(50);

/// Replaces `{id}` and `{host}` in each word.
pub(super) fn expand(template: &[String], id: i32, host: Option<&str>) -> anyhow::Result<Vec<String>> {
    let needs_host = template.iter().any(|word| word.contains("{host}"));
    ensure!(host.is_some() || !needs_host, "the cluster reports no host for node {id}; use {{id}} in the command instead of {{host}}");
    Ok(template.iter().map(|word| word.replace("{id}", &id.to_string()).replace("{host}", host.unwrap_or_default())).collect())
}

/// A timeout or cancellation leaves the process running, because killing it could leave the node stopped.
pub(super) async fn run(words: &[String], timeout: Duration) -> anyhow::Result<()> {
    let (program, arguments) = words.split_first().context("the restart command is empty")?;
    let (line, deadline) = (words.join(" "), Clock::Real.monotonic() + timeout);
    let mut child = Command::new(program).args(arguments).spawn().with_context(|| format!("cannot run `{line}`"))?;
    loop {
        if let Some(status) = child.try_wait().with_context(|| format!("cannot wait for `{line}`"))? {
            ensure!(status.success(), "`{line}` failed with {status}");
            return Ok(());
        }
        let (seconds, pid) = (timeout.as_secs(), child.id());
        ensure!(Clock::Real.monotonic() < deadline, "`{line}` did not finish within {seconds} s and still runs as process {pid}");
        Clock::Real.sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_within_words() {
        let template = ["ssh", "root@{host}", "restart milena-{id} {other}"].map(str::to_owned);
        assert_eq!(expand(&template, 3, Some("c")).unwrap(), ["ssh", "root@c", "restart milena-3 {other}"]);
        assert!(expand(&template, 3, None).is_err());
        assert!(expand(&template[2..], 3, None).is_ok());
    }
}
