//! Resolves `${provider:path:key}` placeholders (KIP-297) for the broker, the client, the tools, the console and Connect.
//!
//! The caller supplies file and environment access as a [`Host`]. A resolved value is never scanned for placeholders again.

mod secrets;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use milena_support::CollectByInsert;
use regex::{Regex, RegexBuilder};

pub use self::secrets::{Secrets, redact};
use crate::property;

/// The option that lists the providers. `config.providers.NAME.class` and `config.providers.NAME.param.*` describe each.
pub const OPTION: &str = "config.providers";
/// The largest file that a provider reads.
pub const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_REGEX_BYTES: usize = 4 << 20;

/// The files and environment variables of the process.
pub trait Host {
    /// The contents of a regular file of at most [`MAX_FILE_BYTES`].
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// The absolute form of an existing path, without links and `..`.
    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf>;
    /// The value of an environment variable.
    fn variable(&self, name: &str) -> Option<String>;
}

/// Why a provider cannot be used, or a placeholder cannot be resolved. It never contains a resolved value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ProviderError {
    #[error("the option config.providers.{provider}.class is required")]
    NoClass { provider: String },
    #[error(
        "config.providers.{provider}.class={class} needs a JVM; supply the secret as a file or variable, and use FileConfigProvider, \
         DirectoryConfigProvider or EnvVarConfigProvider"
    )]
    UnknownClass { provider: String, class: String },
    #[error("config.providers.{provider}.param.allowlist.pattern is not a regular expression")]
    Pattern { provider: String },
    #[error("{}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("the variable {name} {reason}")]
    Variable { name: String, reason: &'static str },
    #[error("cannot resolve {option}: {cause}")]
    Option { option: String, cause: Box<ProviderError> },
}

/// A placeholder that was not resolved, in a value that must not be taken literally.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a placeholder of the config provider `{0}` is unresolved; declare the provider in config.providers of the static configuration, or \
     write the value itself"
)]
pub struct Unresolved(String);

/// The providers that `config.providers` names.
#[derive(Debug, Clone, Default)]
pub struct Providers(BTreeMap<String, Result<Provider, ProviderError>>);

#[derive(Debug, Clone)]
enum Provider {
    /// `${name:path:key}` is a key of a properties file. An empty list allows every path.
    File(Vec<PathBuf>),
    /// `${name:directory:file}` is the content of a file.
    Directory(Vec<PathBuf>),
    /// `${name:VARIABLE}`.
    Environment(Option<Regex>),
}

/// Whether `name` is `config.providers` or describes one provider.
pub fn is_declaration(name: &str) -> bool {
    name.strip_prefix(OPTION).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Fails if `value` has the form of a placeholder anywhere. Passwords and principals are checked with it.
pub fn require_resolved(value: &str) -> Result<(), Unresolved> {
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
    placeholders(value).find(|found| is_name(found.provider)).map_or(Ok(()), |found| Err(Unresolved(found.provider.to_owned())))
}

/// Resolves `options` with the providers that they declare, and removes the declarations.
pub fn resolve_all(options: &mut BTreeMap<String, String>, host: &dyn Host) -> Result<Secrets, ProviderError> {
    let providers = Providers::new(options.iter().map(|(name, value)| (name.as_str(), value.as_str())), host);
    options.retain(|name, _| !is_declaration(name));
    let mut secrets = Secrets::default();
    for (name, value) in options {
        *value = providers.resolve(name, value, host, &mut secrets)?;
    }
    Ok(secrets)
}

impl Providers {
    /// Reads the declarations among `options`. An unusable provider fails when a placeholder names it, or in [`Providers::check`].
    pub fn new<'a>(options: impl IntoIterator<Item = (&'a str, &'a str)>, host: &dyn Host) -> Self {
        let options: BTreeMap<&str, &str> = options.into_iter().filter(|(name, _)| is_declaration(name)).collect_by_insert();
        let names = property::list(options.get(OPTION).copied().unwrap_or_default());
        Self(names.map(|name| (name.to_owned(), Provider::new(name, &options, host))).collect_by_insert())
    }

    /// Fails if any declared provider is unusable.
    pub fn check(&self) -> Result<(), ProviderError> {
        self.0.values().find_map(|provider| provider.as_ref().err()).map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Whether `value` has a placeholder of a declared provider.
    pub fn apply_to(&self, value: &str) -> bool {
        placeholders(value).any(|found| self.0.contains_key(found.provider))
    }

    /// Replaces the placeholders of declared providers in the value of `option`, and adds what it inserts to `secrets`. Others, such as
    /// `${topic}`, stay as they are.
    pub fn resolve(&self, option: &str, value: &str, host: &dyn Host, secrets: &mut Secrets) -> Result<String, ProviderError> {
        let (mut resolved, mut end) = (String::new(), 0);
        for Placeholder { span, provider, reference } in placeholders(value) {
            let Some(provider) = self.0.get(provider) else { continue };
            let secret = provider.as_ref().map_err(Clone::clone).and_then(|provider| provider.read(reference, host));
            let secret = secret.map_err(|cause| ProviderError::Option { option: option.to_owned(), cause: Box::new(cause) })?;
            resolved.extend([&value[end..span.start], &secret]);
            secrets.insert(option, secret);
            end = span.end;
        }
        Ok(resolved + &value[end..])
    }
}

impl Provider {
    fn new(name: &str, options: &BTreeMap<&str, &str>, host: &dyn Host) -> Result<Self, ProviderError> {
        let given = |suffix: &str| {
            let key = format!("{OPTION}.{name}.{suffix}");
            // A variable yields a lower-case option name.
            let value = options.get(key.as_str()).or_else(|| options.get(key.to_lowercase().as_str()));
            value.map(|value| value.trim())
        };
        let get = |suffix: &str| given(suffix).filter(|value| !value.is_empty());
        let provider = name.to_owned();
        let canonical = |path: &str| host.canonicalize(path.as_ref()).map_err(|error| file_error(path.as_ref(), error));
        let allowed = || property::list(get("param.allowed.paths").unwrap_or_default()).map(canonical).collect::<Result<_, _>>();
        let Some(class) = get("class") else { return Err(ProviderError::NoClass { provider }) };
        match class.trim_start_matches("org.apache.kafka.common.config.provider.") {
            "FileConfigProvider" => allowed().map(Self::File),
            "DirectoryConfigProvider" => allowed().map(Self::Directory),
            "EnvVarConfigProvider" | "io.strimzi.kafka.EnvVarConfigProvider" => {
                // As in Kafka, an empty pattern allows no variable.
                let pattern = given("param.allowlist.pattern").map(whole_match).transpose();
                pattern.map(Self::Environment).map_err(|_| ProviderError::Pattern { provider })
            }
            _ => Err(ProviderError::UnknownClass { provider, class: class.to_owned() }),
        }
    }

    fn read(&self, reference: &str, host: &dyn Host) -> Result<String, ProviderError> {
        let (path, key) = reference.split_once(':').unwrap_or(("", reference));
        let variable_error = |reason| ProviderError::Variable { name: key.to_owned(), reason };
        match self {
            Self::File(allowed) => {
                let (path, bytes) = (Path::new(path), read_confined(path.as_ref(), allowed, host)?);
                let properties = crate::sources::parse_file(&bytes, &mut Vec::new()).map_err(|error| file_error(path, error))?;
                properties.get(key).map(str::to_owned).ok_or_else(|| file_error(path, format_args!("the key {key} is missing")))
            }
            Self::Directory(_) if key.contains('/') => Err(file_error(path.as_ref(), format_args!("{key} is not a file name"))),
            Self::Directory(allowed) => {
                let path = Path::new(path).join(key);
                crate::decode_text(&read_confined(&path, allowed, host)?).map_err(|error| file_error(&path, error))
            }
            Self::Environment(Some(allowed)) if !allowed.is_match(key) => Err(variable_error("does not match allowlist.pattern")),
            Self::Environment(_) => host.variable(key).ok_or_else(|| variable_error("is not set")),
        }
    }
}

struct Placeholder<'a> {
    span: Range<usize>,
    provider: &'a str,
    reference: &'a str,
}

/// Each `${provider:reference}` in `value`. A stray `${` before one does not hide it.
fn placeholders(value: &str) -> impl Iterator<Item = Placeholder<'_>> {
    let mut end = 0;
    value.split_inclusive('}').filter_map(move |part| {
        end += part.len();
        let (_, inside) = part.strip_suffix('}')?.rsplit_once("${")?;
        let (provider, reference) = inside.split_once(':')?;
        Some(Placeholder { span: end - inside.len() - "${}".len()..end, provider, reference })
    })
}

fn whole_match(pattern: &str) -> Result<Regex, regex::Error> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(MAX_REGEX_BYTES).build();
    // It is checked alone first, because `a)|(b` would be valid inside the group.
    build(pattern).and_then(|_| build(&format!("^(?:{pattern})$")))
}

/// Resolves links and `..`, and reads the file only if it is under one of the `allowed` paths.
fn read_confined(path: &Path, allowed: &[PathBuf], host: &dyn Host) -> Result<Vec<u8>, ProviderError> {
    let canonical = host.canonicalize(path);
    if !allowed.is_empty() && !canonical.as_ref().is_ok_and(|path| allowed.iter().any(|root| path.starts_with(root))) {
        return Err(file_error(path, "not a file under allowed.paths"));
    }
    canonical.and_then(|canonical| host.read(&canonical)).map_err(|error| file_error(path, error))
}

fn file_error(path: &Path, reason: impl std::fmt::Display) -> ProviderError {
    ProviderError::File { path: path.to_owned(), reason: reason.to_string() }
}
