//! The dedicated mode: one distributed worker, without a REST API, for each flow of an `mm2.properties` file.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;

use tokio::task::JoinSet;

use super::flow::{CLUSTERS, Flow, TOPICS, refuse_blacklist};
use crate::config::clients::is_connection_property;
use crate::config::providers::Providers;
use crate::runtime::settings::{Mode, is_option};
use crate::runtime::setup::Setup;
use crate::{Config, Error, Plugins, Properties, Result, Worker};

const SOURCE: &str = "MirrorSourceConnector";
const CHECKPOINT: &str = "MirrorCheckpointConnector";
const HEARTBEAT: &str = "MirrorHeartbeatConnector";
const CLIENTS: [&str; 3] = ["producer.", "consumer.", "admin."];

/// Runs the flows of a MirrorMaker 2 configuration. Processes with the same configuration share the work.
#[derive(Debug)]
pub struct MirrorMaker {
    workers: Vec<Worker>,
}

/// The options of an `mm2.properties` file, by their prefix.
struct File {
    aliases: Vec<String>,
    /// By `""`, `"A"` or `"A->B"`.
    scopes: BTreeMap<String, Properties>,
}

/// Everything that one worker needs.
struct Plan {
    name: String,
    worker: Properties,
    plugins: Plugins,
    connectors: BTreeMap<&'static str, Properties>,
}

impl MirrorMaker {
    /// Starts the flows into the clusters named in `targets`, or all flows if it is empty.
    pub async fn start(properties: &Properties, targets: &[String]) -> Result<Self> {
        let mut maker = Self { workers: Vec::new() };
        for plan in File::parse(properties)?.plans(targets)? {
            let name = plan.name.clone();
            if let Err(error) = maker.start_flow(plan).await {
                maker.stop().await;
                return Err(error.context(name));
            }
        }
        Ok(maker)
    }

    /// Like [`Worker::failure`], for any of the flows.
    pub async fn failure(&self) -> Error {
        let mut failures: Vec<_> = self.workers.iter().map(|worker| Box::pin(worker.failure())).collect();
        poll_fn(|context| failures.iter_mut().map(|failure| failure.as_mut().poll(context)).find(Poll::is_ready).unwrap_or(Poll::Pending))
            .await
    }

    /// Stops every flow, and waits for its tasks to commit their offsets.
    pub async fn stop(self) {
        self.workers.into_iter().map(Worker::stop).collect::<JoinSet<()>>().join_all().await;
    }

    async fn start_flow(&mut self, Plan { name, worker, plugins, mut connectors }: Plan) -> Result<()> {
        let mut builder = Worker::builder(worker).plugins(plugins);
        builder.embedded_id = Some(format!("{name}@{}:{}", crate::rest::host_name(), std::process::id()));
        self.workers.push(builder.distributed().await?);
        let shared = &self.workers[self.workers.len() - 1].shared;
        for name in [SOURCE, CHECKPOINT, HEARTBEAT] {
            match connectors.remove(name) {
                Some(config) => drop(shared.put_connector(name, config).await?),
                None if shared.connector_config(name).is_ok() => shared.delete_connector(name).await?,
                None => {}
            }
        }
        Ok(())
    }
}

impl File {
    fn parse(properties: &Properties) -> Result<Self> {
        let aliases: Vec<String> = Config::new(properties.clone(), &[]).list("clusters").into_iter().map(str::to_owned).collect();
        if aliases.len() < 2 {
            return Err(Error::config("the option clusters must list at least two aliases, as in `clusters = A, B`"));
        }
        let flows = aliases
            .iter()
            .flat_map(|source| aliases.iter().filter(move |target| *target != source).map(move |target| format!("{source}->{target}")));
        let prefixes: Vec<String> = flows.chain(aliases.iter().cloned()).collect();
        let (mut scopes, plugins) = (BTreeMap::<String, Properties>::new(), Plugins::builtin());
        for (name, value) in properties.iter().filter(|(name, _)| *name != "clusters") {
            let scoped = prefixes.iter().find_map(|prefix| Some((prefix.as_str(), name.strip_prefix(prefix.as_str())?.strip_prefix('.')?)));
            let (scope, option) = scoped.unwrap_or(("", name));
            if option.contains("->") {
                return Err(Error::config(format_args!(
                    "{name} is not an option of a flow between two of the clusters {}",
                    aliases.join(", ")
                )));
            }
            refuse_blacklist(option)?;
            let is_flow = scope.contains("->");
            let for_connectors =
                (is_flow || scope.is_empty()) && [SOURCE, CHECKPOINT, HEARTBEAT].iter().any(|class| takes(&plugins, class, option));
            if !(for_connectors || is_option(Mode::Distributed, option) || is_flow && option == "enabled") {
                tracing::warn!(option = name, "mirror_option_ignored");
            }
            scopes.entry(scope.to_owned()).or_default().insert(option.to_owned(), value.clone());
        }
        Ok(Self { aliases, scopes })
    }

    /// As in Kafka, the opposite direction of an enabled flow also runs, only to write the heartbeats that the flow then copies.
    fn plans(&self, targets: &[String]) -> Result<Vec<Plan>> {
        if let Some(unknown) = targets.iter().find(|target| !self.aliases.contains(target)) {
            return Err(Error::config(format_args!("{unknown} is not listed in the option clusters")));
        }
        let mut plans = Vec::new();
        for target in self.aliases.iter().filter(|target| targets.is_empty() || targets.contains(target)) {
            for source in self.aliases.iter().filter(|source| *source != target) {
                let options = Config::new(self.flow_options(source, target), &[]);
                let heartbeats = !options.is("emit.heartbeats.enabled", "false");
                let mut classes = if self.is_enabled(source, target)? { vec![SOURCE, CHECKPOINT] } else { Vec::new() };
                if heartbeats && (!classes.is_empty() || self.is_enabled(target, source)?) {
                    classes.push(HEARTBEAT);
                }
                if !classes.is_empty() {
                    plans.push(self.plan(source, target, &classes).map_err(|error| error.context(format_args!("{source}->{target}")))?);
                }
            }
        }
        if plans.is_empty() {
            return Err(Error::config(format_args!(
                "no flow is enabled; add, for example, `{}->{}.enabled = true`",
                self.aliases[0], self.aliases[1]
            )));
        }
        Ok(plans)
    }

    fn plan(&self, source: &str, target: &str, classes: &[&'static str]) -> Result<Plan> {
        let name = format!("{source}->{target}");
        let mut options = self.flow_options(source, target);
        let mut clients = Properties::new();
        for (end, alias) in [("source.", source), ("target.", target)] {
            let cluster = self.merged(&["", alias]);
            if !cluster.contains_key("bootstrap.servers") {
                return Err(Error::config(format_args!("the option {alias}.bootstrap.servers is required")));
            }
            clients.extend(prefixed(&cluster, &format!("{end}cluster."), is_connection_property));
            clients.extend(prefixed(&self.merged(&["", alias, &name]), end, is_client_option));
            clients.extend(prefixed(&options, "", |option| option.starts_with(end) && !option.ends_with("cluster.alias")));
        }
        let (worker, mut plugins) = (self.worker_options(source, target), Plugins::builtin());
        super::register_with(&mut plugins, &Providers::new(&worker)?.resolve(&clients)?);
        if classes.contains(&SOURCE) {
            options.extend(self.loop_guard(source, target)?);
        }
        let connector = |class: &'static str| {
            let mut config = prefixed(&options, "", |option| takes(&plugins, class, option) && !clients.contains_key(option));
            config.insert("connector.class".to_owned(), format!("{}.{class}", super::PACKAGE));
            config.remove("name");
            (class, config)
        };
        Ok(Plan { connectors: classes.iter().copied().map(connector).collect(), name, worker, plugins })
    }

    /// The worker runs in the target cluster, under the names that MirrorMaker uses.
    fn worker_options(&self, source: &str, target: &str) -> Properties {
        let mut worker: Properties = [("group.id".to_owned(), format!("{source}-mm2"))].into();
        for (kind, topic) in [("config", "configs"), ("offset", "offsets"), ("status", "status")] {
            worker.insert(format!("{kind}.storage.topic"), format!("mm2-{topic}.{source}.internal"));
        }
        worker.extend(["key", "value", "header"].map(|part| (format!("{part}.converter"), "ByteArrayConverter".to_owned())));
        for client in CLIENTS {
            worker.extend(prefixed(&self.merged(&["", target]), client, is_connection_property));
        }
        let own = self.merged(&["", target, &format!("{source}->{target}")]);
        worker.extend(prefixed(&own, "", |option| {
            is_option(Mode::Distributed, option) && !option.contains(".override.") || option.starts_with("connector.client.")
        }));
        worker
    }

    /// With unchanged names in both directions, nothing marks a record as a copy, so no topic may be in both flows.
    fn loop_guard(&self, source: &str, target: &str) -> Result<Properties> {
        let flow =
            |source, target| Flow::new(&Config::new(self.flow_options(source, target), &[CLUSTERS, TOPICS].concat()), &Config::default());
        let (forth, back) = (flow(source, target)?, flow(target, source)?);
        if !self.is_enabled(target, source)? || !forth.keeps_names() && !back.keeps_names() {
            return Ok(Properties::new());
        }
        if forth.keeps_names() != back.keeps_names() {
            return Err(Error::config("both directions must use the same replication.policy.class, or records would be copied in a loop"));
        }
        let filter = |flow: &Flow| prefixed(flow.config.properties(), "reverse.", |option| ["topics", "topics.exclude"].contains(&option));
        if filter(&forth) == filter(&back) {
            return Err(Error::config(
                "with IdentityReplicationPolicy, both directions would copy the same topics in a loop; give each its own topics",
            ));
        }
        Ok(filter(&back))
    }

    fn is_enabled(&self, source: &str, target: &str) -> Result<bool> {
        let option = format!("{source}->{target}.enabled");
        let value = self.merged(&[&format!("{source}->{target}")]).remove("enabled").unwrap_or_else(|| "false".to_owned());
        value
            .trim()
            .to_lowercase()
            .parse()
            .map_err(|_| Error::config(format_args!("invalid value {value:?} for {option}: expected true or false")))
    }

    fn flow_options(&self, source: &str, target: &str) -> Properties {
        let mut options = self.merged(&["", &format!("{source}->{target}")]);
        options.extend(
            [("source.cluster.alias", source), ("target.cluster.alias", target)].map(|(name, alias)| (name.to_owned(), alias.to_owned())),
        );
        options
    }

    /// A later scope overrides an earlier one.
    fn merged(&self, scopes: &[&str]) -> Properties {
        scopes.iter().filter_map(|scope| self.scopes.get(*scope)).flat_map(Properties::clone).collect()
    }
}

fn prefixed(options: &Properties, prefix: &str, wanted: impl Fn(&str) -> bool) -> Properties {
    options.iter().filter(|(name, _)| wanted(name)).map(|(name, value)| (format!("{prefix}{name}"), value.clone())).collect()
}

fn is_client_option(option: &str) -> bool {
    CLIENTS.iter().any(|client| option.starts_with(client))
}

/// Whether `option` belongs in the configuration of the connector `class`.
fn takes(plugins: &Plugins, class: &str, option: &str) -> bool {
    // Transforms would garble checkpoints and heartbeats.
    if option.starts_with("transforms") || option.starts_with("predicates") {
        return class == SOURCE;
    }
    ["producer.override.", "source.", "target."].iter().any(|prefix| option.starts_with(prefix))
        || plugins.connector(class).is_ok_and(|plugin| Setup::keys(plugin).iter().any(|key| key.name == option))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: &str = "replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy";

    fn plans(lines: &str) -> Result<Vec<Plan>> {
        let text = format!("clusters=A, B\nA.bootstrap.servers=a:1\nB.bootstrap.servers=b:1\n{lines}");
        File::parse(&crate::config::parse_properties("".as_ref(), text.as_bytes())?)?.plans(&[])
    }

    #[test]
    fn options_reach_their_flow_and_credentials_stay_out_of_the_config_topic() {
        let plans =
            plans("A->B.enabled=true\ntopics=all\nA->B.topics=t\nA.ssl.key.password=hunter2\nB.offset.flush.interval.ms=7").unwrap();
        assert_eq!(plans.iter().map(|plan| (&*plan.name, plan.connectors.len())).collect::<Vec<_>>(), [("B->A", 1), ("A->B", 3)]);
        let Plan { worker, connectors, .. } = &plans[1];
        assert_eq!((&*worker["bootstrap.servers"], &*worker["offset.flush.interval.ms"], &*worker["group.id"]), ("b:1", "7", "A-mm2"));
        assert_eq!(connectors[SOURCE]["topics"], "t");
        assert!(!format!("{worker:?}{connectors:?}").contains("hunter2"));
    }

    #[test]
    fn mistakes_and_loops_are_refused() {
        let both = format!("A->B.enabled=true\nB->A.enabled=true\n{IDENTITY}");
        let cases = [
            ("", "no flow is enabled"),
            ("A->C.enabled=true", "not an option of a flow"),
            ("A->B.enabled=yes", "expected true or false"),
            ("A->B.enabled=true\nA->B.topics.blacklist=secret", "use topics.exclude"),
            (&both, "in a loop"),
            (&both.replace("\nreplication", "\nA->B.replication"), "in a loop"),
        ];
        for (lines, reason) in cases {
            assert!(plans(lines).err().unwrap().to_string().contains(reason), "{lines}");
        }
        assert_eq!(plans(&format!("{both}\nA->B.topics=east.*")).unwrap()[0].connectors[SOURCE]["reverse.topics"], "east.*");
    }
}
