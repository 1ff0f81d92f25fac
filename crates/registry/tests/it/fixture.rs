//! Brokers on a runtime of their own, so that tests can use the blocking client.

use std::time::Duration;

use milena_client::admin::{Admin, NewTopic};
use milena_client::{ClientConfig, Producer, ProducerConfig, ProducerRecord};
use milena_config::properties::Properties;
use milena_registry::{Registry, Validator};
use milena_schema::ErrorKind;
use milena_schema::client::RegistryClient;
use milena_testkit::TestBroker;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

pub(crate) struct Cluster {
    pub(crate) broker: TestBroker,
    pub(crate) bootstrap: String,
    pub(crate) runtime: Runtime,
}

/// A registry that stops abruptly when it is dropped.
pub(crate) struct Node {
    pub(crate) url: String,
    pub(crate) client: RegistryClient,
    pub(crate) validator: Option<Validator>,
    runtime: Option<Runtime>,
}

pub(crate) fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

impl Cluster {
    pub(crate) fn start(options: &[(&str, &str)]) -> Self {
        let runtime = runtime();
        let broker = runtime.block_on(TestBroker::start_on_loopback(options));
        Self { bootstrap: broker.address().to_string(), broker, runtime }
    }

    pub(crate) fn create_topic(&self, name: &str, options: &[(&str, &str)]) {
        let topic = options.iter().fold(NewTopic::new(name).partitions(1), |topic, (name, value)| topic.config(*name, *value));
        let admin = Admin::new(ClientConfig::new(&self.bootstrap)).unwrap();
        self.runtime.block_on(admin.try_create_topics(&[topic])).unwrap().all().unwrap();
    }

    pub(crate) fn produce(&self, record: ProducerRecord<'_>) -> milena_client::Result<()> {
        self.runtime.block_on(async {
            let config = ProducerConfig::new(&self.bootstrap).linger(Duration::ZERO).set("compression.type", "lz4")?;
            Producer::new(config)?.send(record).await?.await.map(drop)
        })
    }
}

impl Node {
    pub(crate) fn start(bootstrap: &str, properties: &str) -> Self {
        let (registry, runtime) = (Registry::bind("127.0.0.1:0", &Properties::parse(properties.as_bytes()).unwrap()).unwrap(), runtime());
        let url = registry.url();
        let (validator, serving) = runtime.block_on(async { registry.serve(bootstrap) }).unwrap();
        runtime.spawn(serving);
        Self { client: RegistryClient::new(&url).unwrap(), url, validator: Some(validator), runtime: Some(runtime) }
    }

    pub(crate) fn call(&self, request: &str, body: Value) -> Value {
        call(&self.client, request, body)
    }

    pub(crate) fn get(&self, path: &str) -> Value {
        self.call(&format!("GET {path}"), Value::Null)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// `request` is a method and a path. A refusal is returned as its error code, and an unavailable registry as the message.
pub(crate) fn call(client: &RegistryClient, request: &str, body: Value) -> Value {
    let (method, target) = request.split_once(' ').unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let path: Vec<String> = path.split('/').filter(|segment| !segment.is_empty()).map(|segment| segment.replace("%2F", "/")).collect();
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    let query: Vec<(&str, &str)> = query.split('&').filter_map(|pair| pair.split_once('=')).collect();
    client.request(method.parse().unwrap(), &path, &query, Some(&body).filter(|body| !body.is_null())).unwrap_or_else(|error| {
        match error.kind() {
            ErrorKind::Registry(code) => json!({ "error_code": code }),
            _ => json!({ "unavailable": error.to_string() }),
        }
    })
}

/// A request with an Avro record that has these int fields. A name that ends with `?` has a default.
pub(crate) fn record(fields: &[&str]) -> Value {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => json!({ "name": name, "type": "int", "default": 0 }),
        None => json!({ "name": name, "type": "int" }),
    };
    json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields.iter().map(field).collect::<Value>() }).to_string() })
}
