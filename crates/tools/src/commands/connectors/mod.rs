//! `milena connectors`: manages the connectors of any worker that has Connect's REST API.

mod offsets;
pub(crate) mod rest;
mod status;

use std::path::{Path, PathBuf};

use milena_http::client::Method;
use milena_operations::changes::connectors::{Config, restore_secrets, review_deletion};
use milena_support::ByInsert;
use serde_json::{Value, json};

use self::rest::{Worker, segment};
use crate::arguments::{Output, pair};
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Result, usage};
use crate::files;
use crate::plans;

/// The client options with this prefix name a worker and its login.
pub(crate) const OPTION_PREFIX: &str = "connect.";

/// List, create, inspect, pause, restart and delete connectors.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Examples:\n  milena connectors list\n  milena connectors create archive.json\n  milena connectors show archive")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// A Connect worker [default: the client option connect.url, or with local brokers http://127.0.0.1:8083]
    #[arg(long, alias = "connect-url", value_name = "URL", global = true)]
    url: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the connectors with their state, lag and last error.
    #[command(alias = "ls")]
    List(Output),
    /// Print the tasks, lag, errors and options of a connector, with secrets hidden.
    #[command(aliases = ["describe", "status"])]
    Show {
        /// The connector.
        name: String,
        #[command(flatten)]
        output: Output,
    },
    /// Create a connector.
    Create {
        /// A JSON or properties file with its options.
        file: Option<PathBuf>,
        /// Its name [default: the name in the file]
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        options: Options,
    },
    /// Change options of a connector, or replace all of them with those of a file.
    Update {
        /// The connector.
        name: String,
        /// A JSON or properties file with all its options.
        file: Option<PathBuf>,
        #[command(flatten)]
        options: Options,
        /// Remove this option. May be repeated.
        #[arg(long, value_name = "NAME")]
        unset: Vec<String>,
    },
    /// Pause a connector. Its tasks keep their resources.
    Pause(Named),
    /// Resume a connector that is paused or stopped.
    Resume(Named),
    /// Stop a connector and shut down its tasks, but keep its options and offsets.
    Stop(Named),
    /// Restart a connector and its tasks.
    Restart {
        /// The connector.
        name: String,
        /// Restart only this task.
        #[arg(long, value_name = "NUMBER")]
        task: Option<u32>,
    },
    /// Print the offsets of a connector, or reset or set those of a stopped one.
    Offsets(offsets::Arguments),
    /// Delete a connector. Its offsets and topics stay.
    Delete(Named),
}

#[derive(Debug, clap::Args)]
struct Named {
    /// The connector.
    name: String,
}

#[derive(Debug, clap::Args)]
struct Options {
    /// An option of the connector. It takes precedence over the file, and may be repeated.
    #[arg(short = 'c', long = "option", value_name = "NAME=VALUE")]
    pairs: Vec<String>,
}

pub(crate) async fn run(Arguments { connection, url, command }: Arguments, context: &mut Context) -> Result<()> {
    // The target is a worker, which the cluster's address would not name.
    let announces_target = std::mem::take(&mut context.announces_target);
    let settings = connection.settings(context, &[])?;
    let worker = Worker::new("--url", url.as_deref(), &settings, context)?;
    if announces_target && url.is_none() {
        context.note(format!("Connect: {}", worker.url));
    }
    if url.is_none() {
        let is_change = match &command {
            Command::Offsets(arguments) => arguments.is_change(),
            other => !matches!(other, Command::List(_) | Command::Show { .. }),
        };
        worker.check_guess(&settings, is_change).await?;
    }
    let mut act = |method: Method, name: &str, route: &str, done: &str| {
        worker.call(method, &format!("/connectors/{}{route}", segment(name)), None)?;
        outln!(context, "{done} connector {name}.");
        Ok(())
    };
    match command {
        Command::List(output) => status::list(&worker, &settings, &output, context).await,
        Command::Show { name, output } => status::show(&worker, &settings, &name, &output, context).await,
        Command::Create { file, name, options } => create(&worker, file.as_deref(), name, &options, context),
        Command::Update { name, file, options, unset } => {
            if file.is_none() && options.pairs.is_empty() && unset.is_empty() {
                return usage("give a file, -c NAME=VALUE or --unset NAME");
            }
            let path = format!("/connectors/{}/config", segment(&name));
            // Connect would create a connector that does not exist.
            let stored = worker.get(&path)?;
            let mut config = match file {
                Some(file) => read_config(&file, context)?,
                None => texts(&stored).unwrap_or_default(),
            };
            config.retain(|option, _| !unset.contains(option));
            options.apply(&mut config)?;
            restore_secrets(&mut config, &stored)?;
            plans::accept(&worker.review(&config, &stored), context)?;
            worker.call(Method::PUT, &path, Some(&json!(config)))?;
            outln!(context, "Updated connector {name}.");
            Ok(())
        }
        Command::Pause(Named { name }) => act(Method::PUT, &name, "/pause", "Pausing"),
        Command::Resume(Named { name }) => act(Method::PUT, &name, "/resume", "Resuming"),
        Command::Stop(Named { name }) => act(Method::PUT, &name, "/stop", "Stopping"),
        Command::Restart { name, task: None } => act(Method::POST, &name, "/restart?includeTasks=true", "Restarting"),
        Command::Restart { name, task: Some(task) } => {
            act(Method::POST, &name, &format!("/tasks/{task}/restart"), &format!("Restarting task {task} of"))
        }
        Command::Offsets(arguments) => offsets::run(&worker, &arguments, context),
        Command::Delete(Named { name }) => {
            let config = texts(&worker.get(&format!("/connectors/{}/config", segment(&name)))?).unwrap_or_default();
            act(Method::DELETE, &name, "", "Deleted")?;
            let review = review_deletion(&config);
            plans::accept(&review, context)?;
            plans::conclude(&review, context);
            Ok(())
        }
    }
}

fn create(worker: &Worker, file: Option<&Path>, name: Option<String>, options: &Options, context: &mut Context) -> Result<()> {
    let mut config = file.map(|file| read_config(file, context)).transpose()?.unwrap_or_default();
    options.apply(&mut config)?;
    restore_secrets(&mut config, &Value::Null)?;
    config.extend(name.map(|name| ("name".to_owned(), name)));
    let Some(name) = config.get("name") else { return usage("give a file that names the connector, or --name") };
    plans::accept(&worker.review(&config, &Value::Null), context)?;
    worker.call(Method::POST, "/connectors", Some(&json!({ "name": name, "config": config })))?;
    outln!(context, "Created connector {name}.");
    Ok(())
}

impl Options {
    fn apply(&self, config: &mut Config) -> Result<()> {
        for text in &self.pairs {
            // Not left to the parser, which would print a value that may be a secret.
            let (name, value) = pair(text).or_else(|_| usage("-c expects NAME=VALUE"))?;
            // An option such as `flush.size` counts records.
            let value = if name.ends_with(".size") { value } else { crate::units::expand(&name, &value) };
            config.insert(name, value);
        }
        Ok(())
    }
}

/// Reads a properties file, a JSON object of options, or the body of a request with `name` and `config`.
fn read_config(path: &Path, context: &mut Context) -> Result<Config> {
    let text = files::text(path)?;
    if !text.trim_start().starts_with('{') {
        if text.contains("\"connector.class\"") && !text.lines().any(|line| line.trim_start().starts_with("connector.class")) {
            return Err(files::invalid(path, "JSON must start with `{`; remove the comment or other text before it"));
        }
        return files::properties(context, path);
    }
    let json: Value = serde_json::from_str(&text).map_err(|error| files::invalid(path, error))?;
    let mut options = json.clone();
    if json["config"].is_object() {
        let ignored =
            json.as_object().into_iter().flatten().find(|(name, _)| !["name", "config", "tasks", "type"].contains(&name.as_str()));
        if let Some((name, _)) = ignored {
            return Err(files::invalid(path, format!("'{name}' is not supported beside 'name' and 'config'")));
        }
        options = json["config"].clone();
        if json["name"].is_string() {
            options["name"] = json["name"].clone();
        }
    }
    texts(&options).ok_or_else(|| files::invalid(path, "each option must be a string, a number or a boolean"))
}

pub(crate) fn texts(options: &Value) -> Option<Config> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    options
        .as_object()?
        .iter()
        .filter(|(_, value)| !value.is_null())
        .map(|(name, value)| Some((name.clone(), text(value)?)))
        .collect::<Option<Vec<_>>>()
        .map(ByInsert::by_insert)
}
