//! The differences between declared connectors and those of a Connect worker, and the table of each for an export.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use milena_admin::connectors::{HIDDEN, hide_secrets};
use milena_http::client::Method;
use milena_operations::changes::connectors::{Config, Slot, restore_secrets};
use milena_support::{ByInsert, CollectByInsert};
use regex::Regex;
use serde_json::{Value, json};

use super::Purpose;
use super::connectors::{DeclaredConnector, DeclaredConnectors, State};
use super::export::{key, quoted};
use crate::commands::connectors::rest::{Worker, segment};
use crate::commands::connectors::texts;
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::table::printable;

/// A value whose secret stays on the worker.
static PLACEHOLDER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(?:Basic |Bearer |Token |[\w.-]+:)?\$\{[\w.-]+:[^}]*\}$").expect("the pattern is valid"));

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct WorkerAddress {
    /// A Connect worker [default: the client option connect.url, or with local brokers http://127.0.0.1:8083]
    #[arg(long, value_name = "URL")]
    connect_url: Option<String>,
}

#[derive(Default)]
pub(crate) struct ConnectorPlan {
    pub(crate) changes: Vec<String>,
    pub(crate) problems: Vec<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) notes: Vec<String>,
    pub(crate) deletion_count: usize,
    /// `None` for a declaration without connectors.
    worker: Option<Worker>,
    calls: Vec<Call>,
}

struct Call {
    connector: String,
    method: Method,
    path: String,
    body: Option<Value>,
}

struct Existing {
    options: Config,
    /// `None` if a Java worker's status hides it.
    state: Option<State>,
}

impl WorkerAddress {
    async fn open(&self, settings: &Settings, context: &mut Context) -> Result<Worker> {
        let worker = Worker::new("--connect-url", self.connect_url.as_deref(), settings, context)?;
        if self.connect_url.is_none() {
            context.note(format!("Connect: {}", worker.url));
            worker.check_guess(settings, true).await?;
        }
        // Its list of connectors may be out of date.
        worker.fault().map_or(Ok(worker), rejected)
    }
}

impl ConnectorPlan {
    pub(crate) async fn new(
        declared: &DeclaredConnectors,
        address: &WorkerAddress,
        settings: &Settings,
        purpose: Purpose,
        context: &mut Context,
    ) -> Result<Self> {
        let mut plan = Self::default();
        if declared.is_empty() {
            return Ok(plan);
        }
        let worker = address.open(settings, context).await?;
        let existing = list(&worker)?;
        let is_pruned = |name: &String| declared.claim(name).is_some() && !declared.by_name.contains_key(name);
        // First, because a renamed connector needs the slot or the files of its predecessor.
        for name in existing.keys().filter(|name| is_pruned(name)) {
            plan.changes.push(format!("delete connector {} (keeps its offsets)", printable(name)));
            plan.call(name, Method::DELETE, "", None);
            plan.deletion_count += 1;
        }
        for (name, connector) in &declared.by_name {
            plan.add(&worker, name, connector, existing.get(name), purpose)?;
        }
        let untouched = existing.iter().filter(|(name, _)| !is_pruned(name) && !declared.by_name.contains_key(*name));
        let remaining = untouched.map(|(_, it)| &it.options).chain(declared.by_name.values().map(|it| &it.options));
        let used = Vec::from_iter(remaining.filter_map(Slot::of));
        for (name, connector) in &existing {
            let left = Slot::of(&connector.options).filter(|slot| !used.contains(slot));
            plan.warnings.extend(left.map(|slot| format!("connector {}: {}", printable(name), slot.reminder())));
        }
        Ok(Self { worker: Some(worker), ..plan })
    }

    pub(crate) fn execute(&self) -> Result<()> {
        let Some(worker) = &self.worker else { return Ok(()) };
        for Call { connector, method, path, body } in &self.calls {
            let response = worker.call(method.clone(), path, body.as_ref());
            response.map_err(|failure| Failure::Rejected(format!("connector {}: {failure}", printable(connector))))?;
        }
        Ok(())
    }

    fn add(&mut self, worker: &Worker, name: &str, declared: &DeclaredConnector, old: Option<&Existing>, purpose: Purpose) -> Result<()> {
        let remark = |text: String| format!("{}: connector {name}: {}", declared.origin, printable(text));
        let mut options = declared.options.clone();
        let stored = json!(old.map(|old| &old.options));
        if let Err(failure) = restore_secrets(&mut options, &stored) {
            self.problems.push(remark(failure.to_string()));
            return Ok(());
        }
        let is_changed = old.is_none_or(|old| old.options != options);
        if is_changed || purpose == Purpose::Preview {
            // An outage of an unchanged connector's database must not hold up the other changes.
            let objections = if is_changed { &mut self.problems } else { &mut self.warnings };
            objections.extend(validate(worker, &options)?.into_iter().map(remark));
            let review = worker.review(&options, &stored);
            self.problems.extend(review.refusals.into_iter().map(remark));
            self.warnings.extend(review.warnings.into_iter().map(remark));
        }
        let Some(old) = old else {
            let state = declared.state.filter(|state| *state != State::Running);
            let details = state.map(|state| format!(", {}", state.name())).unwrap_or_default();
            self.changes.push(format!("create connector {name} ({}{details})", printable(&options["connector.class"])));
            let mut body = json!({ "name": name, "config": options });
            if let Some(state) = state {
                body["initial_state"] = state.name().to_uppercase().into();
            }
            self.calls.push(Call { connector: name.to_owned(), method: Method::POST, path: "/connectors".to_owned(), body: Some(body) });
            return Ok(());
        };
        if let (None, Some(state @ (State::Paused | State::Stopped))) = (declared.state, old.state) {
            self.notes.push(remark(format!("it stays {}; to resume it, declare state = \"running\"", state.name())));
        }
        // A connector runs with neither the old options after it was to halt, nor the new ones.
        let state = declared.state.filter(|state| old.state != Some(*state));
        self.set_state(name, state.filter(|state| *state != State::Running));
        if is_changed {
            self.changes.extend(differences(worker, &old.options, &options).map(|change| format!("change connector {name} {change}")));
            self.call(name, Method::PUT, "/config", Some(json!(options)));
        }
        self.set_state(name, state.filter(|state| *state == State::Running));
        Ok(())
    }

    fn set_state(&mut self, name: &str, state: Option<State>) {
        let Some(verb) = state.map(State::verb) else { return };
        self.changes.push(format!("{verb} connector {name}"));
        self.call(name, Method::PUT, &format!("/{verb}"), None);
    }

    fn call(&mut self, name: &str, method: Method, route: &str, body: Option<Value>) {
        self.calls.push(Call { connector: name.to_owned(), method, path: format!("/connectors/{}{route}", segment(name)), body });
    }
}

/// Returns the lines of a TOML file.
pub(crate) async fn export(address: &WorkerAddress, settings: &Settings, context: &mut Context) -> Result<Vec<String>> {
    let worker = address.open(settings, context).await?;
    let mut lines =
        vec![String::new(), format!("# The value {HIDDEN} keeps the stored secret. Replace it by a config provider's placeholder.")];
    lines.push("[connectors]".to_owned());
    for (name, connector) in list(&worker)? {
        lines.extend([String::new(), format!("[connectors.{}]", key(&name))]);
        lines.extend(connector.state.map(|state| format!("state = {}", quoted(state.name()))));
        let options = shown(&worker, &connector.options).into_iter().filter(|(option, _)| option != "name");
        lines.extend(options.map(|(option, value)| format!("{} = {}", key(&option), quoted(&value))));
    }
    Ok(lines)
}

fn list(worker: &Worker) -> Result<BTreeMap<String, Existing>> {
    let Value::Object(expanded) = worker.get("/connectors?expand=info&expand=status&expand=target")? else {
        return rejected("Connect did not return its connectors; it must be version 2.3 or later");
    };
    let existing = |parts: &Value| Existing {
        options: texts(&parts["info"]["config"]).unwrap_or_default(),
        state: parts["target"].as_str().or(parts["status"]["connector"]["state"].as_str()).and_then(State::parse),
    };
    Ok(expanded.iter().map(|(name, parts)| (name.clone(), existing(parts))).collect_by_insert())
}

/// What the worker objects to. It also contacts the connector's database.
fn validate(worker: &Worker, options: &Config) -> Result<Vec<String>> {
    let path = format!("/connector-plugins/{}/config/validate", segment(options["connector.class"].trim()));
    let response = match worker.call(Method::PUT, &path, Some(&json!(options))) {
        Err(Failure::Rejected(problem)) => return Ok(vec![problem]),
        response => response?,
    };
    let errors = response["configs"].as_array().into_iter().flatten().filter_map(|option| option["value"]["errors"].as_array()).flatten();
    // A message can quote a value that the worker does not take for a secret.
    let visible = shown(worker, options);
    let secrets = || options.iter().filter(|(option, value)| visible[*option] != **value).map(|(_, value)| value.as_str());
    Ok(errors.filter_map(Value::as_str).map(|error| milena_config::providers::redact(error, secrets())).collect())
}

fn differences(worker: &Worker, old: &Config, new: &Config) -> impl Iterator<Item = String> {
    let (before, after) = (shown(worker, old), shown(worker, new));
    let changed = old.keys().chain(new.keys()).filter(|option| old.get(*option) != new.get(*option));
    BTreeSet::by_insert(changed.cloned()).into_iter().map(move |option| {
        let text = |options: &Config| printable(options.get(&option).map_or("(unset)", String::as_str));
        format!("{}: {} -> {}", printable(&option), text(&before), text(&after))
    })
}

/// `options` without their secrets.
fn shown(worker: &Worker, options: &Config) -> Config {
    let mut hidden = json!(options);
    hide_secrets(&mut hidden, &options.get("connector.class").map(|class| worker.definitions(class)).unwrap_or_default());
    let mut shown = texts(&hidden).unwrap_or_default();
    shown.extend(options.clone().into_iter().filter(|(_, value)| PLACEHOLDER.is_match(value)));
    shown
}
