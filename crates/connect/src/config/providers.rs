//! Resolves `${provider:path:key}` placeholders (KIP-297), which keep secrets out of the config topic and the REST API.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use regex::Regex;

use super::{Properties, read_file, read_properties};
use crate::{Config, Error, Result};

/// The providers that `config.providers` names.
#[derive(Debug, Default)]
pub(crate) struct Providers(BTreeMap<String, Provider>);

#[derive(Debug)]
enum Provider {
    /// `${name:path:key}` is a key of a properties file. An empty list allows every path.
    File(Vec<PathBuf>),
    /// `${name:directory:file}` is the content of a file.
    Directory(Vec<PathBuf>),
    /// `${name:VARIABLE}`.
    Environment(Option<Regex>),
}

impl Providers {
    pub(crate) fn new(worker: &Properties) -> Result<Self> {
        let config = Config::new(worker.clone(), &[]);
        let mut providers = BTreeMap::new();
        for name in config.list("config.providers") {
            let class = format!("config.providers.{name}.class");
            let parameters = config.section(&format!("config.providers.{name}.param."));
            let canonical = |path: &str| Path::new(path).canonicalize().map_err(|error| Error::file(path.as_ref(), error));
            let allowed = || parameters.list("allowed.paths").into_iter().map(canonical).collect::<Result<_>>();
            let provider = match config.string(&class)?.trim_start_matches("org.apache.kafka.common.config.provider.") {
                "FileConfigProvider" => Provider::File(allowed()?),
                "DirectoryConfigProvider" => Provider::Directory(allowed()?),
                "EnvVarConfigProvider" => {
                    Provider::Environment(parameters.get("allowlist.pattern").map(|_| parameters.pattern("allowlist.pattern")).transpose()?)
                }
                _ => return Err(config.invalid(&class, "FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider")),
            };
            providers.insert(name.to_owned(), provider);
        }
        Ok(Self(providers))
    }

    /// Replaces the placeholders of known providers. Others, such as `${topic}`, stay as they are.
    pub(crate) fn resolve(&self, raw: &Properties) -> Result<Config> {
        let (mut values, mut secrets) = (Properties::new(), Vec::new());
        for (name, value) in raw {
            let (mut resolved, mut rest) = (String::new(), value.as_str());
            while let Some((before, (placeholder, after))) =
                rest.split_once("${").and_then(|(before, tail)| Some((before, tail.split_once('}')?)))
            {
                resolved.push_str(before);
                match placeholder.split_once(':').and_then(|(provider, reference)| Some((self.0.get(provider)?, reference))) {
                    Some((provider, reference)) => {
                        let secret =
                            provider.read(reference).map_err(|error| Error::config(format_args!("cannot resolve {name}: {error}")))?;
                        resolved.push_str(&secret);
                        secrets.push(secret);
                    }
                    None => resolved.extend(["${", placeholder, "}"]),
                }
                rest = after;
            }
            values.insert(name.clone(), resolved + rest);
        }
        Ok(Config::with_secrets(values, secrets))
    }
}

impl Provider {
    fn read(&self, reference: &str) -> Result<String> {
        let (path, key) = reference.split_once(':').unwrap_or(("", reference));
        match self {
            Self::File(allowed) => {
                let path = confine(path.as_ref(), allowed)?;
                read_properties(&path)?.remove(key).ok_or_else(|| Error::file(&path, format_args!("the key {key} is missing")))
            }
            Self::Directory(_) if key.contains('/') => Err(Error::config(format_args!("{key} is not a file name"))),
            Self::Directory(allowed) => {
                let path = confine(&Path::new(path).join(key), allowed)?;
                milena_config::decode_text(&read_file(&path)?).map_err(|error| Error::file(&path, error))
            }
            Self::Environment(Some(allowed)) if !allowed.is_match(key) => {
                Err(Error::config(format_args!("the variable {key} does not match allowlist.pattern")))
            }
            Self::Environment(_) => std::env::var(key).map_err(|_| Error::config(format_args!("the variable {key} is not set"))),
        }
    }
}

/// Resolves links and `..`, and fails unless the result is a regular file under one of the `allowed` paths.
fn confine(path: &Path, allowed: &[PathBuf]) -> Result<PathBuf> {
    let canonical = path.canonicalize();
    if !allowed.is_empty() && !canonical.as_ref().is_ok_and(|path| allowed.iter().any(|root| path.starts_with(root))) {
        return Err(Error::file(path, "not a file under allowed.paths"));
    }
    let canonical = canonical.map_err(|error| Error::file(path, error))?;
    if canonical.is_file() { Ok(canonical) } else { Err(Error::file(path, "not a regular file")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::properties;

    #[test]
    fn placeholders_resolve_only_under_the_allowed_paths() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        std::fs::create_dir(format!("{root}/allowed")).unwrap();
        std::fs::write(format!("{root}/allowed/db"), "\u{feff}pass=hunter2\r\n").unwrap();
        std::fs::write(format!("{root}/other"), "pass=x").unwrap();
        let providers = Providers::new(&properties(&[
            ("config.providers", "file"),
            ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
            ("config.providers.file.param.allowed.paths", &format!("{root}/allowed")),
        ]))
        .unwrap();
        let resolve = |value: String| providers.resolve(&properties(&[("url", &value)]));

        let config = resolve(format!("a:${{file:{root}/allowed/db:pass}}@${{topic}}${{")).unwrap();
        assert_eq!(config.get("url"), Some("a:hunter2@${topic}${"));
        assert_eq!(config.redact("login with hunter2 failed"), "login with [hidden] failed");
        assert!(resolve(format!("${{file:{root}/allowed/../other:pass}}")).unwrap_err().to_string().contains("allowed.paths"));
        assert!(resolve(format!("${{file:{root}/allowed/db:user}}")).unwrap_err().to_string().contains("user is missing"));
    }
}
