//! Builds producers, consumers and admin clients from layers of properties.

use std::sync::Arc;

use milena_client::admin::Admin;
use milena_client::{ClientConfig, CommittedOffset, Consumer, ConsumerConfig, Producer, ProducerConfig, TopicPartition};
use milena_config::providers::Host;
use milena_security::{SystemHost, apply_jvm_flags, replaces_property};
use milena_support::CollectByInsert;

use super::Properties;
use crate::{Config, Error, Result};

/// Prefixes of the properties that every kind of client takes.
const CONNECTION_PREFIXES: &[&str] = &[
    "bootstrap.servers",
    "metadata.broker.list",
    "client.id",
    "security.protocol",
    "ssl.",
    "sasl.",
    "enable.ssl.",
    "enable.sasl.",
    "https.ca.",
    "milena.ssl.",
    "milena.oauth.",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    "javax.net.ssl.",
    "request.timeout.ms",
    "default.api.timeout.ms",
    "socket.connection.setup.timeout.ms",
    "connections.max.idle.ms",
    "reconnect.backoff.",
    "retry.backoff.",
    "metadata.max.age.ms",
    "metadata.recovery.",
    "send.buffer.bytes",
    "receive.buffer.bytes",
];

/// Client properties. A later layer overrides an earlier one. No `Debug`, because they hold passwords.
#[derive(Clone, Default)]
pub(crate) struct ClientProperties(Properties, Declarations);

/// The worker's config providers, with which a client reads its password again for each login.
type Declarations = Arc<Properties>;

pub(crate) fn is_connection_property(name: &str) -> bool {
    CONNECTION_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

impl ClientProperties {
    /// The address, security and retry options among those of `config`.
    pub(crate) fn connection(config: &Config) -> Self {
        config.iter().filter(|(name, _)| is_connection_property(name)).fold(Self::default(), |all, (name, value)| all.set(name, value))
    }

    /// The properties with which another kind of client reaches the same cluster as the same user.
    pub(crate) fn only_connection(&self) -> Self {
        let mut connection = self.clone();
        connection.0.retain(|name, _| is_connection_property(name));
        connection
    }

    /// Takes the declarations among the `worker`'s own options.
    pub(crate) fn with_providers(mut self, worker: &Config) -> Self {
        let declarations = worker.iter().filter(|(name, _)| milena_config::providers::is_declaration(name));
        self.1 = Arc::new(declarations.map(|(name, value)| (name.to_owned(), value.to_owned())).collect_by_insert());
        self
    }

    /// Whether the client identifies itself, with SASL or with a certificate.
    pub(crate) fn logs_in(&self) -> bool {
        let protocol = self.get("security.protocol").unwrap_or_default().to_ascii_uppercase();
        let keys = ["ssl.keystore.location", "ssl.keystore.key", "ssl.key.location", "ssl.key.pem"];
        protocol.starts_with("SASL") || protocol == "SSL" && keys.iter().any(|name| self.get(name).is_some_and(|value| !value.is_empty()))
    }

    pub(crate) fn set(mut self, name: &str, value: impl Into<String>) -> Self {
        self.0.insert(name.to_owned(), value.into());
        self
    }

    pub(crate) fn without(mut self, name: &str) -> Self {
        self.0.remove(name);
        self
    }

    /// Adds the options of `config` that start with `prefix`.
    pub(crate) fn layer(mut self, config: &Config, prefix: &str) -> Self {
        // `producer.override.acks` is not the property `override.acks` under `producer.`.
        let mut upper = config.section(prefix).properties().clone();
        upper.retain(|name, _| !name.starts_with("override."));
        // The runtime reads these two itself, by Java's name.
        for alias in ["metadata.broker.list", "message.max.bytes"] {
            if let Some(value) = upper.remove(alias) {
                upper.entry(ClientConfig::java_name(alias).to_owned()).or_insert(value);
            }
        }
        let is_synonym = |name: &str, lower: &str| ClientConfig::java_name(name) == ClientConfig::java_name(lower);
        self.0.retain(|lower, _| !upper.keys().any(|name| is_synonym(name, lower) || replaces_property(name, lower)));
        // These take precedence over a JAAS entry.
        if upper.contains_key("sasl.jaas.config") {
            self = self.without("sasl.username").without("sasl.password");
        }
        self.0.extend(upper);
        self
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim())
    }

    /// With what the JVM flags in the environment set. Fails if the client is secured and cannot honour a security flag.
    pub(crate) fn with_jvm_flags(mut self, host: &dyn Host) -> Result<Self> {
        let unsupported: Vec<String> = apply_jvm_flags(&mut self.0, host).iter().map(ToString::to_string).collect();
        if unsupported.is_empty() { Ok(self) } else { Err(Error::config(unsupported.join("; "))) }
    }

    /// With only the worker's provider declarations. With its own, a connector could read files that those do not allow.
    fn for_client(&self) -> Result<impl Iterator<Item = (String, String)>> {
        let own = self.clone().with_jvm_flags(&SystemHost)?.0.into_iter().filter(|(name, _)| {
            let is_declaration = milena_config::providers::is_declaration(name);
            if is_declaration {
                tracing::warn!(warning = format!("ignoring {name}: only the worker declares config providers"), "property_ignored");
            }
            !is_declaration
        });
        Ok(Properties::clone(&self.1).into_iter().chain(own))
    }

    pub(crate) fn client_config(&self) -> Result<ClientConfig> {
        Ok(self.for_client()?.try_fold(ClientConfig::default(), |config, (name, value)| config.set(&name, value))?)
    }

    pub(crate) fn producer_config(&self) -> Result<ProducerConfig> {
        Ok(self.for_client()?.try_fold(ProducerConfig::new(""), |config, (name, value)| config.set(&name, value))?)
    }

    pub(crate) fn consumer_config(&self) -> Result<ConsumerConfig> {
        // The runtime decides which offsets are finished, so it stores none.
        Ok(self.for_client()?.try_fold(ConsumerConfig::new(""), |config, (name, value)| config.set(&name, value))?.auto_offset_store(true))
    }

    pub(crate) fn admin(&self) -> Result<Admin> {
        Ok(Admin::new(self.client_config()?)?)
    }

    pub(crate) fn producer(&self) -> Result<Producer> {
        Ok(Producer::new(self.producer_config()?)?)
    }

    pub(crate) fn consumer(&self) -> Result<Consumer> {
        Ok(Consumer::new(self.consumer_config()?)?)
    }

    /// Commits offsets with their metadata for a group without members. The inner result is the coordinator's.
    pub(crate) async fn commit_for(
        &self,
        group: &str,
        offsets: impl IntoIterator<Item = (TopicPartition, i64, String)>,
    ) -> Result<milena_client::Result<()>> {
        let consumer = self.only_connection().set("group.id", group).set("enable.auto.commit", "false").consumer()?;
        let commit = consumer.commit_offsets(offsets.into_iter().map(|(partition, offset, metadata)| {
            let mut committed = CommittedOffset::new(offset);
            committed.metadata = metadata;
            (partition, committed)
        }));
        Ok(commit.await)
    }
}

/// The clients that read and write one cluster.
#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) admin: ClientProperties,
    pub(crate) producer: ClientProperties,
    pub(crate) consumer: ClientProperties,
}

impl Clients {
    pub(crate) fn uniform(properties: ClientProperties) -> Self {
        Self { admin: properties.clone(), producer: properties.clone(), consumer: properties }
    }

    /// Adds `{before}producer.{after}` and so on.
    pub(crate) fn layer(self, config: &Config, before: &str, after: &str) -> Self {
        let prefix = |client| format!("{before}{client}.{after}");
        Self {
            admin: self.admin.layer(config, &prefix("admin")),
            producer: self.producer.layer(config, &prefix("producer")),
            consumer: self.consumer.layer(config, &prefix("consumer")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::{Path, PathBuf};

    use super::*;

    struct KafkaOpts(&'static str);

    impl Host for KafkaOpts {
        fn read(&self, _: &Path) -> io::Result<Vec<u8>> {
            Err(io::ErrorKind::NotFound.into())
        }

        fn canonicalize(&self, _: &Path) -> io::Result<PathBuf> {
            Err(io::ErrorKind::NotFound.into())
        }

        fn variable(&self, name: &str) -> Option<String> {
            (name == "KAFKA_OPTS").then(|| self.0.to_owned())
        }
    }

    #[test]
    fn a_secured_client_honours_or_refuses_jvm_flags() {
        let flags = KafkaOpts("-Djavax.net.ssl.trustStore=/ca -Djava.security.auth.login.config=/jaas -Docsp.enable=true");
        let secured = ClientProperties::default().set("security.protocol", "SASL_SSL");
        assert!(secured.clone().with_jvm_flags(&flags).err().unwrap().to_string().contains("-Docsp.enable in KAFKA_OPTS"));
        let client = secured.set("milena.ssl.crl.location", "/crl").with_jvm_flags(&flags).unwrap();
        assert_eq!(
            ["javax.net.ssl.trustStore", "java.security.auth.login.config"].map(|name| client.get(name)),
            [Some("/ca"), Some("/jaas")]
        );
        assert!(ClientProperties::default().with_jvm_flags(&flags).unwrap().0.is_empty());
    }

    #[test]
    fn an_override_in_librdkafkas_spelling_replaces_the_workers_store() {
        let worker = ClientProperties::default().set("ssl.keystore.location", "worker.p12").set("ssl.truststore.location", "ca.p12");
        let connector = Config::new(crate::config::properties(&[("producer.override.ssl.key.location", "own.key")]), &[]);
        let merged = worker.layer(&connector, "producer.override.");
        assert!(merged.0.keys().eq(["ssl.key.location", "ssl.truststore.location"]));
    }

    #[test]
    fn an_override_in_librdkafkas_spelling_replaces_the_workers_property() {
        let worker = ClientProperties::default().set("bootstrap.servers", "worker:1").set("acks", "1").set("queue.buffering.max.ms", "5");
        let overrides = [("metadata.broker.list", "own:1"), ("topic.request.required.acks", "-1"), ("linger.ms", "9")];
        let merged = worker.layer(&Config::new(crate::config::properties(&overrides), &[]), "");
        assert!(merged.0.keys().eq(["bootstrap.servers", "linger.ms", "topic.request.required.acks"]));
        assert_eq!(merged.get("bootstrap.servers"), Some("own:1"));
    }

    #[test]
    fn a_jaas_override_replaces_the_workers_user() {
        let worker = ClientProperties::default().set("sasl.username", "worker").set("sasl.password", "secret");
        let connector = Config::new(crate::config::properties(&[("producer.override.sasl.jaas.config", "entry")]), &[]);
        assert!(worker.layer(&connector, "producer.override.").0.keys().eq(["sasl.jaas.config"]));
    }

    #[test]
    fn every_security_property_reaches_the_clients() {
        let is_lost = |name: &&&str| !super::is_connection_property(name) && **name != "security.providers";
        assert_eq!(milena_security::ClientSecurity::PROPERTIES.iter().find(is_lost), None);
    }
}
