//! The connectors, converters, transforms and predicates that a worker knows, by class name.

use std::fmt;
use std::sync::Arc;

use crate::{Config, Connector, Converter, Error, Key, Predicate, Result, SinkConnector, SourceConnector, Transform};
use crate::{convert, database, files, mirror, transform};

/// What replaces a well-known Java plugin, by a part of its class name.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("spooldir", "LogFileSourceConnector"),
    ("filepulse", "LogFileSourceConnector"),
    ("replicator", "MirrorSourceConnector"),
    ("jdbcsource", "PostgresConnector or MySqlConnector, which read the database's log"),
    ("unwrapfromenvelope", "ExtractNewRecordState"),
    ("hdfs", "S3SinkConnector, whose store.url may be a directory"),
    ("s3sink", "S3SinkConnector"),
    ("avro", "ByteArrayConverter, which passes the bytes through"),
    ("protobuf", "ByteArrayConverter, which passes the bytes through"),
    ("jsonschema", "JsonConverter"),
];

/// The plugins of a worker. Java plugins cannot be loaded; add your own here and build a custom worker.
///
/// A configuration names a plugin by its class, by the part after the last dot, or by that without `Connector` or `Converter`.
#[derive(Clone)]
pub struct Plugins {
    pub(crate) connectors: Vec<ConnectorPlugin>,
    pub(crate) converters: Vec<Factory<dyn Converter>>,
    pub(crate) transforms: Vec<Factory<dyn Transform>>,
    pub(crate) predicates: Vec<Factory<dyn Predicate>>,
}

#[derive(Clone)]
pub(crate) struct ConnectorPlugin {
    pub(crate) class: String,
    pub(crate) role: Role,
}

#[derive(Clone)]
pub(crate) enum Role {
    Source(Arc<dyn SourceConnector>),
    Sink(Arc<dyn SinkConnector>),
}

type Build<T> = Arc<dyn Fn(&Config) -> Result<Box<T>> + Send + Sync>;

/// Creates one instance of a converter, transform or predicate for each use.
pub(crate) struct Factory<T: ?Sized> {
    pub(crate) class: String,
    pub(crate) options: &'static [Key],
    build: Build<T>,
}

impl Plugins {
    /// The plugins of the `milena` binary.
    pub fn builtin() -> Self {
        let mut plugins = Self { connectors: Vec::new(), converters: Vec::new(), transforms: Vec::new(), predicates: Vec::new() };
        files::register(&mut plugins);
        mirror::register(&mut plugins);
        database::register(&mut plugins);
        crate::objects::register(&mut plugins);
        convert::register(&mut plugins);
        transform::register(&mut plugins);
        plugins
    }

    pub fn add_source(&mut self, class: &str, connector: impl SourceConnector) {
        self.connectors.push(ConnectorPlugin { class: class.to_owned(), role: Role::Source(Arc::new(connector)) });
    }

    pub fn add_sink(&mut self, class: &str, connector: impl SinkConnector) {
        self.connectors.push(ConnectorPlugin { class: class.to_owned(), role: Role::Sink(Arc::new(connector)) });
    }

    /// Adds a converter for keys, values and headers. `build` receives valid `options`, with their defaults.
    pub fn add_converter<T: Converter>(
        &mut self,
        class: &str,
        options: &'static [Key],
        build: impl Fn(&Config) -> Result<T> + Send + Sync + 'static,
    ) {
        let build: Build<dyn Converter> = Arc::new(move |config| Ok(Box::new(build(config)?)));
        self.converters.push(Factory { class: class.to_owned(), options, build });
    }

    /// Like [`add_converter`](Self::add_converter), for a transform.
    pub fn add_transform<T: Transform>(
        &mut self,
        class: &str,
        options: &'static [Key],
        build: impl Fn(&Config) -> Result<T> + Send + Sync + 'static,
    ) {
        let build: Build<dyn Transform> = Arc::new(move |config| Ok(Box::new(build(config)?)));
        self.transforms.push(Factory { class: class.to_owned(), options, build });
    }

    /// Like [`add_converter`](Self::add_converter), for a predicate.
    pub fn add_predicate<T: Predicate>(
        &mut self,
        class: &str,
        options: &'static [Key],
        build: impl Fn(&Config) -> Result<T> + Send + Sync + 'static,
    ) {
        let build: Build<dyn Predicate> = Arc::new(move |config| Ok(Box::new(build(config)?)));
        self.predicates.push(Factory { class: class.to_owned(), options, build });
    }

    pub(crate) fn connector(&self, name: &str) -> Result<&ConnectorPlugin> {
        find(&self.connectors, |plugin| &plugin.class, "connector", name)
    }

    pub(crate) fn converter(&self, name: &str) -> Result<&Factory<dyn Converter>> {
        find(&self.converters, |factory| &factory.class, "converter", name)
    }

    pub(crate) fn transform(&self, name: &str) -> Result<&Factory<dyn Transform>> {
        find(&self.transforms, |factory| &factory.class, "transform", name)
    }

    pub(crate) fn predicate(&self, name: &str) -> Result<&Factory<dyn Predicate>> {
        find(&self.predicates, |factory| &factory.class, "predicate", name)
    }
}

impl fmt::Debug for Plugins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.connectors.iter().map(|plugin| &plugin.class)).finish_non_exhaustive()
    }
}

impl ConnectorPlugin {
    pub(crate) fn connector(&self) -> &dyn Connector {
        match &self.role {
            Role::Source(source) => &**source,
            Role::Sink(sink) => &**sink,
        }
    }

    pub(crate) fn is_source(&self) -> bool {
        matches!(self.role, Role::Source(_))
    }

    /// The `type` in REST responses.
    pub(crate) fn type_name(&self) -> &'static str {
        if self.is_source() { "source" } else { "sink" }
    }
}

impl<T: ?Sized> Factory<T> {
    pub(crate) fn build(&self, config: Config) -> Result<Box<T>> {
        (self.build)(&config.checked(self.options)?)
    }
}

impl<T: ?Sized> Clone for Factory<T> {
    fn clone(&self) -> Self {
        Self { class: self.class.clone(), options: self.options, build: self.build.clone() }
    }
}

pub(crate) fn simple_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}

/// A plugin that was added later hides an earlier one of the same name.
fn find<'a, T>(plugins: &'a [T], class: fn(&T) -> &String, kind: &str, name: &str) -> Result<&'a T> {
    let is_alias = |class: &str| matches!(simple_name(class).strip_prefix(name), Some("" | "Connector" | "Converter"));
    if let Some(plugin) = plugins.iter().rfind(|plugin| class(plugin) == name || is_alias(class(plugin))) {
        return Ok(plugin);
    }
    let known: Vec<&str> = plugins.iter().map(|plugin| simple_name(class(plugin))).collect();
    let lowercase = name.to_lowercase();
    let namesake = known.iter().copied().find(|known| known.eq_ignore_ascii_case(simple_name(name)));
    let replacement = ALTERNATIVES.iter().find(|(part, _)| lowercase.contains(part)).map(|(_, alternative)| *alternative);
    let hint = namesake.or(replacement).map(|alternative| format!(" Use {alternative}.")).unwrap_or_default();
    Err(Error::config(format_args!(
        "unknown {kind} class {name:?}: this worker cannot load Java plugins.{hint} Available: {}",
        known.join(", ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_have_short_names_and_unknown_ones_name_an_alternative() {
        let plugins = Plugins::builtin();
        for name in ["FileStreamSink", "FileStreamSinkConnector", "org.apache.kafka.connect.file.FileStreamSinkConnector"] {
            assert_eq!(plugins.connector(name).unwrap().type_name(), "sink");
        }
        let error = plugins.connector("com.github.jcustenborder.kafka.connect.spooldir.SpoolDirCsvSourceConnector").err().unwrap();
        assert!(error.to_string().contains("Use LogFileSourceConnector."), "{error}");
        assert!(plugins.transform("io.confluent.connect.transforms.Filter").err().unwrap().to_string().contains("Use Filter."));
        assert!(plugins.converter("").is_err());
    }
}
