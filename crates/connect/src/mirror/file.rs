//! Turns an `mm2.properties` file into the options of one worker and its connectors for each flow.

use std::collections::BTreeMap;

use milena_support::CollectByInsert;

use super::flow::{CLUSTERS, Flow, TOPICS};
use super::{monitor, options};
use crate::config::clients::is_connection_property;
use crate::config::providers::Providers;
use crate::runtime::settings::{Mode, is_option};
use crate::runtime::setup::Setup;
use crate::{Config, Error, Plugins, Properties, Result};

pub(super) const SOURCE: &str = "MirrorSourceConnector";
pub(super) const CHECKPOINT: &str = "MirrorCheckpointConnector";
pub(super) const HEARTBEAT: &str = "MirrorHeartbeatConnector";
const CLIENTS: [&str; 3] = ["producer.", "consumer.", "admin."];

/// The options of an `mm2.properties` file, by their prefix.
pub(super) struct File {
    aliases: Vec<String>,
    /// By `""`, `"A"` or `"A->B"`.
    scopes: BTreeMap<String, Properties>,
}

/// Everything that one worker needs.
pub(super) struct Plan {
    pub(super) name: String,
    pub(super) worker: Properties,
    /// The client options that the connectors use besides their own.
    pub(super) clients: Config,
    pub(super) plugins: Plugins,
    pub(super) connectors: BTreeMap<&'static str, Properties>,
}

impl File {
    pub(super) fn parse(properties: &Properties) -> Result<Self> {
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
            let (is_flow, alone) =
                (scope.contains("->"), Config::new([(option.to_owned(), value.clone())].into_iter().collect_by_insert(), &[]));
            if let Some(problem) = options::problems(&alone).pop().filter(|_| option != "enabled") {
                return Err(Error::config(problem.message).context(name));
            }
            let for_connectors =
                (is_flow || scope.is_empty()) && [SOURCE, CHECKPOINT, HEARTBEAT].iter().any(|class| takes(&plugins, class, option));
            let is_own = if is_flow { option == "enabled" } else { name == monitor::LISTENERS };
            if !(for_connectors || is_own || is_option(Mode::Distributed, option)) {
                let reason = options::find(option).filter(|it| it.accepted.is_none()).map(|it| it.advice);
                tracing::warn!(option = name, reason, "mirror_option_ignored");
            }
            scopes.entry(scope.to_owned()).or_default().insert(option.to_owned(), value.clone());
        }
        Ok(Self { aliases, scopes })
    }

    /// The options of the listeners for health and metrics, under the names that a worker's REST API has. `None` if there are none.
    pub(super) fn listener_options(&self) -> Result<Option<Config>> {
        let all = self.merged(&[""]);
        let Some(urls) = all.get(monitor::LISTENERS).filter(|urls| !urls.trim().is_empty()) else { return Ok(None) };
        let mut options = prefixed(&all, "", |option| option.starts_with("listeners.https.") || option == "rest.basic.auth.file");
        options.insert("listeners".to_owned(), urls.clone());
        Providers::new(&all)?.resolve(&options).map(Some)
    }

    /// As in Kafka, the opposite direction of an enabled flow also runs, only to write the heartbeats that the flow then copies.
    pub(super) fn plans(&self, targets: &[String]) -> Result<Vec<Plan>> {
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
        let resolved = Providers::new(&worker)?.resolve(&clients)?;
        super::register_with(&mut plugins, &resolved);
        if classes.contains(&SOURCE) {
            self.check_aliases(source, target)?;
            options.extend(self.loop_guard(source, target)?);
        }
        let connector = |class: &'static str| {
            let mut config = prefixed(&options, "", |option| takes(&plugins, class, option) && !clients.contains_key(option));
            config.insert("connector.class".to_owned(), format!("{}.{class}", super::PACKAGE));
            config.remove("name");
            (class, config)
        };
        Ok(Plan { connectors: classes.iter().copied().map(connector).collect_by_insert(), name, worker, clients: resolved, plugins })
    }

    /// The worker runs in the target cluster, under the names that MirrorMaker uses.
    fn worker_options(&self, source: &str, target: &str) -> Properties {
        let mut worker: Properties = [("group.id".to_owned(), format!("{source}-mm2"))].into_iter().collect_by_insert();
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

    /// In MirrorMaker, these options replace the aliases in the names of topics.
    fn check_aliases(&self, source: &str, target: &str) -> Result<()> {
        let given = self.merged(&["", &format!("{source}->{target}")]);
        for (end, alias) in [("source", source), ("target", target)] {
            // A cluster may itself be called `source` or `target`.
            let value = given.get(&format!("{end}.cluster.alias")).or_else(|| self.scopes.get(end)?.get("cluster.alias"));
            if value.is_some_and(|value| value.trim() != alias) {
                return Err(Error::config(format_args!(
                    "{end}.cluster.alias differs from the alias {alias}; remove it and rename the cluster in the option clusters, \
                     or keep topic names unchanged with replication.policy.class={}.IdentityReplicationPolicy",
                    super::PACKAGE
                )));
            }
        }
        Ok(())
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
        scopes.iter().filter_map(|scope| self.scopes.get(*scope)).flat_map(Properties::clone).collect_by_insert()
    }
}

fn prefixed(options: &Properties, prefix: &str, wanted: impl Fn(&str) -> bool) -> Properties {
    options.iter().filter(|(name, _)| wanted(name)).map(|(name, value)| (format!("{prefix}{name}"), value.clone())).collect_by_insert()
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

    /// The options of Kafka 4.3.1's three connectors and of their worker, apart from those for TLS and SASL.
    #[test]
    fn every_option_of_mirror_maker_is_honoured_or_in_the_table() {
        let plugins = Plugins::builtin();
        let is_known = |option: &&str| {
            [SOURCE, CHECKPOINT, HEARTBEAT].iter().any(|class| takes(&plugins, class, option))
                || is_option(Mode::Distributed, option)
                || options::find(option).is_some()
        };
        let names = include_str!("kafka_options.txt").split_whitespace();
        assert_eq!(Vec::from_iter(names.filter(|option| !is_known(option))), [""; 0]);
    }

    #[test]
    fn mistakes_and_loops_are_refused() {
        let both = format!("A->B.enabled=true\nB->A.enabled=true\n{IDENTITY}");
        let cases = [
            ("", "no flow is enabled"),
            ("A->C.enabled=true", "not an option of a flow"),
            ("A->B.enabled=yes", "expected true or false"),
            ("A->B.enabled=true\nA->B.topics.blacklist=secret", "use topics.exclude"),
            ("A->B.enabled=true\nforwarding.admin.class=com.example.Admin", "remove it"),
            ("A->B.enabled=true\nA->B.source.cluster.alias=", "IdentityReplicationPolicy"),
            ("A->B.enabled=true\nreplication.policy.separator=", "IdentityReplicationPolicy"),
            (&both, "in a loop"),
            (&both.replace("\nreplication", "\nA->B.replication"), "in a loop"),
        ];
        for (lines, reason) in cases {
            assert!(plans(lines).err().unwrap().to_string().contains(reason), "{lines}");
        }
        assert_eq!(plans(&format!("{both}\nA->B.topics=east.*")).unwrap()[0].connectors[SOURCE]["reverse.topics"], "east.*");
    }
}
