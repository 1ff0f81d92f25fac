//! Finds the IDs that the source of an import has used without listing them. Records may still name an erased ID, so the target must
//! not give it to another schema.

use std::collections::{BTreeMap, BTreeSet};

use milena_schema::ErrorKind;
use milena_schema::client::{Method, RegistryClient};
use milena_support::ByInsert;
use serde_json::json;

use super::super::{items, text};
use super::{Versions, context_of, scoped};
use crate::context::Context;
use crate::failure::{Result, rejected};
use crate::schemas::failure;

/// How many unlisted IDs are requested below the highest listed one, and again above it.
const MAX_PROBES: usize = 1000;
/// How many are requested above it if the source does not report its highest ID.
const BLIND_PROBES: i64 = 100;

/// By the prefix of the context, which is empty for the default one.
pub(super) type ByContext = BTreeMap<String, UsedIds>;

#[derive(Default)]
pub(super) struct UsedIds {
    listed: BTreeSet<i64>,
    /// `None` if the source does not report it.
    highest: Option<i64>,
}

impl UsedIds {
    pub(super) fn has_erased(&self, id: i64) -> bool {
        id <= self.highest.unwrap_or(self.last_listed()) && !self.listed.contains(&id)
    }

    fn last_listed(&self) -> i64 {
        self.listed.last().copied().unwrap_or(0)
    }
}

/// Covers every context of the source, including those without versions. Fails if one has schemas that the source did not list.
pub(super) fn survey(source: &RegistryClient, versions: &Versions) -> Result<ByContext> {
    let mut contexts = ByContext::by_insert([(String::new(), UsedIds::default())]);
    match source.request(Method::GET, &["contexts"], &[], None) {
        Ok(names) => {
            let named = items(&names).iter().map(text).filter(|name| !["", ".", ".__GLOBAL"].contains(name));
            contexts.extend(named.map(|name| (format!(":{name}:"), UsedIds::default())));
        }
        // This registry has no contexts.
        Err(error) if matches!(error.kind(), ErrorKind::Registry(404)) => {}
        Err(error) => return Err(failure(error)),
    }
    for ((subject, _), version) in versions {
        contexts.entry(context_of(subject).to_owned()).or_default().listed.insert(version.id);
    }
    for (scope, used) in &mut contexts {
        used.highest = highest_id(source, scope, used)?;
        check_unlisted(source, scope, used)?;
    }
    Ok(contexts)
}

pub(super) fn warn_of_unknown(contexts: &ByContext, context: &mut Context) {
    for (scope, _) in contexts.iter().filter(|(_, used)| used.highest.is_none()) {
        context.warn(format!(
            "the source does not report the highest ID that {} has used. If it has erased schemas there, keep new ones from getting \
             their IDs with PUT /reserved-ids on the target",
            name(scope)
        ));
    }
}

/// Reserves the erased IDs above the listed ones. A reservation applies to every context of the target.
pub(super) fn reserve(target: &RegistryClient, contexts: &ByContext, context: &mut Context) -> Result<()> {
    let erased = contexts.iter().filter_map(|(scope, used)| Some((used.highest.filter(|id| *id > used.last_listed())?, scope)));
    let Some((highest, scope)) = erased.max() else { return Ok(()) };
    let fact = format!("the source has erased IDs up to {highest} in {}", name(scope));
    match target.request(Method::PUT, &["reserved-ids"], &[], Some(&json!({ "highestId": highest }))) {
        Ok(_) => context.note(format!("New schemas in every context get IDs above {highest}, because {fact}.")),
        Err(error) if matches!(error.kind(), ErrorKind::Registry(404)) => {
            context.warn(format!("{fact}, and this target may give them to other schemas"));
        }
        Err(error) => return Err(failure(error)),
    }
    Ok(())
}

fn name(scope: &str) -> String {
    if scope.is_empty() { "the default context".to_owned() } else { format!("context {}", scope.trim_matches(':')) }
}

fn highest_id(source: &RegistryClient, scope: &str, used: &UsedIds) -> Result<Option<i64>> {
    match source.request(Method::GET, &scoped("reserved-ids", scope), &[], None) {
        Ok(response) if response["highestId"].is_i64() => return Ok(response["highestId"].as_i64()),
        // The source has lost records, and with them IDs.
        Err(error) if matches!(error.kind(), ErrorKind::Registry(42205)) => return Ok(None),
        Err(error) if !matches!(error.kind(), ErrorKind::Registry(_)) => return Err(failure(error)),
        // Other registries lack the route, and report the highest ID only with a schema.
        Ok(_) | Err(_) => {}
    }
    let Some(last) = used.listed.last() else { return Ok(None) };
    Ok(schema(source, scope, *last).map_err(failure)?["maxId"].as_i64())
}

fn check_unlisted(source: &RegistryClient, scope: &str, used: &UsedIds) -> Result<()> {
    // Another registry may answer for an empty context with the schemas of the others, without naming their subjects.
    if used.listed.is_empty() && used.highest.is_none() {
        return Ok(());
    }
    let last = used.last_listed();
    let above = (last + 1..=used.highest.unwrap_or(last + BLIND_PROBES)).take(MAX_PROBES);
    let below = (1..last).rev().filter(|id| !used.listed.contains(id)).take(MAX_PROBES);
    for id in above.chain(below) {
        match schema(source, scope, id) {
            Err(error) if matches!(error.kind(), ErrorKind::Registry(404 | 40400..40500)) => {}
            Err(error) if !matches!(error.kind(), ErrorKind::Registry(403 | 40300..40400)) => return Err(failure(error)),
            Ok(entry) if context_of(text(&entry["subject"])) != scope && entry["subject"].is_string() => {}
            _ => {
                let remedy = "use a login that may describe every subject, and stop changes to the source";
                return rejected(format!(
                    "nothing was imported, because the source has the ID {id} and lists no subject with it; {remedy}"
                ));
            }
        }
    }
    Ok(())
}

fn schema(source: &RegistryClient, scope: &str, id: i64) -> milena_schema::Result<serde_json::Value> {
    let query = [("fetchMaxId", "true"), ("subject", scope)];
    source.request(Method::GET, &["schemas", "ids", &id.to_string()], &query[..1 + usize::from(!scope.is_empty())], None)
}
