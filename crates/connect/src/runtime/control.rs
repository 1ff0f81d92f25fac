//! Creates, changes and deletes connectors by writing to the config topic.

use serde_json::Value as Json;
use tokio::sync::MutexGuard;

use super::Shared;
use super::setup::Setup;
use crate::config::properties_from_json;
use crate::migration::OutputRecord;
use crate::storage::configs::{Restart, Target, connector_entry, output_entry, restart_entry, target_entry, task_entries};
use crate::storage::statuses::status_entry;
use crate::storage::{Entry, Job};
use crate::{Error, ErrorKind, Properties};

/// Why a request about a connector was not carried out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Forbidden(String),
    #[error("{0} not found")]
    NotFound(String),
    #[error("Connector {0} already exists")]
    Exists(String),
    #[error(transparent)]
    Failed(Error),
}

/// The body of `POST /connectors`, or a standalone worker's connector file.
pub(crate) struct NewConnector {
    pub(crate) name: String,
    pub(crate) config: Properties,
    pub(crate) target: Option<Target>,
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        if error.kind() == ErrorKind::Config { Self::Invalid(error.to_string()) } else { Self::Failed(error) }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        if let Refusal::Failed(error) = refusal { error } else { Self::config(refusal) }
    }
}

impl NewConnector {
    pub(crate) fn from_json(json: &Json) -> Result<Self, Error> {
        let known = ["name", "config", "initial_state", "tasks", "type"];
        if let Some(field) = json.as_object().into_iter().flatten().map(|(field, _)| field).find(|field| !known.contains(&field.as_str())) {
            return Err(Error::config(format_args!("unknown field {field:?}: expected name, config and initial_state")));
        }
        let target = match json["initial_state"].as_str().map(str::to_uppercase).as_deref() {
            None if json["initial_state"].is_null() => None,
            Some("RUNNING") => Some(Target::Started),
            Some("PAUSED") => Some(Target::Paused),
            Some("STOPPED") => Some(Target::Stopped),
            _ => return Err(Error::config("initial_state must be RUNNING, PAUSED or STOPPED")),
        };
        Ok(Self {
            name: json["name"].as_str().unwrap_or_default().trim().to_owned(),
            config: properties_from_json(&json["config"])?,
            target,
        })
    }

    pub(crate) fn from_properties(mut config: Properties) -> Self {
        let name = config.remove("name").unwrap_or_default().trim().to_owned();
        Self { name, config, target: None }
    }
}

impl Shared {
    /// The connector's configuration, as of the last read of the config topic.
    pub(crate) fn connector_config(&self, name: &str) -> Result<Properties, Refusal> {
        let config = self.configs.read(|state| state.connectors.get(name).map(|connector| connector.config.clone()));
        config.ok_or_else(|| Refusal::NotFound(format!("Connector {name}")))
    }

    pub(crate) async fn create_connector(&self, NewConnector { name, config, target }: NewConnector) -> Result<(), Refusal> {
        let config = self.validated(&name, config).await?;
        let _turn = self.take_turn().await?;
        if self.connector_config(&name).is_ok() {
            return Err(Refusal::Exists(name));
        }
        Ok(self.configs.apply(&self.creation(&name, &config, target)).await?)
    }

    /// Creates or replaces a connector, and returns whether it was created. An unchanged configuration restarts nothing.
    pub(crate) async fn put_connector(&self, name: &str, config: Properties) -> Result<bool, Refusal> {
        let config = self.validated(name, config).await?;
        let _turn = self.take_turn().await?;
        let old = self.connector_config(name).ok();
        match &old {
            None => self.configs.apply(&self.creation(name, &config, None)).await?,
            Some(old) if *old != config => self.configs.apply(&[connector_entry(name, Some(&config))]).await?,
            Some(_) => {}
        }
        Ok(old.is_none())
    }

    /// A null in `patch` removes the option (KIP-477).
    pub(crate) async fn patch_connector(&self, name: &str, patch: &Json) -> Result<(), Refusal> {
        let _turn = self.take_turn().await?;
        let mut config = self.connector_config(name)?;
        config.retain(|option, _| patch.get(option).is_none());
        config.extend(properties_from_json(patch)?);
        Ok(self.configs.apply(&[connector_entry(name, Some(&self.validated(name, config).await?))]).await?)
    }

    /// Offsets are kept, as in Kafka. So is a pending migration, for a connector that is created again and continues at them.
    pub(crate) async fn delete_connector(&self, name: &str) -> Result<(), Refusal> {
        self.configs.read_to_end().await?;
        let mut entries = vec![connector_entry(name, None), target_entry(name, None)];
        entries.extend((!self.awaits_migration(name)).then(|| output_entry(name, None)));
        self.change(name, entries).await?;
        let entries: Vec<_> =
            self.statuses.read(|state| state.of(name).map(|(job, _)| status_entry(job, None)).chain(state.forget_topics(name)).collect());
        Ok(self.statuses.apply(&entries).await?)
    }

    pub(crate) async fn set_target(&self, name: &str, target: Target) -> Result<(), Refusal> {
        let mut entries = vec![target_entry(name, Some(target))];
        // The connector's worker would do this too, but it may be down.
        if target == Target::Stopped {
            entries.extend(task_entries(name, &[]));
        }
        self.change(name, entries).await
    }

    pub(crate) async fn restart(&self, name: &str, restart: Restart) -> Result<(), Refusal> {
        self.configs.read_to_end().await?;
        let job = Job::new(name, restart.task);
        if restart.task.is_some() && !self.configs.read(|state| state.has(&job)) {
            return Err(Refusal::NotFound(format!("Task {job}")));
        }
        self.change(name, vec![restart_entry(name, restart)]).await
    }

    pub(crate) async fn reset_topics(&self, name: &str) -> Result<(), Refusal> {
        self.require_flag("topic.tracking.enable")?;
        self.require_flag("topic.tracking.allow.reset")?;
        self.statuses.read_to_end().await?;
        Ok(self.statuses.apply(&self.statuses.read(|state| state.forget_topics(name))).await?)
    }

    pub(crate) fn require_flag(&self, option: &str) -> Result<(), Refusal> {
        if self.settings.config.flag(option) { Ok(()) } else { Err(Refusal::Forbidden(format!("the worker has {option}=false"))) }
    }

    pub(crate) async fn take_turn(&self) -> Result<MutexGuard<'_, ()>, Refusal> {
        let turn = self.control.lock().await;
        self.configs.read_to_end().await?;
        Ok(turn)
    }

    /// The connector's own record comes last, so that it does not start in between.
    fn creation(&self, name: &str, config: &Properties, target: Option<Target>) -> Vec<Entry> {
        let mut entries = vec![target_entry(name, target)];
        if !self.awaits_migration(name) {
            entries.push(output_entry(name, Some(OutputRecord::MIGRATED)));
        }
        entries.push(connector_entry(name, Some(config)));
        entries
    }

    fn awaits_migration(&self, name: &str) -> bool {
        self.configs.read(|state| state.output(name)).is_some_and(OutputRecord::is_pending)
    }

    /// Writes `entries` if the connector exists.
    async fn change(&self, name: &str, entries: Vec<Entry>) -> Result<(), Refusal> {
        let _turn = self.take_turn().await?;
        self.connector_config(name)?;
        Ok(self.configs.apply(&entries).await?)
    }

    /// Returns `config` with the name in it.
    async fn validated(&self, name: &str, mut config: Properties) -> Result<Properties, Refusal> {
        if config.entry("name".to_owned()).or_insert_with(|| name.to_owned()) != name {
            return Err(Refusal::Invalid(format!("the option name differs from the connector's name {name:?}")));
        }
        let setup = Setup::new(self, &config)?;
        if setup.name() != name {
            return Err(Refusal::Invalid("the name must not contain a placeholder".to_owned()));
        }
        let problems: Vec<String> = setup.validate(self).await.into_iter().map(|problem| problem.message).collect();
        if problems.is_empty() {
            Ok(config)
        } else {
            Err(Refusal::Invalid(format!("invalid connector configuration: {}", problems.join("; "))))
        }
    }
}
