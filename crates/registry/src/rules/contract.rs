//! The metadata and rules of data contracts. The registry stores, inherits and merges them; serializers run the rules.

use std::collections::HashSet;

use milena_schema::comparison::effective_metadata;
use milena_schema::{Definition, Metadata, RULE_LISTS};
use serde_json::{Value, json};

use super::Rules;
use crate::failure::{Code, Result};
use crate::state::Members;

/// The settings that add to the metadata and rules of every new version.
pub(super) const METADATA_SETTINGS: [&str; 2] = ["defaultMetadata", "overrideMetadata"];
pub(super) const RULE_SETTINGS: [&str; 2] = ["defaultRuleSet", "overrideRuleSet"];
/// The property in which Confluent's registry repeats a version's number.
const VERSION: &str = "confluent:version";
const MAX_NAME_CHARS: usize = 64;
const TEXT_MEMBERS: [&str; 8] = ["name", "doc", "kind", "mode", "type", "expr", "onSuccess", "onFailure"];

impl Rules<'_> {
    pub(super) fn has_contract_settings(&self, subject: &str) -> bool {
        METADATA_SETTINGS.iter().chain(&RULE_SETTINGS).any(|name| self.inherited(subject, name).is_some())
    }

    /// Gives `definition` the metadata and rules that it has as version `number`: the defaults, then its own or else those of the
    /// latest version, then the overrides.
    pub(super) fn complete_contract(&self, subject: &str, number: i32, definition: &mut Definition) -> Result<()> {
        let latest = self.state.live_versions(subject).next_back().map(|version| &version.stored.definition);
        let inherited_metadata = || {
            let mut metadata = latest?.metadata.clone()?;
            metadata.properties.iter_mut().filter_map(|it| it.get_mut(VERSION)).for_each(|value| *value = number.to_string());
            Some(metadata)
        };
        let [default, last] = METADATA_SETTINGS.map(|name| self.inherited(subject, name).map(|it| metadata(name, it)).transpose());
        definition.metadata = effective_metadata([default?, last?], definition.metadata.take(), inherited_metadata());

        let [default, last] = RULE_SETTINGS.map(|name| self.inherited(subject, name).cloned());
        let inherited_rules = latest.and_then(|latest| latest.rule_set.clone());
        // An empty rule set is stored only to end the inheritance.
        let own = definition.rule_set.take().filter(|own| inherited_rules.is_some() || has_rules(own)).or(inherited_rules);
        definition.rule_set = [default, own.map(|own| *own), last].into_iter().flatten().reduce(merge_rules).map(Box::new);
        Ok(())
    }
}

/// Whether `stored` has the metadata and the rules of `wanted`, as far as that has any.
pub(super) fn matches(wanted: &Definition, stored: &Definition) -> bool {
    let comparable = |metadata: Option<&Metadata>| {
        let mut metadata = metadata.cloned().unwrap_or_default();
        metadata.properties.iter_mut().for_each(|properties| drop(properties.remove(VERSION)));
        (metadata.tags.unwrap_or_default(), metadata.properties.unwrap_or_default(), metadata.sensitive.unwrap_or_default())
    };
    let rules = |definition: &Definition| canonical(definition.rule_set.as_deref().unwrap_or(&Value::Null));
    (wanted.metadata.is_none() || comparable(wanted.metadata.as_deref()) == comparable(stored.metadata.as_deref()))
        && (wanted.rule_set.is_none() || rules(wanted) == rules(stored))
}

pub(super) fn metadata(setting: &str, value: &Value) -> Result<Box<Metadata>> {
    serde_json::from_value(value.clone()).map_err(|error| Code::InvalidConfig.because(format_args!("Invalid {setting}: {error}")))
}

fn rules_in<'a>(rule_set: &'a Value, list: &str) -> &'a [Value] {
    rule_set[list].as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn has_rules(rule_set: &Value) -> bool {
    RULE_LISTS.iter().any(|list| !rules_in(rule_set, list).is_empty())
}

/// An added rule replaces the one with its name.
fn merge_rules(base: Value, added: Value) -> Value {
    let mut merged: Members = [&base, &added].into_iter().filter_map(Value::as_object).flat_map(Members::clone).collect();
    for list in RULE_LISTS {
        let (old, new) = (rules_in(&base, list), rules_in(&added, list));
        let kept = old.iter().filter(|rule| new.iter().all(|other| other["name"] != rule["name"]));
        merged.insert(list.to_owned(), kept.chain(new).cloned().collect());
    }
    canonical(&merged.into())
}

/// As Confluent's registry stores it: with the defaults of each rule, with sorted tags, and without empty members.
fn canonical(rule_set: &Value) -> Value {
    let filled = |object: &Value| -> Members {
        let is_filled = |value: &Value| ![Value::Null, json!(""), json!([]), json!({})].contains(value);
        object
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(_, value)| is_filled(value))
            .map(|(name, it)| (name.clone(), it.clone()))
            .collect()
    };
    let mut members = filled(rule_set);
    for rule in members.values_mut().filter_map(Value::as_array_mut).flatten() {
        let mut own = filled(rule);
        for (name, default) in [("kind", json!("TRANSFORM")), ("mode", json!("WRITEREAD")), ("disabled", json!(false))] {
            own.entry(name).or_insert(default);
        }
        if let Some(Value::Array(tags)) = own.get_mut("tags") {
            tags.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
            tags.dedup();
        }
        *rule = own.into();
    }
    members.into()
}

/// Returns the canonical form, or why serializers could not read the rule set.
pub(super) fn checked(rule_set: &Value) -> std::result::Result<Value, String> {
    let (members, mut names) = (rule_set.as_object().ok_or("expected an object")?, HashSet::new());
    if let Some((name, _)) = members.iter().find(|(name, it)| it.is_array() != RULE_LISTS.contains(&name.as_str()) && !it.is_null()) {
        return Err(format!("{name} is unknown or malformed; the lists of rules are {}", RULE_LISTS.join(", ")));
    }
    let rule_set = canonical(rule_set);
    for list in RULE_LISTS {
        for rule in rules_in(&rule_set, list) {
            let name = rule["name"].as_str().unwrap_or_default();
            check_rule(rule, name, list).map_err(|problem| format!("the rule {name:?} in {list} {problem}"))?;
            if !names.insert(name) {
                return Err(format!("two rules have the name {name:?}"));
            }
        }
    }
    Ok(rule_set)
}

fn check_rule(rule: &Value, name: &str, list: &str) -> std::result::Result<(), String> {
    let is_name = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|it| it.is_alphanumeric() || "_-".contains(it))
        && name.chars().count() <= MAX_NAME_CHARS;
    let modes = if list == "migrationRules" { ["UPGRADE", "DOWNGRADE", "UPDOWN"] } else { ["WRITE", "READ", "WRITEREAD"] };
    let is_typed = TEXT_MEMBERS.iter().all(|member| rule.get(member).is_none_or(Value::is_string))
        && rule.get("tags").is_none_or(|tags| tags.as_array().is_some_and(|tags| tags.iter().all(Value::is_string)))
        && rule.get("params").is_none_or(|params| params.as_object().is_some_and(|params| params.values().all(Value::is_string)))
        && rule["disabled"].is_boolean();
    Err(match () {
        () if !is_name => format!("needs a name of at most {MAX_NAME_CHARS} letters, digits, _ and -, which starts with a letter or _"),
        () if !is_typed => "has a member of the wrong type; disabled is a boolean, and all others hold strings".to_owned(),
        () if rule["type"].is_null() => "needs a type, such as CEL".to_owned(),
        () if rule["kind"] != "TRANSFORM" && rule["kind"] != "CONDITION" => "needs the kind TRANSFORM or CONDITION".to_owned(),
        () if !modes.iter().any(|mode| rule["mode"] == *mode) => format!("needs one of the modes {}", modes.join(", ")),
        () => return Ok(()),
    })
}
