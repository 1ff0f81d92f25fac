//! Finds the files that a check uses.
//!
//! Invariant: a file is left out only if the table or Cargo says whose it is. Every check uses a file that is neither in a package nor
//! under the table's `listed-inputs`, and a new dependency of the binary counts for every check that runs the binary.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::passed::output;
use super::table::{Check, Table};
use crate::command::cargo_output;

/// The package of the binary.
const BINARY: &str = "milena";

/// The files of the clone, and its packages. All paths are relative to the clone.
pub(super) struct Workspace {
    files: Vec<String>,
    packages: BTreeMap<String, Package>,
    /// The paths that each script under `tests` names.
    mentions: BTreeMap<String, BTreeSet<String>>,
    /// The files that the binary includes from outside the packages' directories.
    included: BTreeSet<String>,
}

struct Package {
    directory: String,
    /// Only those in the workspace.
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Metadata {
    workspace_root: PathBuf,
    packages: Vec<Manifest>,
}

#[derive(Deserialize)]
struct Manifest {
    name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    /// `dev`, `build`, or none.
    kind: Option<String>,
    path: Option<PathBuf>,
}

impl Workspace {
    pub(super) fn read(root: &Path) -> Result<Self> {
        let listing = output(root, "git", &["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;
        let files = Vec::from_iter(listing.split('\0').filter(|file| root.join(file).is_file()).map(str::to_owned));
        let mut mentions = BTreeMap::new();
        for file in files.iter().filter(|file| is_script(file)) {
            let bytes = std::fs::read(root.join(file)).with_context(|| file.clone())?;
            mentions.insert(file.clone(), paths_in(&String::from_utf8_lossy(&bytes)));
        }
        let metadata = cargo_output(root, &["metadata", "--format-version=1", "--no-deps", "--offline"])?;
        let packages = packages(serde_json::from_slice(&metadata).context("cargo metadata")?)?;
        Ok(Self { files, packages, mentions, included: BTreeSet::new() })
    }

    /// Adds what the binary was compiled from. `rule` is the Makefile rule that Cargo writes beside it.
    pub(super) fn with_included_files(mut self, root: &Path, rule: &str) -> Result<Self> {
        let root = root.canonicalize()?;
        let mut compiled = Vec::new();
        for word in rule.replace("\\ ", "\0").split_whitespace().skip(1) {
            let path = root.join(word.replace('\0', " ")).canonicalize().with_context(|| word.to_owned())?;
            compiled.extend(path.strip_prefix(&root).ok().and_then(Path::to_str).map(str::to_owned));
        }
        ensure!(!compiled.is_empty(), "the binary was compiled from no file of this clone");
        compiled.retain(|file| self.package_of(file).is_none());
        self.included.extend(compiled);
        Ok(self)
    }

    /// The files that `check` uses. It runs the tests of the packages `tested`.
    pub(super) fn inputs(&self, table: &Table, check: &Check, tested: &[String]) -> Result<Vec<&str>> {
        let listed = check.inputs.as_deref().unwrap_or_default();
        for path in listed {
            ensure!(self.files.iter().any(|file| is_under(file, path)), "the input {path} of {} has no file", check.name);
        }
        let runs_binary = check.ci.contains("$milena");
        let mut crates = self.closure(check.crates.iter().map(String::as_str).chain(runs_binary.then_some(BINARY)), &table.components)?;
        for name in tested {
            let dependencies = self.package(name)?.dependencies.iter().map(|dependency| dependency.name.as_str());
            crates.extend(self.closure(dependencies.chain([name.as_str()]), &[])?);
        }
        let is_own = |file: &str| self.is_shared(table, file) || listed.iter().any(|path| is_under(file, path));
        let scripts = self.mentions.iter().filter(|(script, _)| is_own(script));
        let mentioned: BTreeSet<&String> = scripts.flat_map(|(_, paths)| paths).collect();
        let is_compiled = |file: &str| match self.package_of(file) {
            // A manifest can change the features of a dependency that the packages share.
            Some((_, "Cargo.toml")) => true,
            Some((name, inner)) => crates.contains(name) && (!is_test_code(inner) || tested.iter().any(|tested| tested == name)),
            None => runs_binary && self.included.contains(file),
        };
        let is_used = |file: &&str| is_own(file) || is_compiled(file) || mentioned.iter().any(|path| is_under(file, path));
        let is_ignored = |file: &str| check.ignores.iter().any(|suffix| file.ends_with(suffix));
        Ok(self.files.iter().map(String::as_str).filter(is_used).filter(|file| !is_ignored(file)).collect())
    }

    /// The files from which the whole binary may be built.
    pub(super) fn sources_of_binary(&self, table: &Table) -> Result<Vec<&str>> {
        let crates = self.closure([BINARY].into_iter(), &[])?;
        let is_source = |file: &&str| match self.package_of(file) {
            Some((name, inner)) => crates.contains(name) && !is_test_code(inner),
            None => self.is_shared(table, file),
        };
        Ok(self.files.iter().map(String::as_str).filter(is_source).collect())
    }

    /// The packages `tops` and their dependencies, but not the `components` on which only the binary depends.
    fn closure<'a>(&'a self, tops: impl Iterator<Item = &'a str>, components: &[String]) -> Result<BTreeSet<&'a str>> {
        let (mut found, mut pending) = (BTreeSet::new(), Vec::from_iter(tops));
        while let Some(name) = pending.pop() {
            if found.insert(name) {
                let linked = self.package(name)?.dependencies.iter().filter(|dependency| dependency.kind.as_deref() != Some("dev"));
                let used = linked.filter(|dependency| name != BINARY || !components.contains(&dependency.name));
                pending.extend(used.map(|dependency| dependency.name.as_str()));
            }
        }
        Ok(found)
    }

    fn package(&self, name: &str) -> Result<&Package> {
        self.packages.get(name).with_context(|| format!("the workspace has no package {name}"))
    }

    /// The name of the innermost package that has `file`, and the file's path in it.
    fn package_of<'a>(&self, file: &'a str) -> Option<(&str, &'a str)> {
        let inner = |package: &Package| file.strip_prefix(&package.directory)?.strip_prefix('/');
        let owners = self.packages.iter().filter_map(|(name, package)| Some((name.as_str(), inner(package)?)));
        owners.min_by_key(|(_, inner)| inner.len())
    }

    fn is_shared(&self, table: &Table, file: &str) -> bool {
        self.package_of(file).is_none() && !table.listed_inputs.iter().any(|path| is_under(file, path))
    }
}

fn packages(metadata: Metadata) -> Result<BTreeMap<String, Package>> {
    let mut packages = BTreeMap::new();
    for Manifest { name, manifest_path, mut dependencies } in metadata.packages {
        let directory = manifest_path.parent().and_then(|path| path.strip_prefix(&metadata.workspace_root).ok()?.to_str());
        let directory = directory.with_context(|| format!("{name} is outside the workspace"))?.to_owned();
        dependencies.retain(|dependency| dependency.path.is_some());
        packages.insert(name, Package { directory, dependencies });
    }
    Ok(packages)
}

fn is_under(file: &str, path: &str) -> bool {
    path == "." || file.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// For a path within a package. A suite may read the data beside such code.
fn is_test_code(path: &str) -> bool {
    path.ends_with(".rs") && ["tests", "examples"].iter().any(|directory| is_under(path, directory))
}

/// The programs that drive a suite are Python, TypeScript or have no extension.
fn is_script(file: &str) -> bool {
    is_under(file, "tests") && Path::new(file).extension().is_none_or(|extension| extension == "py" || extension == "ts")
}

/// The pages, packaging and sources that a script names, even in a comment. In `docs/manual/{page}.md`, it names the directory.
fn paths_in(script: &str) -> BTreeSet<String> {
    let script = script.replace(r#"" / ""#, "/").replace(r#"/ "docs""#, "docs/");
    let words = script.split(|character: char| !character.is_ascii_alphanumeric() && !"_./-".contains(character));
    let paths = words.map(|word| word.trim_start_matches(['.', '/']));
    let named = paths.filter(|path| ["crates/", "deploy/", "docs/", "README.md"].iter().any(|start| path.starts_with(start)));
    named.map(|path| path.trim_end_matches(['.', '/']).to_owned()).collect()
}

#[cfg(test)]
mod tests;
