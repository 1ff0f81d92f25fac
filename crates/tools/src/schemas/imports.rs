//! Follows the imports of a `.proto` file. As with Confluent's serializers, each imported file has the subject of its import path.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use milena_schema::client::{Method, RegistryClient};
use milena_schema::proto_file::search_path;
use milena_schema::{Definition, ErrorKind, Format, Reference, file};
use serde_json::json;

use super::{definition, failure};
use crate::context::Context;
use crate::failure::{Result, rejected};
use crate::files;

/// What happens to an imported file that the registry lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unregistered {
    Register,
    /// It is checked against its subject, whose latest version then stands in for it.
    Check,
}

pub(crate) struct Imports<'a> {
    client: &'a RegistryClient,
    /// The directories to search, in order.
    roots: Vec<PathBuf>,
    unregistered: Unregistered,
    /// The version of each import that has been resolved.
    versions: BTreeMap<String, i32>,
    /// The imports that are being resolved, outermost first.
    chain: Vec<String>,
}

impl<'a> Imports<'a> {
    pub(crate) fn new(client: &'a RegistryClient, file: &Path, roots: &[PathBuf], unregistered: Unregistered) -> Self {
        Self { client, roots: search_path(file, roots), unregistered, versions: BTreeMap::new(), chain: Vec::new() }
    }

    /// Adds a reference for each import of `definition`, which is from `path`.
    pub(crate) fn resolve(&mut self, definition: &mut Definition, path: &Path, context: &mut Context) -> Result<()> {
        for name in file::unresolved_imports(definition).map_err(|error| files::invalid(path, error))? {
            if self.chain.contains(&name) {
                return rejected(format!("the imports form a cycle: {} imports {name}", self.chain.join(" imports ")));
            }
            let version = match self.versions.get(&name) {
                Some(version) => *version,
                None => self.version_of(&name, context)?,
            };
            self.versions.insert(name.clone(), version);
            definition.references.push(Reference { subject: name.clone(), name, version });
        }
        Ok(())
    }

    fn version_of(&mut self, name: &str, context: &mut Context) -> Result<i32> {
        let Some(path) = self.roots.iter().map(|root| root.join(name)).find(|path| path.is_file()) else {
            return match self.client.version(name, None) {
                Ok(latest) => Ok(latest.version),
                Err(error) if matches!(error.kind(), ErrorKind::Registry(40400..40500)) => rejected(format!(
                    "cannot find the import {name}; name its directory with `schemas register -I DIR`, or its subject with --reference"
                )),
                Err(error) => Err(failure(error)),
            };
        };
        let mut imported = definition(&path, Some(Format::Protobuf))?;
        self.chain.push(name.to_owned());
        self.resolve(&mut imported, &path, context)?;
        self.chain.pop();
        if let Some(version) = registered_version(self.client, name, &imported, false)? {
            return Ok(version);
        }
        if self.unregistered == Unregistered::Check {
            return self.check(name, &imported, context);
        }
        self.client.register(name, &imported, false).map_err(|error| files::invalid(&path, error))?;
        let Some(version) = registered_version(self.client, name, &imported, false)? else {
            return rejected(format!("the registry does not show {name}, although it has just registered it"));
        };
        context.note(format!("Registered the import {name} as version {version}."));
        Ok(version)
    }

    /// Returns the latest version of the import `name`, if `imported` is compatible with it.
    fn check(&self, name: &str, imported: &Definition, context: &mut Context) -> Result<i32> {
        let Some(latest) = self.client.versions(name).map_err(failure)?.pop() else {
            return rejected(format!("the schema cannot be checked, because the registry has no version of its import {name}"));
        };
        let path = ["compatibility", "subjects", name, "versions"];
        let verdict = self.client.request(Method::POST, &path, &[("verbose", "true")], Some(&json!(imported))).map_err(failure)?;
        if verdict["is_compatible"] != true {
            let reasons = verdict["messages"].as_array().into_iter().flatten().filter_map(|message| message.as_str());
            let reasons = String::from_iter(reasons.map(|reason| format!("\n  {reason}")));
            return rejected(format!("the import {name} is incompatible with its subject{reasons}"));
        }
        context.note(format!("The import {name} has changed, and is compatible. Its importers are checked with version {latest}."));
        Ok(latest)
    }
}

/// The version of `subject` that is `definition`.
pub(crate) fn registered_version(client: &RegistryClient, subject: &str, definition: &Definition, normalize: bool) -> Result<Option<i32>> {
    let query: &[_] = if normalize { &[("normalize", "true")] } else { &[] };
    match client.request(Method::POST, &["subjects", subject], query, Some(&json!(definition))) {
        Ok(entry) => Ok(entry["version"].as_i64().and_then(|version| version.try_into().ok())),
        Err(error) if matches!(error.kind(), ErrorKind::Registry(40400..40500)) => Ok(None),
        Err(error) => Err(failure(error)),
    }
}
