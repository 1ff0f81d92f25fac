//! A client for Confluent's schema registry API, and a codec for keys and values.
//!
//! Calls block the thread. Schemas are cached, so only the first record of each schema causes one.
//!
//! ```no_run
//! use milena_schema::client::{RegistryClient, SchemaCodec};
//! use milena_schema::wire::Part;
//! use milena_schema::{Definition, Format};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Order {
//!     id: i64,
//! }
//!
//! let schema = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;
//! let codec = SchemaCodec::new(RegistryClient::new("http://127.0.0.1:8081")?).schema(Definition::new(Format::Avro, schema));
//! let bytes = codec.encode("orders", Part::Value, &Order { id: 7 })?;
//! let order: Order = codec.decode(&bytes, None)?;
//! # Ok::<(), milena_schema::Error>(())
//! ```

mod codec;
mod ownership;
mod transport;
mod typed;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

pub use milena_http::client::Method;
use milena_support::lock;
use serde::Deserialize;
use serde_json::Value;

pub use self::codec::SchemaCodec;
use self::transport::Transport;
use crate::wire::{Framed, Part, SchemaId};
use crate::{Definition, Error, ErrorKind, Referenced, Result, Schema};

/// A full cache is emptied.
const MAX_CACHED: usize = 1000;
/// How long a refusal is remembered, so that many records with one unknown ID cause one request.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(5);

/// A connection to a schema registry. Clones share their cache.
#[derive(Clone)]
pub struct RegistryClient {
    transport: Arc<Transport>,
    cache: Arc<Mutex<HashMap<CacheKey, Cached>>>,
    /// The subject of the records that it reads.
    subject: Option<Arc<str>>,
}

type CacheKey = (SchemaId, Option<Arc<str>>);
type Cached = (Instant, Result<Arc<Schema>>);

/// The state of one node of a registry. For Milena's tools; not a stable interface.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    Ready,
    /// It responds with this error.
    Failing(String),
    /// It could not be asked, for this reason.
    Unreachable(String),
}

impl Health {
    /// Whether the node is ready, and a description. A node that cannot be asked has failed only if a user `has_named` its URL.
    pub fn verdict(self, has_named: bool) -> (Option<bool>, String) {
        match self {
            Self::Ready => (Some(true), "ready".to_owned()),
            Self::Failing(reason) => (Some(false), reason),
            Self::Unreachable(reason) if has_named => (Some(false), reason),
            Self::Unreachable(reason) => (None, format!("not checked: {reason}")),
        }
    }
}

/// A key or value with its schema.
#[derive(Debug)]
#[non_exhaustive]
pub struct Payload<'a> {
    /// The ID that the record has.
    pub id: SchemaId,
    /// The writer's schema.
    pub schema: Arc<Schema>,
    /// The path to a Protobuf message.
    pub indexes: Vec<usize>,
    /// The encoded value, without the ID.
    pub bytes: &'a [u8],
}

/// One version of a subject.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct SubjectVersion {
    /// The schema's ID.
    pub id: i32,
    /// The version number.
    pub version: i32,
    /// The schema.
    #[serde(flatten)]
    pub definition: Definition,
}

impl RegistryClient {
    /// A client for `url`, which may list several URLs separated by commas. It does not connect yet.
    pub fn new(url: &str) -> Result<Self> {
        Self::from_properties([("schema.registry.url", url)])
    }

    /// A client with Confluent's options: `schema.registry.url`, `basic.auth.user.info`, `bearer.auth.token`, their
    /// `*.credentials.source`, and `schema.registry.ssl.*`. Other options with these prefixes are refused, and the rest is ignored.
    pub fn from_properties<'a>(properties: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self> {
        Ok(Self { transport: Arc::new(Transport::new(properties)?), cache: Arc::default(), subject: None })
    }

    /// Whether [`RegistryClient::from_properties`] reads the option `name`.
    pub fn is_property(name: &str) -> bool {
        ["schema.registry.", "basic.auth.", "bearer.auth."].iter().any(|prefix| name.starts_with(prefix))
    }

    /// Calls any route of the REST API. Each element of `path` is one segment, whatever characters it has.
    pub fn request(&self, method: Method, path: &[&str], query: &[(&str, &str)], body: Option<&Value>) -> Result<Value> {
        self.transport.request(&method, path, query, body)
    }

    /// Each URL with its state. For Milena's tools; not a stable interface.
    #[doc(hidden)]
    pub fn health(&self, checks_login: bool) -> Vec<(String, Health)> {
        self.transport.health(checks_login)
    }

    /// A clone whose requests name `user` for the audit log. For Milena's console; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn on_behalf_of(&self, user: &str) -> Self {
        Self { transport: Arc::new(self.transport.on_behalf_of(user)), ..self.clone() }
    }

    /// A clone for reading the keys or values of `topic`. Contexts reuse IDs, so the registry needs their subject to find the right schema.
    #[must_use]
    pub fn for_topic(&self, topic: &str, part: Part) -> Self {
        Self { subject: Some(format!("{topic}-{}", part.name()).into()), ..self.clone() }
    }

    /// The schema with this ID or GUID.
    pub fn schema(&self, id: SchemaId) -> Result<Arc<Schema>> {
        let key = (id, self.subject.clone());
        if let Some((_, cached)) = lock(&self.cache).get(&key).filter(|(at, cached)| cached.is_ok() || at.elapsed() < REFUSAL_LIFETIME) {
            return cached.clone();
        }
        let fetched = self.fetch(id).map(Arc::new).map_err(|error| error.context(id));
        if !fetched.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
            let mut cache = lock(&self.cache);
            if cache.len() >= MAX_CACHED {
                cache.clear();
            }
            cache.insert(key, (Instant::now(), fetched.clone()));
        }
        fetched
    }

    fn fetch(&self, id: SchemaId) -> Result<Schema> {
        let entry = match id {
            SchemaId::Id(id) => self.entry_of(id),
            SchemaId::Guid(guid) => self.request(Method::GET, &["schemas", "guids", &guid.to_string()], &[], None),
        }?;
        // A GUID may belong to any context, and its references are relative to that one.
        let subject = entry["subject"].as_str().unwrap_or_default();
        let context = subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or("", |end| &subject[..end + 3]).to_owned();
        let definition: Definition = typed(entry)?;
        Schema::parse_stored(definition.format, &definition.text, &self.referenced(&definition, &context)?.sources())
            .map(|schema| schema.with_rules_of(&definition))
    }

    fn entry_of(&self, id: i32) -> Result<Value> {
        let get = |query: &[(&str, &str)]| self.request(Method::GET, &["schemas", "ids", &id.to_string()], query, None);
        match self.subject.as_deref().map(|subject| get(&[("subject", subject)])) {
            // Some registries find only the IDs of that subject, and a record name strategy has others.
            Some(Err(error)) if matches!(error.kind(), ErrorKind::Registry(403 | 40300..40500)) => get(&[]),
            Some(found) => found,
            None => get(&[]),
        }
    }

    /// Fetches the references of a definition that need not be registered, and parses it.
    pub fn parse(&self, definition: &Definition) -> Result<Schema> {
        Schema::parse_stored(definition.format, &definition.text, &self.referenced(definition, "")?.sources())
            .map(|schema| schema.with_rules_of(definition))
    }

    fn referenced(&self, definition: &Definition, context: &str) -> Result<Referenced> {
        Referenced::collect(definition, |reference| {
            let subject = format!("{}{}", if reference.subject.starts_with(":.") { "" } else { context }, reference.subject);
            let path = ["subjects", &subject, "versions", &reference.version.to_string()];
            let found: Definition = typed(self.request(Method::GET, &path, &[("deleted", "true")], None)?)?;
            // A registry without contexts must not see their syntax.
            Ok(Arc::new(if subject.starts_with(":.") { found.qualified(&subject) } else { found }))
        })
    }

    /// The numbers of the versions of `subject` that are not deleted, oldest first. Empty if there is no such subject.
    pub fn versions(&self, subject: &str) -> Result<Vec<i32>> {
        match self.request(Method::GET, &["subjects", subject, "versions"], &[], None) {
            Err(error) if error.kind() == ErrorKind::Registry(40401) => Ok(Vec::new()),
            response => typed(response?),
        }
    }

    /// A version of `subject`, or with `None` the latest.
    pub fn version(&self, subject: &str, version: Option<i32>) -> Result<SubjectVersion> {
        let version = version.map_or_else(|| "latest".to_owned(), |number| number.to_string());
        typed(self.request(Method::GET, &["subjects", subject, "versions", &version], &[], None)?)
    }

    /// Registers `definition` unless `subject` has it already, and returns its ID.
    pub fn register(&self, subject: &str, definition: &Definition, normalize: bool) -> Result<i32> {
        self.post(&["subjects", subject, "versions"], definition, normalize)
    }

    /// The ID of `definition`, which `subject` must have already.
    pub fn look_up(&self, subject: &str, definition: &Definition, normalize: bool) -> Result<i32> {
        self.post(&["subjects", subject], definition, normalize)
    }

    fn post(&self, path: &[&str], definition: &Definition, normalize: bool) -> Result<i32> {
        let body = serde_json::to_value(definition).map_err(Error::schema)?;
        typed(self.request(Method::POST, path, if normalize { &[("normalize", "true")] } else { &[] }, Some(&body))?["id"].take())
    }

    /// Finds the schema of a key or value. `header` is the value of its [schema ID header](crate::wire::Part::find_header).
    pub fn read<'a>(&self, bytes: &'a [u8], header: Option<&'a [u8]>) -> Result<Payload<'a>> {
        let framed = Framed::read(bytes, header)?;
        let schema = self.schema(framed.id)?;
        let (indexes, bytes) = framed.split(schema.format())?;
        Ok(Payload { id: framed.id, schema, indexes, bytes })
    }

    /// Converts a key or value to JSON on one line.
    pub fn decode_json(&self, bytes: &[u8], header: Option<&[u8]>) -> Result<String> {
        let payload = self.read(bytes, header)?;
        payload.schema.decode_json(payload.bytes, &payload.indexes).map_err(|error| error.context(payload.id))
    }
}

impl std::fmt::Debug for RegistryClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegistryClient").finish_non_exhaustive()
    }
}

fn typed<T: serde::de::DeserializeOwned>(response: Value) -> Result<T> {
    serde_json::from_value(response)
        .map_err(|error| Error::new(ErrorKind::Unavailable, format_args!("unexpected response from the schema registry: {error}")))
}
