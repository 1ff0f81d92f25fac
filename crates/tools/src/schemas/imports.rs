//! Follows the imports of a `.proto` file, and the references of a declared schema. As with Confluent's serializers, each imported file has
//! the subject of its import path.
//!
//! `schemas register`, `schemas check` and `apply` take the same walk. They differ only in its [`Destination`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use milena_schema::client::RegistryClient;
use milena_schema::proto_file::search_path;
use milena_schema::{Definition, ErrorKind, Format, Reference, file};

use super::{definition, failure, subjects};
use crate::context::Context;
use crate::declared::schemas::{DeclaredReference, DeclaredSchemas};
use crate::failure::{Result, rejected};
use crate::files;

/// The registry accepts no longer chain of references.
const CHAIN_MAX: usize = 100;
static NOTHING_DECLARED: DeclaredSchemas = DeclaredSchemas::new();

/// Takes the schemas of a walk, each after those that it refers to.
pub(crate) trait Destination {
    /// Returns the version that `definition` has in `subject`, or gets there.
    fn put(&mut self, subject: &str, definition: &Definition) -> Result<i32>;
    /// The latest version of a subject for which there is no file.
    fn latest(&mut self, subject: &str) -> Result<Option<i32>>;
}

/// Registers the imports that the registry lacks.
pub(crate) struct Registrar<'a> {
    pub(crate) client: &'a RegistryClient,
    pub(crate) context: &'a mut Context,
}

pub(crate) struct Imports<'a> {
    destination: &'a mut dyn Destination,
    /// The file of one of these subjects takes precedence over a search.
    declared: &'a DeclaredSchemas,
    /// The version of each subject that has been resolved with these search directories.
    versions: BTreeMap<(String, Vec<PathBuf>), i32>,
    /// The subjects that are being resolved, outermost first.
    chain: Vec<String>,
}

/// A file that a subject's schema comes from.
struct Source<'a> {
    path: &'a Path,
    format: Option<Format>,
    references: &'a [DeclaredReference],
    /// The directories to search for its imports, in order.
    roots: &'a [PathBuf],
}

impl<'a> Imports<'a> {
    pub(crate) fn new(destination: &'a mut dyn Destination) -> Self {
        Self::with_declared(destination, &NOTHING_DECLARED)
    }

    pub(crate) fn with_declared(destination: &'a mut dyn Destination, declared: &'a DeclaredSchemas) -> Self {
        Self { destination, declared, versions: BTreeMap::new(), chain: Vec::new() }
    }

    /// Adds a reference for each import of `definition`, which is from `path` and for `subject`. Without `roots`, the search begins at `path`.
    pub(crate) fn resolve(&mut self, subject: &str, definition: &mut Definition, path: &Path, roots: &[PathBuf]) -> Result<()> {
        let roots = search_path(path, roots);
        for name in file::unresolved_imports(definition).map_err(|error| files::invalid(path, error))? {
            let version = self.import(&subjects::qualified(subject, &name), &name, &roots)?;
            definition.references.push(Reference { subject: name.clone(), name, version });
        }
        Ok(())
    }

    /// Passes the declared file of `subject` to the destination, and returns its version. `None` if it has none.
    pub(crate) fn put_declared(&mut self, subject: &str) -> Result<Option<i32>> {
        let Some(schema) = self.declared.get(subject) else { return Ok(None) };
        let Some(path) = &schema.file else { return Ok(None) };
        // Otherwise the registry's versions would stand in for the imports.
        if let Some(missing) = schema.import_path.iter().find(|directory| !directory.is_dir()) {
            return Err(files::invalid(missing, "it is in `import_path`, but is no directory"));
        }
        let format = schema.format.as_deref().map(str::parse).transpose().map_err(failure)?;
        self.put(subject, &Source { path, format, references: &schema.references, roots: &schema.import_path }).map(Some)
    }

    fn import(&mut self, subject: &str, name: &str, roots: &[PathBuf]) -> Result<i32> {
        if let Some(version) = self.put_declared(subject)? {
            return Ok(version);
        }
        if let Some(path) = roots.iter().map(|root| root.join(name)).find(|path| path.is_file()) {
            return self.put(subject, &Source { path: &path, format: Some(Format::Protobuf), references: &[], roots });
        }
        let remedy = match self.declared.is_empty() {
            true => "name its directory with `schemas register -I DIR`, or its subject with --reference",
            false => "name its directory in `import_path`, or its subject in `references`",
        };
        self.destination.latest(subject)?.map_or_else(|| rejected(format!("cannot find the import {name}; {remedy}")), Ok)
    }

    fn put(&mut self, subject: &str, source: &Source<'_>) -> Result<i32> {
        let key = (subject.to_owned(), source.roots.to_vec());
        if let Some(version) = self.versions.get(&key) {
            return Ok(*version);
        }
        if self.chain.iter().any(|outer| outer == subject) {
            return rejected(format!("the imports form a cycle: {} imports {subject}", self.chain.join(" imports ")));
        }
        if self.chain.len() > CHAIN_MAX {
            return Err(files::invalid(source.path, format!("imports are nested more than {CHAIN_MAX} deep")));
        }
        let mut definition = definition(source.path, source.format)?;
        self.chain.push(subject.to_owned());
        definition.references.retain(|own| source.references.iter().all(|given| given.name != own.name));
        for reference in source.references {
            definition.references.push(self.reference(subject, reference)?);
        }
        self.resolve(subject, &mut definition, source.path, source.roots)?;
        self.chain.pop();
        let version = self.destination.put(subject, &definition).map_err(|problem| files::invalid(source.path, problem))?;
        self.versions.insert(key, version);
        Ok(version)
    }

    fn reference(&mut self, referrer: &str, declared: &DeclaredReference) -> Result<Reference> {
        let target = subjects::qualified(referrer, &declared.subject);
        let mut version = declared.version;
        if version.is_none() {
            version = self.put_declared(&target)?;
        }
        if version.is_none() {
            version = self.destination.latest(&target)?;
        }
        match version {
            Some(version) => Ok(Reference { name: declared.name.clone(), subject: declared.subject.clone(), version }),
            None => rejected(format!("the subject {target} of the reference {} is neither declared nor registered", declared.name)),
        }
    }
}

impl Destination for Registrar<'_> {
    fn put(&mut self, subject: &str, definition: &Definition) -> Result<i32> {
        if let Some(version) = subjects::registered_version(self.client, subject, definition, false)? {
            return Ok(version);
        }
        let version = subjects::register(self.client, subject, definition)?;
        self.context.note(format!("Registered the import {subject} as version {version}."));
        Ok(version)
    }

    fn latest(&mut self, subject: &str) -> Result<Option<i32>> {
        latest_version(self.client, subject)
    }
}

pub(super) fn latest_version(client: &RegistryClient, subject: &str) -> Result<Option<i32>> {
    match client.version(subject, None) {
        Ok(latest) => Ok(Some(latest.version)),
        Err(error) if matches!(error.kind(), ErrorKind::Registry(40400..40500)) => Ok(None),
        Err(error) => Err(failure(error)),
    }
}
