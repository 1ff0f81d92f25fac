//! Names the permissions that a command needs when the cluster denies one. Kafka's error codes name only the kind of resource.

use anyhow::anyhow;

use super::Command;

/// Adds the permissions of `command` to an error that reports a denied request.
pub(super) fn explain(error: anyhow::Error, command: &Command) -> anyhow::Error {
    // Many errors reach this point as text, from the gaps of a health view for example.
    let text = crate::told(&error);
    if text.contains("_AUTHORIZATION_FAILED") { anyhow!("{text}\nThis command needs {}.", needed(command)) } else { error }
}

fn needed(command: &Command) -> &'static str {
    match command {
        Command::Up(_) | Command::Down(_) | Command::Status(_) | Command::CanStop(_) => "Describe on the cluster",
        Command::Tier(_) => "Describe on the cluster, and Alter for `verify --deep` and `claim`",
        Command::Restore(_) => "a super user, because the restored ACLs apply to its remaining requests",
        Command::Balancer(_) => "Describe and DescribeConfigs on the cluster",
        Command::Rebalance(_) => {
            "Describe, DescribeConfigs and Alter on the cluster, and with --throttle also DescribeConfigs and AlterConfigs on the cluster \
             and the topics"
        }
        Command::Decommission(_) => {
            "Describe, DescribeConfigs, Alter and AlterConfigs on the cluster, and with --throttle also DescribeConfigs and AlterConfigs \
             on the topics"
        }
        Command::Maintenance(_) => "Describe on the cluster, and Alter and AlterConfigs to change the maintenance of a broker",

        Command::Scrub(_) | Command::AcceptLoss(_) | Command::RestoreStray(_) | Command::RollingRestart(_) | Command::ReplaceVoter(_) => {
            "Describe and Alter on the cluster"
        }
    }
}
