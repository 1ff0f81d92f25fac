//! How the options and the environment of a disposable node differ from those of `milena server`.

use anyhow::ensure;

const TUNED: [&str; 20] = [
    "log.level=warn",
    "metrics.listener=",
    // Its data need not survive a power failure or a mistake.
    "durability=page-cache",
    "milena.disk.reserve.bytes=0",
    "milena.journal.bytes=8388608",
    "milena.undelete.ms=0",
    "log.segment.delete.delay.ms=1000",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    // Members get their partitions at once, and a test may choose a short session.
    "group.initial.rebalance.delay.ms=0",
    "group.streams.initial.rebalance.delay.ms=0",
    "group.min.session.timeout.ms=100",
    "group.consumer.assignment.interval.ms=0",
    "group.share.assignment.interval.ms=0",
    "group.streams.assignment.interval.ms=0",
    "group.consumer.min.heartbeat.interval.ms=100",
    "group.share.min.heartbeat.interval.ms=100",
    "group.streams.min.heartbeat.interval.ms=100",
    // Twenty brokers may share a machine.
    "num.io.threads=2",
];
/// These would move a node's data out of the temporary directory, or the node away from the printed addresses.
const RESERVED: [&str; 11] = [
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "listeners",
    "advertised.listeners",
    "registry.listener",
    "node.id",
    "broker.id",
    "process.roles",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
];

pub(super) fn check(overrides: &[String]) -> anyhow::Result<()> {
    for name in overrides.iter().filter_map(|pair| pair.split('=').next()).map(str::trim) {
        ensure!(
            !RESERVED.contains(&name),
            "`milena dev` sets {name} itself; use --host, --port, --nodes, --registry-port or TMPDIR, or run `milena server`"
        );
    }
    Ok(())
}

/// The nodes of a cluster reach its controllers without a login. An authorizer would deny them, and they would never become ready.
pub(super) fn check_authorizer(overrides: &[String], node_count: u16) -> anyhow::Result<()> {
    let value_of = |wanted: &str| {
        let mut pairs = overrides.iter().rev().filter_map(|pair| pair.split_once('='));
        pairs.find(|(name, _)| name.trim() == wanted).map_or("", |(_, value)| value.trim())
    };
    let mut protocols = value_of("listener.security.protocol.map").split(',').filter_map(|entry| entry.trim().split_once(':'));
    let has_login = protocols.any(|(listener, protocol)| listener == "CONTROLLER" && protocol != "PLAINTEXT");
    let is_admitted = has_login || value_of("super.users").split(';').any(|user| user.trim() == "User:ANONYMOUS");
    ensure!(
        node_count < 3 || value_of("authorizer.class.name").is_empty() || is_admitted,
        "the nodes connect to each other as User:ANONYMOUS, which the authorizer would deny; add it to super.users, or use --secure"
    );
    Ok(())
}

/// The defaults of each node in a cluster of `node_count`.
pub(super) fn tuned(node_count: usize) -> Vec<String> {
    let mut options = Vec::from(TUNED.map(str::to_owned));
    options.extend(["consumer", "share", "streams"].map(|kind| format!("group.{kind}.heartbeat.interval.ms=100")));
    let factor = node_count.min(3);
    for topic in ["transaction.state.log", "share.coordinator.state.topic"] {
        options.push(format!("{topic}.replication.factor={factor}"));
        options.push(format!("{topic}.min.isr={}", factor.div_ceil(2)));
    }
    options
}

/// Whether a broker would read the variable, although it is meant for the application under test.
pub(super) fn is_foreign_variable(name: &str) -> bool {
    const OTHERS: [&str; 5] = ["EXTRA_ARGS", "JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS", "NOTIFY_SOCKET"];
    name.starts_with("KAFKA_") || name.starts_with("MILENA_") || OTHERS.contains(&name)
}
