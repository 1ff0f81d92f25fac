//! `milena schemas`: manages any registry that has Confluent's REST API.

mod import;

use std::collections::BTreeMap;
use std::path::PathBuf;

use milena_schema::client::{Method, RegistryClient};
use milena_schema::{Definition, Format, Reference};
use serde_json::{Value, json};

use crate::arguments::Output;
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Result, rejected};
use crate::schemas::forecast::{Forecast, Verdict};
use crate::schemas::imports::{Destination, Imports, Registrar};
use crate::schemas::{Address, client, definition, failure, subjects};
use crate::table::Table;

/// Register, inspect, delete and import schemas.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Examples:\n  milena schemas register orders-value order.avsc\n  milena schemas get orders-value\n  \
    milena schemas import --from http://old-registry:8081")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    address: Address,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the subjects, or the versions of one.
    #[command(alias = "ls")]
    List {
        /// The subject whose versions to list.
        subject: Option<String>,
        /// Include soft-deleted ones.
        #[arg(long)]
        deleted: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Print a schema.
    Get {
        /// The subject.
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// The version [default: latest]
        #[arg(value_name = "VERSION")]
        number: Option<String>,
        /// Print the schema with this ID instead.
        #[arg(long, conflicts_with = "subject")]
        id: Option<i32>,
        #[command(flatten)]
        output: Output,
    },
    /// Register a schema as the next version of a subject, unless the subject has it already.
    #[command(alias = "create")]
    Register(Candidate),
    /// Check whether a schema could be registered. Exits with 1 if not.
    Check(Candidate),
    /// Soft-delete a subject or one version. Its IDs stay readable.
    Delete {
        /// The subject.
        subject: String,
        /// The version [default: all]
        #[arg(value_name = "VERSION")]
        number: Option<String>,
        /// Erase what has been soft-deleted before. Records with its IDs become unreadable.
        #[arg(long)]
        permanent: bool,
    },
    /// Print or set the compatibility level: NONE, BACKWARD, FORWARD or FULL, the last three also with _TRANSITIVE.
    Compatibility(Setting),
    /// Print or set the mode: READWRITE, READONLY or IMPORT.
    Mode(Setting),
    /// Copy every schema from another registry, with its ID and version.
    Import(import::Arguments),
}

#[derive(Debug, clap::Args)]
struct Candidate {
    /// The subject, such as orders-value for the values of the topic orders.
    subject: String,
    /// An .avsc, .proto or .json file. It may also hold the body of a request, or the output of `get --output json`.
    file: PathBuf,
    /// avro, protobuf or json [default: by the file's content or extension]
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<Format>,
    /// A schema that this one refers to, by its Avro name, import path or $ref URL. VERSION may be latest. May be repeated.
    #[arg(long, value_name = "NAME=SUBJECT:VERSION", value_parser = reference)]
    reference: Vec<Reference>,
    /// A directory with the imports of a .proto file, which are registered too [default: the file's, and those above it]
    #[arg(short = 'I', long, value_name = "DIR")]
    proto_path: Vec<PathBuf>,
    /// Sort and qualify the schema's text first.
    #[arg(long)]
    normalize: bool,
}

#[derive(Debug, clap::Args)]
struct Setting {
    /// The subject [default: the whole registry]
    subject: Option<String>,
    /// The new value.
    #[arg(long, value_name = "VALUE")]
    set: Option<String>,
}

fn reference(text: &str) -> std::result::Result<Reference, &'static str> {
    let parts = text.split_once('=').and_then(|(name, target)| Some((name, target.rsplit_once(':')?)));
    let parsed =
        parts.and_then(|(name, (subject, version))| Some((name, subject, if version == "latest" { -1 } else { version.parse().ok()? })));
    parsed
        .map(|(name, subject, version)| Reference { name: name.to_owned(), subject: subject.to_owned(), version })
        .ok_or("expected NAME=SUBJECT:VERSION")
}

pub(crate) async fn run(Arguments { connection, address, command }: Arguments, context: &mut Context) -> Result<()> {
    // The target is a registry, which the cluster's address would not name.
    context.announces_target = false;
    let settings = connection.settings(context, &[])?;
    let client = client(&address, &settings, context).await?;
    match command {
        Command::List { subject, deleted, output } => list(&client, subject.as_deref(), deleted, &output, context)?,
        Command::Get { subject, number, id, output } => {
            let entry = match (subject, id) {
                (Some(subject), _) => {
                    get(&client, &["subjects", &subject, "versions", number.as_deref().unwrap_or("latest")], number.is_some())
                }
                (None, id) => get(&client, &["schemas", "ids", &id.unwrap_or_default().to_string()], false),
            }?;
            if output.is_json() { context.json(&entry) } else { outln!(context, "{}", text(&entry["schema"]).trim_end()) }
        }
        Command::Register(candidate) => candidate.register(&client, context)?,
        Command::Check(candidate) => candidate.check(&client, context)?,
        Command::Delete { subject, number, permanent } => {
            let path: Vec<&str> = ["subjects", &subject].into_iter().chain(number.iter().flat_map(|number| ["versions", number])).collect();
            let deleted = client.request(Method::DELETE, &path, &[("permanent", flag(permanent))], None).map_err(failure)?;
            let numbers = crate::arguments::join(deleted.as_array().map_or(std::slice::from_ref(&deleted), Vec::as_slice), ", ");
            outln!(context, "{} version {numbers} of {subject}.", if permanent { "Erased" } else { "Soft-deleted" });
        }
        Command::Compatibility(setting) => setting.apply(&client, "config", ["compatibility", "compatibilityLevel"], context)?,
        Command::Mode(setting) => setting.apply(&client, "mode", ["mode", "mode"], context)?,
        Command::Import(arguments) => import::run(&arguments, &client, context)?,
    }
    Ok(())
}

fn flag(is_set: bool) -> &'static str {
    if is_set { "true" } else { "false" }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn get(client: &RegistryClient, path: &[&str], includes_deleted: bool) -> Result<Value> {
    client.request(Method::GET, path, &[("deleted", flag(includes_deleted))], None).map_err(failure)
}

fn list(client: &RegistryClient, subject: Option<&str>, includes_deleted: bool, output: &Output, context: &mut Context) -> Result<()> {
    let Some(subject) = subject else {
        let subjects = get(client, &["subjects"], includes_deleted)?;
        if output.is_json() {
            context.json(&subjects)
        } else {
            items(&subjects).iter().for_each(|it| outln!(context, "{}", text(it)))
        }
        return Ok(());
    };
    let numbers = get(client, &["subjects", subject, "versions"], includes_deleted)?;
    let entries =
        items(&numbers).iter().map(|number| get(client, &["subjects", subject, "versions", &number.to_string()], includes_deleted));
    let entries = entries.collect::<Result<Vec<_>>>()?;
    let mut table = Table::new(&[("VERSION", 8), ("ID", 8), ("TYPE", 9), ("DELETED", 0)]).only_if(includes_deleted, &["DELETED"]);
    for entry in &entries {
        table.row(&[&entry["version"], &entry["id"], &entry["schemaType"].as_str().unwrap_or("AVRO"), &(entry["deleted"] == true)]);
    }
    if output.is_json() {
        context.json(&entries.into())
    } else {
        table.print(context)
    }
    Ok(())
}

impl Candidate {
    /// Passes the imports to `destination`.
    fn definition(&self, destination: &mut dyn Destination) -> Result<Definition> {
        let mut definition = definition(&self.file, self.kind)?;
        definition.references.retain(|own| self.reference.iter().all(|given| given.name != own.name));
        definition.references.extend_from_slice(&self.reference);
        Imports::new(destination).resolve(&self.subject, &mut definition, &self.file, &self.proto_path)?;
        Ok(definition)
    }

    fn register(&self, client: &RegistryClient, context: &mut Context) -> Result<()> {
        let subject = &self.subject;
        let definition = json!(self.definition(&mut Registrar { client, context })?);
        let query = [("normalize", flag(self.normalize)), ("verbose", "true")];
        let registered = client.request(Method::POST, &["subjects", subject, "versions"], &query, Some(&definition)).map_err(failure)?;
        let version = registered["version"].as_i64().and_then(|number| i32::try_from(number).ok());
        let place = version.map(|number| format!(" as version {number}")).unwrap_or_default();
        outln!(context, "{subject} has the schema with ID {}{place}.", registered["id"]);
        // The registration has succeeded, even if this login cannot list the versions.
        if let (Some(version), Ok(mut later)) = (version, client.versions(subject)) {
            later.retain(|number| *number > version);
            subjects::superseded(subject, version, &later).into_iter().for_each(|warning| context.warn(warning));
        }
        Ok(())
    }

    fn check(&self, client: &RegistryClient, context: &mut Context) -> Result<()> {
        let subject = &self.subject;
        let mut forecast = Forecast::new(client, BTreeMap::new());
        let definition = self.definition(&mut forecast)?;
        for import in forecast.steps().iter().filter(|step| step.is_new()) {
            if let Verdict::Incompatible { reasons } = &import.verdict {
                return rejected(format!("the import {} is incompatible with its subject{}", import.subject, subjects::indented(reasons)));
            }
            context.note(format!("The import {} would be registered as version {}.", import.subject, import.version));
        }
        let step = forecast.add(subject, definition, self.normalize)?;
        match &step.verdict {
            Verdict::Incompatible { reasons } => {
                return rejected(format!("the schema is incompatible with {subject}{}", subjects::indented(reasons)));
            }
            // Registering it again changes nothing, however it compares with the latest version.
            Verdict::Known { later } if let Some(warning) = subjects::superseded(subject, step.version, later) => {
                outln!(context, "{subject} has the schema already, as version {}.", step.version);
                context.warn(warning);
            }
            Verdict::Known { .. } | Verdict::Compatible => outln!(context, "The schema is compatible with {subject}."),
            Verdict::First => {
                outln!(context, "The schema is compatible with {subject}.");
                context.warn(format!("the subject {subject} does not exist, so the schema was compared with nothing"));
            }
        }
        // Not an error, because a pipeline may lift the mode between its check and its registration.
        for step in forecast.steps().iter().filter(|step| step.is_new()) {
            if let Some(obstacle) = subjects::mode_obstacle(client, &step.subject)? {
                context.warn(format!("{}: {obstacle}", step.subject));
            }
        }
        Ok(())
    }
}

impl Setting {
    /// `members` are the setting's names in a PUT and in a GET.
    fn apply(&self, client: &RegistryClient, route: &str, [written, read]: [&str; 2], context: &mut Context) -> Result<()> {
        let path: Vec<&str> = [route].into_iter().chain(self.subject.as_deref()).collect();
        if let Some(value) = &self.set {
            client.request(Method::PUT, &path, &[], Some(&json!({ written: value.to_uppercase() }))).map_err(failure)?;
        }
        let current = client.request(Method::GET, &path, &[("defaultToGlobal", "true")], None).map_err(failure)?;
        outln!(context, "{}", text(&current[read]));
        Ok(())
    }
}
