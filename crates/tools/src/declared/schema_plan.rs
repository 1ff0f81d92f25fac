//! Compares declared schemas with a registry, and registers the new versions.

use std::collections::BTreeMap;

use milena_schema::client::{Method, RegistryClient};
use milena_schema::level::Level;
use serde_json::json;

pub(crate) use super::schema_export::export;
use super::schemas::{DeclaredSchema, DeclaredSchemas};
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::schemas::forecast::{Forecast, Step, Verdict};
use crate::schemas::imports::Imports;
use crate::schemas::{Address, client, failure, subjects};
use crate::table::printable;

/// The differences between the declared schemas and the registry.
#[derive(Default)]
pub(crate) struct SchemaPlan {
    /// `None` if no schema is declared.
    client: Option<RegistryClient>,
    levels: BTreeMap<String, Level>,
    /// The new versions. Each comes after those that it refers to.
    steps: Vec<Step>,
    /// One line for each change.
    pub(crate) changes: Vec<String>,
    /// Why the plan cannot be carried out.
    pub(crate) problems: Vec<String>,
    /// The subjects whose file is an earlier version than their latest.
    pub(crate) warnings: Vec<String>,
}

impl SchemaPlan {
    /// Needs no registry if nothing is declared.
    pub(crate) async fn new(declared: &DeclaredSchemas, address: &Address, settings: &Settings, context: &mut Context) -> Result<Self> {
        let mut plan = Self::default();
        if declared.is_empty() {
            return Ok(plan);
        }
        let client = client(address, settings, context).await?;
        // The first error ends the comparison, because an unreachable registry would repeat it for every subject.
        if let Err(problem) = plan.compare(&client, declared) {
            plan.problems.push(problem.to_string());
        }
        plan.client = Some(client);
        Ok(plan)
    }

    /// Stops at the first failure. The changes before it stay.
    pub(crate) fn execute(&self) -> Result<()> {
        let Some(client) = &self.client else { return Ok(()) };
        let about = |subject: &str, problem: Failure| Failure::Rejected(format!("schema {}: {problem}", printable(subject)));
        for (subject, level) in &self.levels {
            let config = json!({ "compatibility": level.name() });
            client.request(Method::PUT, &["config", subject], &[], Some(&config)).map_err(|error| about(subject, failure(error)))?;
        }
        // A version gets another number than in the plan if another client has registered one meanwhile.
        let mut numbers = BTreeMap::new();
        for step in &self.steps {
            let mut definition = step.definition.clone();
            for reference in &mut definition.references {
                let planned = (subjects::qualified(&step.subject, &reference.subject), reference.version);
                reference.version = numbers.get(&planned).copied().unwrap_or(reference.version);
            }
            let number = subjects::register(client, &step.subject, &definition).map_err(|problem| about(&step.subject, problem))?;
            numbers.insert((step.subject.clone(), step.version), number);
        }
        Ok(())
    }

    fn compare(&mut self, client: &RegistryClient, declared: &DeclaredSchemas) -> Result<()> {
        let remark = |subject: &str, text: &dyn std::fmt::Display| {
            let origin = declared.get(subject).map(|schema| format!("{}: ", schema.origin)).unwrap_or_default();
            format!("{origin}schema {}: {text}", printable(subject))
        };
        let about = |subject: &str, problem: Failure| Failure::Rejected(remark(subject, &problem));
        for (subject, schema) in declared {
            self.compare_level(client, subject, schema).map_err(|problem| about(subject, problem))?;
        }
        let mut forecast = Forecast::new(client, self.levels.clone());
        let mut imports = Imports::with_declared(&mut forecast, declared);
        for subject in declared.keys() {
            imports.put_declared(subject).map_err(|problem| about(subject, problem))?;
        }
        // A version cannot be deleted before those that refer to it, so their advice comes first.
        for step in forecast.steps().iter().rev().filter(|step| declared.contains_key(&step.subject)) {
            if let Verdict::Known { later } = &step.verdict {
                self.warnings.extend(subjects::superseded(&step.subject, step.version, later).map(|text| remark(&step.subject, &text)));
            }
        }
        for step in forecast.steps().iter().filter(|step| step.is_new()) {
            let level = forecast.level(&step.subject).map_err(|problem| about(&step.subject, problem))?;
            let verdict = match &step.verdict {
                Verdict::First | Verdict::Known { .. } => "nothing to compare with".to_owned(),
                Verdict::Compatible if level.compared_versions() == 0 => "not compared under NONE".to_owned(),
                Verdict::Compatible => format!("compatible under {}", level.name()),
                Verdict::Incompatible { reasons } => {
                    let problem = format!("the file is incompatible under {}{}", level.name(), subjects::indented(reasons));
                    self.problems.push(remark(&step.subject, &problem));
                    format!("incompatible under {}", level.name())
                }
            };
            self.changes.push(format!("register schema {} version {} ({verdict})", printable(&step.subject), step.version));
            self.steps.push(step.clone());
        }
        let registered = self.steps.iter().map(|step| &step.subject).filter(|subject| !self.levels.contains_key(*subject));
        for subject in self.levels.keys().chain(registered) {
            let obstacle = subjects::mode_obstacle(client, subject).map_err(|problem| about(subject, problem))?;
            self.problems.extend(obstacle.map(|text| remark(subject, &text)));
        }
        Ok(())
    }

    fn compare_level(&mut self, client: &RegistryClient, subject: &str, schema: &DeclaredSchema) -> Result<()> {
        let Some(wanted) = schema.compatibility.as_deref().and_then(Level::parse) else { return Ok(()) };
        let own = subjects::own_config(client, subject)?;
        if let Some(target) = own.alias() {
            return rejected(format!("it is an alias, so its level has no effect; declare {} instead", printable(target)));
        }
        if own.level() == Some(wanted) {
            return Ok(());
        }
        let current = match own.level() {
            Some(level) => level.name().to_owned(),
            None => format!("{} (default)", subjects::level(client, subject)?.name()),
        };
        self.changes.push(format!("alter schema {} compatibility: {current} -> {}", printable(subject), wanted.name()));
        self.levels.insert(subject.to_owned(), wanted);
        Ok(())
    }
}
