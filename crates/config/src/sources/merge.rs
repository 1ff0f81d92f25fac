//! The options merged so far, and what has happened to each environment variable.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::Path;

use milena_support::CollectByInsert;

use super::{Notice, Refusal, SourceError, Sources, kafka_variables, synonyms};
use crate::environment::Names;
use crate::properties::Properties;
use crate::providers::Host;
use crate::{Warning, jvm};

pub(super) struct Merge<'a> {
    pub(super) properties: Properties,
    /// The environment, with each `NAME_FILE` variable replaced by `NAME`.
    pub(super) variables: BTreeMap<String, String>,
    pub(super) names: Names,
    pub(super) host: &'a dyn Host,
    pub(super) notices: &'a mut Vec<Notice>,
    /// The variables that lost to the file or to another Kafka variable.
    pub(super) overridden: Vec<Overridden>,
    /// What `--override` and `MILENA_*` set. They exist to replace other sources, so what they replace is not examined.
    explicit: Properties,
    /// The variables that have been applied or reported.
    handled: BTreeSet<String>,
    refusals: Vec<Refusal>,
    warnings: Vec<Warning>,
}

pub(super) struct Overridden {
    pub(super) variable: String,
    pub(super) name: String,
    pub(super) value: String,
}

impl<'a> Merge<'a> {
    /// Starts with `file`, `MILENA_*` and `--override`.
    pub(super) fn new(
        sources: &Sources<'_>,
        file: Properties,
        host: &'a dyn Host,
        notices: &'a mut Vec<Notice>,
    ) -> Result<Self, SourceError> {
        let mut given = file.clone();
        sources.apply_overrides(&mut given, &Names::new(&file, &[]))?;
        let mut merge = Self {
            properties: file,
            variables: sources.environment.iter().cloned().collect_by_insert(),
            names: Names::new(&given, sources.environment),
            host,
            notices,
            overridden: Vec::new(),
            explicit: Properties::default(),
            handled: BTreeSet::new(),
            refusals: Vec::new(),
            warnings: Vec::new(),
        };
        merge.read_file_variables();
        kafka_variables::ignore_empty_own(&mut merge);
        let environment = merge.environment();
        merge.warnings = Sources { environment: &environment, ..*sources }.apply_overrides(&mut merge.explicit, &merge.names)?;
        merge.explicit.iter().for_each(|(name, value)| merge.properties.set(name, value));
        Ok(merge)
    }

    pub(super) fn environment(&self) -> Vec<(String, String)> {
        self.variables.clone().into_iter().collect()
    }

    /// The value of a variable that is not blank.
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).filter(|value| !value.trim().is_empty()).cloned()
    }

    /// The trimmed value of an option that is not blank.
    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(str::trim).filter(|value| !value.is_empty())
    }

    /// Sets `name` for `variable`, unless a higher source has set it.
    pub(super) fn offer(&mut self, variable: &str, name: &str, value: &str) {
        self.offer_below(&self.properties.clone(), variable, name, value);
    }

    /// Sets `name` for `variable`, unless `higher` has it or a synonym.
    pub(super) fn offer_below(&mut self, higher: &Properties, variable: &str, name: &str, value: &str) {
        self.handled.insert(variable.to_owned());
        let (variable, name) = (variable.to_owned(), name.to_owned());
        let Some(by) = synonyms::find_set(higher, &name) else {
            self.properties.set(&name, value);
            return self.notices.push(Notice::VariableApplied { variable, name });
        };
        self.notices.push(Notice::VariableOverridden { variable: variable.clone(), by: by.to_owned() });
        if self.explicit.get(by).is_none() {
            self.overridden.push(Overridden { variable, name, value: value.to_owned() });
        }
    }

    pub(super) fn set_default(&mut self, name: &str, value: &str) {
        if synonyms::find_set(&self.properties, name).is_none() {
            self.properties.set(name, value);
        }
    }

    /// Notes that `variable` has been used, or that ignoring it needs no notice.
    pub(super) fn accept(&mut self, variable: &str) {
        self.handled.insert(variable.to_owned());
    }

    pub(super) fn ignore(&mut self, variable: &str, reason: &'static str) {
        self.accept(variable);
        self.notices.push(Notice::VariableIgnored { variable: variable.to_owned(), reason });
    }

    pub(super) fn refuse(&mut self, reason: impl Display) {
        self.refusals.push(Refusal(reason.to_string()));
    }

    /// The text of the file that `variable` names, without its final line breaks. A file that cannot be read is refused.
    pub(super) fn read_text(&mut self, variable: &str, path: &Path) -> Option<String> {
        self.accept(variable);
        let bytes = self.host.read(path).map_err(|error| error.to_string());
        let text = bytes.and_then(|bytes| crate::decode_text(&bytes).map_err(|error| error.to_string()));
        let text = text.map_err(|error| self.refuse(format_args!("{variable}: cannot read {}: {error}", path.display()))).ok()?;
        Some(text.trim_end_matches(['\r', '\n']).to_owned())
    }

    /// Reports the variables that nothing has used. Returns the options, and the warnings about `MILENA_*` variables.
    pub(super) fn finish(mut self) -> Result<(Properties, Vec<Warning>), Vec<Refusal>> {
        let unused = self.variables.keys().filter(|name| name.starts_with("KAFKA_") && !self.handled.contains(*name));
        for variable in unused.cloned().collect::<Vec<_>>() {
            let reason = match () {
                () if jvm::VARIABLES.contains(&variable.as_str()) => "none of its JVM flags sets an option",
                () if kafka_variables::is_image_variable(&variable) => "no listener needs it",
                () => "it is not a Kafka broker option",
            };
            self.ignore(&variable, reason);
        }
        if self.refusals.is_empty() { Ok((self.properties, self.warnings)) } else { Err(self.refusals) }
    }

    /// `NAME_FILE` supplies the security setting `NAME` from a file, and replaces it.
    fn read_file_variables(&mut self) {
        for (variable, path) in self.variables.clone() {
            let is_setting = |name: &str| kafka_variables::is_security(name, &self.names);
            let Some(name) = variable.strip_suffix("_FILE").filter(|name| is_setting(name) && !is_setting(&variable)) else { continue };
            self.variables.remove(&variable);
            if let Some(value) = Some(path.trim()).filter(|path| !path.is_empty()).and_then(|path| self.read_text(&variable, path.as_ref()))
            {
                self.variables.insert(name.to_owned(), value);
            }
        }
    }
}
