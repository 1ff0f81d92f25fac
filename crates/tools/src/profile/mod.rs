//! Where the `milena` names find a cluster that the command line does not fully describe: in the environment and in saved profiles.
//!
//! Invariant: the options of a source that has an address are used only for that address, unless `--profile` asks otherwise.

pub(crate) mod scope;
pub(crate) mod store;

use std::collections::BTreeMap;
use std::path::Path;

use self::store::Store;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::files;

pub(crate) type Options = BTreeMap<String, String>;

pub(crate) const SERVERS: &str = "bootstrap.servers";
pub(crate) const CONTROLLERS: &str = "bootstrap.controllers";
pub(crate) const PROTOCOL: &str = "security.protocol";
pub(crate) const PROFILE_VARIABLE: &str = "MILENA_PROFILE";
const FILE_VARIABLE: &str = "MILENA_COMMAND_CONFIG";
/// `MILENA_SASL_*` and `MILENA_SSL_*` are options of the broker, hence `CLIENT`.
const OPTION_VARIABLES: [(&str, &str); 6] = [
    ("MILENA_BOOTSTRAP_SERVERS", SERVERS),
    ("MILENA_BOOTSTRAP_SERVER", SERVERS),
    ("MILENA_CLIENT_SECURITY_PROTOCOL", PROTOCOL),
    ("MILENA_CLIENT_SASL_MECHANISM", "sasl.mechanism"),
    ("MILENA_CLIENT_SASL_USERNAME", "sasl.username"),
    ("MILENA_CLIENT_SASL_PASSWORD", "sasl.password"),
];

/// Whether the tools read the environment variable `name`. Such a variable is not a broker option.
pub fn is_client_variable(name: &str) -> bool {
    [PROFILE_VARIABLE, FILE_VARIABLE].contains(&name) || OPTION_VARIABLES.iter().any(|(variable, _)| *variable == name)
}

/// The source of the address, for messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    #[default]
    CommandLine,
    Environment,
    Profile(String),
}

/// Completes the options that the command line gives.
pub(crate) fn complete(context: &mut Context, given: Options) -> Result<(Options, Origin)> {
    if let Some(name) = context.profile.clone() {
        let saved = saved(context, &name)?;
        warn_of_redirection(context, &format!("profile {name}"), &saved, address(&given));
        let origin = if address(&given).is_some() { Origin::CommandLine } else { Origin::Profile(name) };
        return Ok((overlay(saved, given), origin));
    }
    let environment = environment(context)?;
    if address(&given).is_some() && address(&environment).is_some_and(|own| Some(own) != address(&given)) {
        return Ok((given, Origin::CommandLine));
    }
    let has_login = environment.contains_key("sasl.username") || environment.contains_key("sasl.password");
    let (options, origin) = if address(&given).is_some() {
        (overlay(environment, given), Origin::CommandLine)
    } else if address(&environment).is_some() {
        let source = if variable(PROFILE_VARIABLE)?.is_some() {
            Some(PROFILE_VARIABLE.to_owned())
        } else {
            selected()?.map(|it| format!("profile {it}"))
        };
        if let Some(source) = source {
            let variable = address_variable()?.unwrap_or(FILE_VARIABLE);
            context
                .warn(format!("ignoring {source}, because {variable} in the environment also sets an address; --profile overrides both"));
        }
        (overlay(environment, given), Origin::Environment)
    } else if let Some(name) = selected()? {
        (overlay(overlay(saved(context, &name)?, environment), given), Origin::Profile(name))
    } else {
        (overlay(environment, given), Origin::CommandLine)
    };
    if has_login && !options.contains_key(PROTOCOL) {
        let remedy = "set MILENA_CLIENT_SECURITY_PROTOCOL to SASL_SSL or SASL_PLAINTEXT";
        return Err(Failure::Setup(format!("the environment has SASL credentials, but no security protocol; {remedy}")));
    }
    Ok((options, origin))
}

fn saved(context: &mut Context, name: &str) -> Result<Options> {
    let options = Store::locate()?.read(context, name)?;
    Ok(scope::without_application_options(options, &format!("profile {name}"), context))
}

/// The variable that gives commands an address, and so overrides the selected profile.
pub(crate) fn overriding_variable(context: &mut Context) -> Result<Option<&'static str>> {
    let has_address = address(&environment(context)?).is_some();
    Ok(address_variable()?.or(has_address.then_some(FILE_VARIABLE)))
}

fn address_variable() -> Result<Option<&'static str>> {
    for (name, _) in OPTION_VARIABLES.iter().rev().filter(|(_, option)| *option == SERVERS) {
        if variable(name)?.is_some() {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Reports that the command line sends the credentials of `source` to the address `typed`, although they came with another.
pub(crate) fn warn_of_redirection(context: &mut Context, source: &str, options: &Options, typed: Option<&str>) {
    if let Some((own, typed)) = address(options).zip(typed).filter(|(own, typed)| scope::has_credentials(options) && !overlaps(own, typed))
    {
        context.warn(format!("{source} is for {own}, but the command line sends its credentials to {typed}"));
    }
}

/// Whether two lists of addresses have one in common, and so name the same cluster.
fn overlaps(first: &str, second: &str) -> bool {
    first.split(',').any(|one| second.split(',').any(|other| one.trim() == other.trim()))
}

/// The profile that applies without `--profile`.
pub(crate) fn selected() -> Result<Option<String>> {
    match (variable(PROFILE_VARIABLE)?, Store::locate()) {
        (Some(name), _) => Ok(Some(name)),
        (None, Ok(store)) => store.current(),
        (None, Err(_)) => Ok(None),
    }
}

/// Renames librdkafka's and rpk's names for the address in one source of options. Java's name wins if the source has both.
pub(crate) fn with_java_address(mut options: Options) -> Options {
    for alias in ["metadata.broker.list", "brokers"] {
        if let Some(address) = options.remove(alias) {
            options.entry(SERVERS.to_owned()).or_insert(address);
        }
    }
    options
}

pub(crate) fn address(options: &Options) -> Option<&str> {
    options.get(CONTROLLERS).or(options.get(SERVERS)).map(|address| address.trim())
}

/// `upper` replaces options of `lower`. An address or a login replaces the whole of the other, in whichever form that has it.
pub(crate) fn overlay(mut lower: Options, upper: Options) -> Options {
    let forms: [(&[&str], &[&str]); 3] = [
        (&[SERVERS, CONTROLLERS], &[SERVERS, CONTROLLERS]),
        (&["sasl.jaas.config", "sasl.username"], &["sasl.jaas.config", "sasl.username", "sasl.password"]),
        (&["sasl.mechanism", "sasl.mechanisms"], &["sasl.mechanism", "sasl.mechanisms"]),
    ];
    for (_, replaced) in forms.iter().filter(|(names, _)| names.iter().any(|name| upper.contains_key(*name))) {
        lower.retain(|name, _| !replaced.contains(&name.as_str()));
    }
    override_with(lower, upper)
}

/// `upper` replaces the options of `lower` that have the same name, or Java's name for one of librdkafka's.
pub(crate) fn override_with(mut lower: Options, upper: Options) -> Options {
    lower.retain(|name, _| !upper.keys().any(|upper| milena_security::replaces_property(upper, name)));
    // These take precedence over a JAAS entry.
    if upper.contains_key("sasl.jaas.config") {
        lower.retain(|name, _| name != "sasl.username" && name != "sasl.password");
    }
    lower.extend(upper);
    lower
}

fn environment(context: &mut Context) -> Result<Options> {
    let file = variable(FILE_VARIABLE)?.map(|path| files::properties(context, Path::new(&path))).transpose();
    let file = file.map_err(|failure| Failure::Setup(format!("{FILE_VARIABLE}: {failure}")))?;
    let mut options = Options::new();
    for (name, option) in OPTION_VARIABLES {
        options.extend(variable(name)?.map(|value| (option.to_owned(), value)));
    }
    let file = scope::without_application_options(with_java_address(file.unwrap_or_default()), FILE_VARIABLE, context);
    if let Some((own, other)) = address(&file).zip(address(&options)).filter(|(own, other)| !overlaps(own, other)) {
        let variable = address_variable()?.unwrap_or_default();
        context.warn(format!("ignoring {FILE_VARIABLE}, which is for {own}, because {variable} is {other}"));
        return Ok(options);
    }
    Ok(overlay(file, options))
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Result<Option<String>> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    value.map(|value| value.into_string().map_err(|_| Failure::Setup(format!("the value of {name} is not valid UTF-8")))).transpose()
}
