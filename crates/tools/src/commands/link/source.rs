//! Reads the address and credentials of a link's source, with the files that they name.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_admin::link::{LinkStatus, SourceSettings};
use milena_config::providers;
use milena_security::{ClientSecurity, SystemHost, read_file};

use super::saving::shell_word;
use crate::arguments::join;
use crate::context::Context;
use crate::failure::{Failure, Result, usage};
use crate::files;
use crate::profile::store::Store;
use crate::profile::{self, PROTOCOL, SERVERS};

/// Prefixes of the options in Confluent's link files that decide what is copied, with their replacements.
const SCOPE_OPTIONS: [(&str, &str); 10] = [
    ("acl.filters", "a link copies all ACLs, or none with --no-acls"),
    ("acl.sync.enable", "a link copies ACLs unless --no-acls is given"),
    ("auto.create.mirror.topics.", "select topics with --topics and --exclude"),
    ("cluster.link.prefix", "a link keeps topic names; use the mirror to rename them"),
    ("connection.mode", "the target always connects to the source"),
    ("consumer.group.prefix.enable", "a link keeps group names"),
    ("consumer.offset.group.filters", "select groups with --groups"),
    ("consumer.offset.sync.enable", "a link copies the offsets of the groups that --groups selects"),
    ("link.mode", "create the link on the target, with the source's address"),
    ("mirror.start.offset.spec", "a link copies each partition from its start"),
];

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct SourceArguments {
    /// The source's brokers, separated by commas. A link stores the address, which this cluster's brokers must reach.
    #[arg(long, value_name = "HOST:PORT")]
    source_bootstrap_server: Option<String>,
    /// A client's properties file for the source. A link stores its security options and the files that they name in this cluster.
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// A saved profile, instead of --source-config. Later commands find it by the link's address.
    #[arg(long, value_name = "NAME", conflicts_with = "source_config")]
    source_profile: Option<String>,
}

/// `given`, or else the saved profile that has the address of a secured link's source.
pub(super) fn or_saved(given: Option<SourceSettings>, link: &LinkStatus, context: &mut Context) -> Result<Option<SourceSettings>> {
    if given.is_some() {
        return Ok(given);
    }
    SourceArguments::new(None, None).or_saved_profile(link, context)?.for_client(context)
}

impl SourceArguments {
    pub(super) fn new(source_bootstrap_server: Option<String>, source_config: Option<PathBuf>) -> Self {
        Self { source_bootstrap_server, source_config, source_profile: None }
    }

    /// Without any flag, chooses the saved profile that has the address of a secured link's source.
    pub(super) fn or_saved_profile(self, link: &LinkStatus, context: &mut Context) -> Result<Self> {
        let has_flag = self.source_bootstrap_server.is_some() || self.source_config.is_some() || self.source_profile.is_some();
        let Some(store) = Store::locate().ok().filter(|_| !has_flag && link.has_source_options) else { return Ok(self) };
        let mut names = store.names()?;
        names.retain(|name| {
            store.read(context, name).is_ok_and(|options| profile::address(&options) == Some(&link.source_bootstrap_servers))
        });
        if names.len() > 1 {
            // A promotion or failover goes on without the comparison.
            let names = join(names, ", ");
            context.warn(format_args!("several profiles have the source's address ({names}); choose one with --source-profile"));
            return Ok(self);
        }
        names.iter().for_each(|name| context.note(format_args!("Using the profile {name} for the source.")));
        Ok(Self { source_profile: names.pop(), ..self })
    }

    /// The flag that gives another command the same login, after a space. Empty for none.
    pub(super) fn login_flag(&self) -> String {
        match (&self.source_profile, &self.source_config) {
            (Some(name), _) => format!(" --profile {}", shell_word(name)),
            (None, Some(path)) => format!(" --command-config {}", shell_word(&path.to_string_lossy())),
            (None, None) => String::new(),
        }
    }

    /// `None` if neither flag is given.
    pub(super) fn settings(self, context: &mut Context) -> Result<Option<SourceSettings>> {
        match self.for_client(context)? {
            Some(settings) if settings.bootstrap_servers.is_empty() => {
                usage("--source-bootstrap-server is required, because --source-config has no bootstrap.servers")
            }
            settings => Ok(settings),
        }
    }

    /// As [`SourceArguments::settings`], but the address is empty if none is given.
    pub(super) fn for_client(self, context: &mut Context) -> Result<Option<SourceSettings>> {
        let mut given = self.source_config.as_ref().map(|path| files::properties(context, path)).transpose()?;
        if let Some(name) = &self.source_profile {
            let mut saved = profile::with_java_address(Store::locate()?.read(context, name)?);
            let is_security = |name: &str| name == PROTOCOL || ClientSecurity::PROPERTIES.contains(&name);
            saved.retain(|name, _| name == SERVERS || is_security(name) || providers::is_declaration(name));
            given = Some(saved);
        }
        let mut options = profile::with_java_address(given.unwrap_or_default());
        refuse_scope_options(&options)?;
        let secrets = providers::resolve_all(&mut options, &SystemHost).map_err(|error| Failure::Setup(error.to_string()))?;
        let mut settings = SourceSettings {
            bootstrap_servers: match (self.source_bootstrap_server, options.remove(SERVERS)) {
                (Some(servers), _) | (None, Some(servers)) => servers,
                (None, None) if self.source_config.is_none() => return Ok(None),
                (None, None) => String::new(),
            },
            ..SourceSettings::default()
        };
        options.retain(|name, _| !providers::is_declaration(name));
        let unused = options.extract_if(.., |name, _| name != PROTOCOL && !ClientSecurity::PROPERTIES.contains(&name.as_str()));
        let unused: Vec<String> = unused.map(|(name, _)| name).collect();
        if !unused.is_empty() {
            context.warn(format_args!("a link uses only the security options that Milena knows, so it ignores {}", join(unused, ", ")));
        }
        let files = RefCell::new(BTreeMap::new());
        let read = |path: &Path| {
            read_file(path).inspect(|bytes| _ = files.borrow_mut().insert(path.display().to_string(), STANDARD.encode(bytes)))
        };
        ClientSecurity::load(&options.iter().collect(), &read).map_err(|error| Failure::Setup(secrets.redact(&error.to_string())))?;
        (settings.options, settings.files) = (options, files.into_inner());
        Ok(Some(settings))
    }
}

fn refuse_scope_options(options: &BTreeMap<String, String>) -> Result<()> {
    let remedy = |name: &String| SCOPE_OPTIONS.iter().find(|(prefix, _)| name.starts_with(prefix)).map(|(_, it)| format!("{name} ({it})"));
    let refused: Vec<String> = options.keys().filter_map(remedy).collect();
    if refused.is_empty() {
        return Ok(());
    }
    usage(format!("remove these options from --source-config: {}", join(refused, ", ")))
}
