//! Configs and modes. Each setting comes from the subject, else its context, else the global scope.

use std::borrow::Cow;

use milena_schema::Policy;
use milena_schema::level::Level;
use serde_json::{Value, json};

use super::contract::{self, METADATA_SETTINGS, RULE_SETTINGS};
use super::{Change, Rules, subject_not_found};
use crate::failure::{Code, Result};
use crate::record::{Key, Record};
use crate::state::{Members, State};
use crate::subject::{self, GLOBAL, context_of};

const LEVEL: &str = "compatibilityLevel";
/// Confluent's settings that would change what is stored or allowed, and that this registry does not implement.
const UNSUPPORTED: [&str; 1] = ["validateFields"];
const MAX_STORED_BYTES: &str = "maxStoredBytes";
const DEFAULT_MAX_STORED_BYTES: u64 = 64 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    ReadWrite,
    ReadOnly,
    Import,
}

pub(crate) fn parse_level(text: &str) -> Result<Level> {
    let invalid =
        || Code::InvalidConfig.because(format_args!("Invalid compatibility level {text:?}: use one of {}", Level::NAMES.join(", ")));
    Level::parse(text).ok_or_else(invalid)
}

/// The subject that requests for `subject` go to. An alias of an alias is not followed.
pub(crate) fn alias_target<'a>(state: &State, subject: &'a str) -> Cow<'a, str> {
    let alias = state.configs.get(subject).and_then(|config| config.get("alias")?.as_str()).filter(|alias| !alias.is_empty());
    alias.map_or(subject.into(), |alias| subject::qualify(context_of(subject), alias).into())
}

fn scopes(scope: &str) -> [&str; 3] {
    [scope, context_of(scope), GLOBAL]
}

/// The default context always has settings; other scopes have them only if they were set.
fn has_defaults(scope: &str) -> bool {
    scope.is_empty() || scope == GLOBAL
}

fn with_subject(mut members: Members, scope: &str) -> Members {
    members.extend((!scope.is_empty()).then(|| ("subject".to_owned(), scope.into())));
    members
}

/// A setting under its stored name, or `None` for a member that is ignored.
fn setting(scope: &str, name: &str, value: &Value) -> Result<Option<(String, Value)>> {
    let invalid = |expected: &str| Code::InvalidConfig.because(format_args!("Invalid {name}: {expected}"));
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_uppercase);
    let stored = match name {
        _ if value.is_null() => return Ok(None),
        "compatibility" | LEVEL => return Ok(Some((LEVEL.to_owned(), parse_level(&text)?.name().into()))),
        "normalize" | "validateNewSchemas" => text.to_lowercase().parse::<bool>().map_err(|_| invalid("expected true or false"))?.into(),
        "compatibilityGroup" => value.as_str().ok_or_else(|| invalid("expected the name of a metadata property"))?.into(),
        _ if METADATA_SETTINGS.contains(&name) => json!(contract::metadata(name, value)?),
        _ if RULE_SETTINGS.contains(&name) => contract::checked(value).map_err(|problem| invalid(&problem))?,
        MAX_STORED_BYTES if !scope.is_empty() => return Err(invalid("only the registry as a whole can have it; use PUT /config")),
        MAX_STORED_BYTES => text.parse::<u64>().map_err(|_| invalid("expected a number of bytes"))?.into(),
        "compatibilityPolicy" if text == "STRICT" || text == "LENIENT" => text.into(),
        "compatibilityPolicy" => return Err(invalid("expected STRICT or LENIENT")),
        "alias" if subject::split(scope).1.is_empty() => return Err(invalid("only a subject can have one")),
        "alias" => {
            value.as_str().ok_or_else(|| invalid("expected a subject")).and_then(|it| subject::check_scope(it).map(|()| value.clone()))?
        }
        _ if UNSUPPORTED.contains(&name) && *value != false => return Err(invalid("this registry does not support the setting")),
        _ => return Ok(None),
    };
    Ok(Some((name.to_owned(), stored)))
}

impl Rules<'_> {
    pub(super) fn inherited(&self, scope: &str, name: &str) -> Option<&Value> {
        scopes(scope).into_iter().find_map(|scope| self.state.configs.get(scope)?.get(name))
    }

    pub(super) fn level(&self, scope: &str) -> Result<Level> {
        self.inherited(scope, LEVEL).map_or(Ok(self.default_level), |name| parse_level(name.as_str().unwrap_or_default()))
    }

    pub(super) fn normalizes(&self, subject: &str) -> bool {
        self.inherited(subject, "normalize").is_some_and(|value| *value == true)
    }

    pub(super) fn validates_new_schemas(&self, subject: &str) -> bool {
        self.inherited(subject, "validateNewSchemas").is_none_or(|value| *value != false)
    }

    /// Every node keeps all schemas in memory, so their total is limited.
    pub(super) fn check_space(&self, added_bytes: usize) -> Result<()> {
        let limit = self.inherited("", MAX_STORED_BYTES).and_then(Value::as_u64).unwrap_or(DEFAULT_MAX_STORED_BYTES);
        if (self.state.stored_bytes + added_bytes) as u64 <= limit {
            return Ok(());
        }
        let remedy = format_args!("delete some permanently, or raise {MAX_STORED_BYTES} with PUT /config");
        Err(Code::TooLarge.because(format_args!("The registry's schemas would have more than {limit} bytes; {remedy}")))
    }

    pub(super) fn policy(&self, subject: &str) -> Policy {
        if self.inherited(subject, "compatibilityPolicy").is_some_and(|name| name == "LENIENT") { Policy::Lenient } else { Policy::Strict }
    }

    /// Refuses a new version if another registry has stored a setting for it that would be ignored here.
    pub(super) fn check_settings_supported(&self, subject: &str) -> Result<()> {
        match UNSUPPORTED.into_iter().find(|name| self.inherited(subject, name).is_some_and(|value| *value != false)) {
            Some(name) => Err(Code::NotPermitted.because(format_args!(
                "The config of subject {subject} or its context has {name}, which this registry does not support; delete that config and set it again"
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn config(&self, scope: &str, inherits: bool) -> Result<Value> {
        let own = self.state.configs.get(scope);
        if own.is_none() && !inherits && !has_defaults(scope) {
            return Err(
                Code::ConfigNotFound.because(format_args!("Subject '{scope}' does not have subject-level compatibility configured"))
            );
        }
        let sources = scopes(scope).into_iter().take(if inherits { 3 } else { 1 }).rev().filter_map(|scope| self.state.configs.get(scope));
        let mut members: Members = sources.flat_map(Members::clone).collect();
        members.entry(LEVEL).or_insert(self.level(scope).unwrap_or(self.default_level).name().into());
        Ok(members.into())
    }

    pub(crate) fn update_config(&self, scope: &str, request: &Members) -> Result<Change> {
        subject::check_scope(scope)?;
        let given: Members = request.iter().filter_map(|(name, value)| setting(scope, name, value).transpose()).collect::<Result<_>>()?;
        if given.is_empty() {
            return Err(Code::InvalidConfig.because("The request has no known setting, such as compatibility, normalize or alias"));
        }
        self.check_writable(scope)?;
        match given.get("alias").and_then(Value::as_str) {
            Some("") => self.check_alias(scope, scope)?,
            Some(alias) => self.check_alias(scope, &subject::qualify(context_of(scope), alias))?,
            None => {}
        }
        let members = self.state.configs.get(scope).cloned().into_iter().flatten().chain(given.clone()).collect();
        let response =
            given.into_iter().map(|(name, value)| (if name == LEVEL { "compatibility".to_owned() } else { name }, value)).collect();
        Ok(Change { records: vec![Record::new(&Key::of_scope("CONFIG", scope), &with_subject(members, scope))], response })
    }

    pub(crate) fn delete_config(&self, scope: &str) -> Result<Change> {
        let response = self.config(scope, false).map_err(|_| subject_not_found(scope))?;
        self.check_writable(scope)?;
        self.check_alias(scope, scope)?;
        Ok(Change { records: self.state.tombstones(&Key::of_scope("CONFIG", scope)), response })
    }

    fn mode_name(&self, scope: &str) -> &str {
        let names = || scopes(scope).into_iter().filter_map(|scope| self.state.modes.get(scope)?.get("mode")?.as_str());
        names().find(|name| *name == "READONLY_OVERRIDE").or_else(|| names().next()).unwrap_or("READWRITE")
    }

    /// A mode that only another registry knows allows no change.
    pub(super) fn effective_mode(&self, scope: &str) -> Mode {
        match self.mode_name(scope) {
            "READWRITE" => Mode::ReadWrite,
            "IMPORT" => Mode::Import,
            _ => Mode::ReadOnly,
        }
    }

    pub(super) fn check_writable(&self, scope: &str) -> Result<()> {
        match self.effective_mode(scope) {
            Mode::ReadOnly => Err(Code::NotPermitted.because(format_args!("Subject {scope} is in read-only mode"))),
            Mode::ReadWrite | Mode::Import => Ok(()),
        }
    }

    pub(crate) fn mode(&self, scope: &str, inherits: bool) -> Result<Value> {
        match self.state.modes.get(scope) {
            _ if inherits => Ok(json!({ "mode": self.mode_name(scope) })),
            Some(own) => Ok(own.clone().into()),
            None if has_defaults(scope) => Ok(json!({ "mode": self.mode_name(scope) })),
            None => Err(Code::ModeNotFound.because(format_args!("Subject '{scope}' does not have subject-level mode configured"))),
        }
    }

    pub(crate) fn update_mode(&self, scope: &str, request: &Members, is_forced: bool) -> Result<Change> {
        subject::check_scope(scope)?;
        let name = request.get("mode").and_then(Value::as_str).unwrap_or_default().to_uppercase();
        if !["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"].contains(&name.as_str()) {
            return Err(Code::InvalidMode.because("Invalid mode: use READWRITE, READONLY, READONLY_OVERRIDE or IMPORT"));
        }
        let is_used = |subject: &str| scopes(subject).contains(&scope) && self.state.live_versions(subject).next().is_some();
        if name == "IMPORT" && !is_forced && self.effective_mode(scope) != Mode::Import && self.state.subjects().any(is_used) {
            return Err(Code::NotPermitted.because("Cannot import since found existing subjects; use force=true to import beside them"));
        }
        let members = Members::from_iter([("mode".to_owned(), name.into())]);
        Ok(Change {
            records: vec![Record::new(&Key::of_scope("MODE", scope), &with_subject(members.clone(), scope))],
            response: members.into(),
        })
    }

    pub(crate) fn delete_mode(&self, scope: &str) -> Result<Change> {
        let response = self.mode(scope, false).map_err(|_| subject_not_found(scope))?;
        Ok(Change { records: self.state.tombstones(&Key::of_scope("MODE", scope)), response })
    }
}
