//! `milena profile`.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use milena_support::ByInsert;
use serde_json::json;

use crate::arguments::{Output, join};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected, usage};
use crate::files;
use crate::profile::store::Store;
use crate::profile::{self, Options, PROFILE_VARIABLE, PROTOCOL, SERVERS, address, overlay, scope, with_java_address};
use crate::table::Table;

/// The endings of the options whose values are printed. Any other option may be a secret, if only a misspelled one.
#[rustfmt::skip]
const PUBLIC: [&str; 13] = [
    "bootstrap.servers", "bootstrap.controllers", ".protocol", ".mechanism", ".mechanisms", ".username", ".location", ".type", ".ms",
    ".bytes", ".algorithm", "client.id", "acks",
];

/// Save the address and credentials of a cluster under a name.
///
/// A command uses the profile of --profile, else that of MILENA_PROFILE, else the one that `profile use` selected. If the command line
/// or the environment gives an address, only --profile applies. Kafka's script names, such as kafka-topics.sh, use no profile.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Examples:\n  milena profile create dev -b localhost:19092 --use\n  \
    milena profile create prod -b kafka-1:9093 --tls --user alice --password-stdin < password.txt\n  milena topics list --profile prod")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Save a new profile.
    Create {
        #[command(flatten)]
        changes: Changes,
        /// Also select it for later commands.
        #[arg(long = "use")]
        select: bool,
    },
    /// Change the options of a profile.
    Set {
        #[command(flatten)]
        changes: Changes,
        /// Remove a client option. May be repeated.
        #[arg(long, value_name = "NAME")]
        unset: Vec<String>,
    },
    /// Select the profile for later commands.
    Use {
        /// The name of the profile.
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Select no profile, so that commands connect to localhost:9092.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the profiles. An asterisk marks the selected one.
    #[command(alias = "ls")]
    List(Output),
    /// Print the options of a profile, with secrets hidden.
    #[command(alias = "print", alias = "describe")]
    Show {
        /// The name of the profile [default: the selected one].
        name: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Delete a profile.
    Delete {
        /// The name of the profile.
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct Changes {
    /// The name of the profile.
    name: String,
    /// Brokers to connect to, separated by commas.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// Copy the connection options of this properties file.
    #[arg(long, value_name = "FILE", alias = "command-config")]
    from_file: Option<PathBuf>,
    /// Connect with TLS.
    #[arg(long)]
    tls: bool,
    /// Log in with SASL as this user.
    #[arg(long, requires = "password_stdin")]
    user: Option<String>,
    /// Read the user's password from standard input.
    #[arg(long)]
    password_stdin: bool,
    /// The SASL mechanism [default with --user: SCRAM-SHA-512].
    #[arg(long, value_name = "MECHANISM")]
    sasl_mechanism: Option<String>,
    /// Set a client option, such as ssl.truststore.location=ca.pem. May be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let store = Store::locate()?;
    match arguments.command {
        Command::Create { changes, select } => {
            let name = &changes.name;
            if store.path(name)?.exists() {
                return rejected(format!("profile '{name}' exists already; change it with 'milena profile set {name}'"));
            }
            store.write(name, &changes.apply(Options::new(), context)?)?;
            outln!(context, "Created profile {name}.");
            if select {
                return use_profile(&store, Some(name), context);
            }
            context.note(format!("Select it with 'milena profile use {name}', or add --profile {name} to a command."));
        }
        Command::Set { changes, unset } => {
            let mut options = store.read(context, &changes.name)?;
            if let Some(absent) = unset.iter().find(|name| options.remove(*name).is_none()) {
                return rejected(format!("profile '{}' has no option {absent}", changes.name));
            }
            store.write(&changes.name, &changes.apply(options, context)?)?;
            outln!(context, "Updated profile {}.", changes.name);
        }
        Command::Use { name, .. } => use_profile(&store, name.as_deref(), context)?,
        Command::List(output) => list(&store, &output, context)?,
        Command::Show { name, output } => {
            let Some(name) = name.or(profile::selected()?) else { return rejected("no profile is selected; name one") };
            let mut options = store.read(context, &name)?;
            // A URL can have a login or a token.
            let is_plain_url =
                |name: &str, value: &str| ["schema.registry.url", "connect.url"].contains(&name) && !value.contains(['@', '?']);
            let is_public = |name: &str, value: &str| PUBLIC.iter().any(|ending| name.ends_with(ending)) || is_plain_url(name, value);
            let secrets = options.iter_mut().filter(|(name, value)| !is_public(name, value));
            secrets.for_each(|(_, value)| *value = "[hidden]".to_owned());
            match output.is_json() {
                true => context.json(&json!({"name": name, "path": store.path(&name)?.to_string_lossy(), "options": options})),
                false => options.iter().for_each(|(name, value)| outln!(context, "{name}={value}")),
            }
        }
        Command::Delete { name } => {
            store.delete(&name)?;
            outln!(context, "Deleted profile {name}.");
        }
    }
    Ok(())
}

fn use_profile(store: &Store, name: Option<&str>, context: &mut Context) -> Result<()> {
    let options = name.map(|name| store.read(context, name)).transpose()?;
    store.select(name)?;
    if let Some(variable) = profile::overriding_variable(context)? {
        outln!(context, "Selected {}.", name.map_or_else(|| "no profile".to_owned(), |name| format!("profile {name}")));
        context.warn(format!("commands in this environment use the address of {variable} instead; unset it"));
        return Ok(());
    }
    match name.zip(options.as_ref().and_then(address)) {
        Some((name, address)) => outln!(context, "Commands now use profile {name} ({address})."),
        None => outln!(context, "Commands now use no profile."),
    }
    if profile::selected()?.as_deref() != name {
        context.warn(format!("{PROFILE_VARIABLE} selects another profile in this environment"));
    }
    Ok(())
}

fn list(store: &Store, output: &Output, context: &mut Context) -> Result<()> {
    let (selected, mut documents) = (profile::selected()?, Vec::new());
    let mut table = Table::new(&[("", 1), ("NAME", 15), ("ADDRESS", 0)]);
    for name in store.names()? {
        // One broken file must not hide the others.
        let options = store.read(context, &name).inspect_err(|failure| context.warn(failure)).unwrap_or_default();
        let is_selected = selected.as_ref() == Some(&name);
        table.row(&[&if is_selected { "*" } else { "" }, &name, &address(&options).unwrap_or("-")]);
        documents.push(json!({"name": name, "address": address(&options), "selected": is_selected}));
    }
    match profile::overriding_variable(context) {
        Ok(Some(variable)) if selected.is_some() => context.warn(format!("{variable} overrides the selected profile in this environment")),
        Ok(_) => {}
        Err(failure) => context.warn(failure),
    }
    if output.is_json() {
        context.json(&documents.into())
    } else {
        table.print(context)
    }
    Ok(())
}

impl Changes {
    fn apply(&self, saved: Options, context: &mut Context) -> Result<Options> {
        let file = self.from_file.as_deref().map(|path| files::properties(context, path)).transpose()?.unwrap_or_default();
        // Not left to the parser, which would print a value that may be a secret.
        let pairs = self.set.iter().map(|text| crate::arguments::pair(text).or_else(|_| usage("--set expects NAME=VALUE")));
        let mut given = pairs.collect::<Result<Vec<_>>>().map(Options::by_insert)?;
        if let Some(name) = given.keys().find(|name| scope::is_of_application(name)) {
            return usage(format!("a profile applies to every command, so it cannot have {name}; give that option with -X"));
        }
        let (file, omitted): (Options, Options) = with_java_address(file).into_iter().partition(|(name, _)| scope::is_of_connection(name));
        if !omitted.is_empty() {
            context.warn(format!("not copying {}: a profile takes only the connection options of a file", join(omitted.keys(), ", ")));
        }
        let password = self.password_stdin.then(read_password).transpose()?;
        let flags = [
            (SERVERS, &self.bootstrap_server),
            ("sasl.username", &self.user),
            ("sasl.password", &password),
            ("sasl.mechanism", &self.sasl_mechanism),
        ];
        given.extend(flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))));
        let mut options = overlay(overlay(saved, file), with_java_address(given));
        if self.user.is_some() && !options.contains_key("sasl.mechanisms") {
            options.entry("sasl.mechanism".to_owned()).or_insert_with(|| "SCRAM-SHA-512".to_owned());
        }
        let protocol = options.get(PROTOCOL).map(|protocol| protocol.trim().to_uppercase()).unwrap_or_default();
        let has_sasl = protocol.starts_with("SASL_") || self.user.is_some() || self.sasl_mechanism.is_some();
        match (has_sasl, self.tls || protocol.ends_with("SSL")) {
            (true, true) => drop(options.insert(PROTOCOL.to_owned(), "SASL_SSL".to_owned())),
            (true, false) => drop(options.insert(PROTOCOL.to_owned(), "SASL_PLAINTEXT".to_owned())),
            (false, true) => drop(options.insert(PROTOCOL.to_owned(), "SSL".to_owned())),
            (false, false) => {}
        }
        if !has_sasl && ["sasl.password", "sasl.jaas.config"].iter().any(|name| options.contains_key(*name)) {
            return usage("the credentials would not be used; add --user, or --set security.protocol=SASL_SSL");
        }
        if address(&options).is_none_or(str::is_empty) {
            return usage("a profile needs an address; add -b HOST:PORT");
        }
        // The profile is used from any working directory.
        for (_, path) in options.iter_mut().filter(|(name, path)| name.ends_with(".location") && !path.contains("${")) {
            if let Some(absolute) = std::path::absolute(path.trim()).ok().and_then(|path| path.into_os_string().into_string().ok()) {
                *path = absolute;
            }
        }
        Ok(options)
    }
}

pub(super) fn read_password() -> Result<String> {
    if io::stdin().is_terminal() {
        return usage("--password-stdin would show the password on the terminal; pipe it in, or redirect a file");
    }
    crate::password::read(io::stdin(), "on standard input").map_err(Failure::Rejected)
}
