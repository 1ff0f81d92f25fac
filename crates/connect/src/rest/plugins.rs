//! `/connector-plugins`.

use std::collections::BTreeSet;

use axum::extract::{Path, State};
use milena_support::CollectByInsert;
use serde_json::{Value as Json, json};

use super::{Body, Failure, Query, Reply, Worker, has, ok};
use crate::config::{HIDDEN, properties_from_json};
use crate::runtime::VERSION;
use crate::runtime::control::Refusal;
use crate::runtime::setup::Setup;
use crate::{Key, Kind};

pub(super) async fn list(State(shared): Worker, query: Query) -> Reply {
    let plugins = &shared.plugins;
    let mut classes: Vec<_> = plugins.connectors.iter().map(|plugin| (&plugin.class, plugin.type_name())).collect();
    if has(&query, "connectorsOnly", "false") {
        classes.extend(plugins.converters.iter().flat_map(|factory| [(&factory.class, "converter"), (&factory.class, "header_converter")]));
        classes.extend(plugins.transforms.iter().map(|factory| (&factory.class, "transformation")));
        classes.extend(plugins.predicates.iter().map(|factory| (&factory.class, "predicate")));
    }
    ok(classes.into_iter().map(|(class, kind)| json!({ "class": class, "type": kind, "version": VERSION })).collect())
}

pub(super) async fn options(State(shared): Worker, Path(class): Path<String>) -> Reply {
    let plugins = &shared.plugins;
    let keys = (plugins.connector(&class).map(Setup::keys))
        .or_else(|_| plugins.converter(&class).map(|factory| factory.options.to_vec()))
        .or_else(|_| plugins.transform(&class).map(|factory| factory.options.to_vec()))
        .or_else(|_| plugins.predicate(&class).map(|factory| factory.options.to_vec()))
        .map_err(|_| Refusal::NotFound(format!("Plugin {class}")))?;
    ok(keys.iter().enumerate().map(|(order, key)| definition(order, key)).collect())
}

pub(super) async fn validate(State(shared): Worker, Path(class): Path<String>, Body(body): Body) -> Reply {
    let raw = properties_from_json(&body)?;
    let setup = Setup::new(&shared, &raw)?;
    if shared.plugins.connector(&class)?.class != setup.plugin.class {
        return Err(Failure::bad_request(format_args!("connector.class does not match the class {class} in the path")));
    }
    let mut problems = setup.validate(&shared).await;
    if problems.is_empty() {
        problems = setup.probe().await;
    }
    // Values are returned as they were sent, because resolved placeholders are secret.
    let value = |name: &str, key: Option<&Key>| {
        let given = raw.get(name).map(|value| if key.is_some_and(|key| key.kind == Kind::Password) { HIDDEN } else { value });
        let errors: Vec<_> = problems.iter().filter(|problem| problem.option == name).map(|problem| &problem.message).collect();
        let choices = if let Some(Kind::Choice(choices)) = key.map(|key| key.kind) { choices } else { &[] };
        json!({ "name": name, "value": given.or(key.and_then(|key| key.default)), "recommended_values": choices, "errors": errors, "visible": true })
    };
    let defined = setup
        .keys
        .iter()
        .enumerate()
        .map(|(order, key)| json!({ "definition": definition(order, key), "value": value(key.name, Some(key)) }));
    let others: BTreeSet<_> =
        problems.iter().map(|problem| &problem.option).filter(|name| setup.keys.iter().all(|key| key.name != *name)).collect_by_insert();
    let configs: Vec<_> = defined.chain(others.into_iter().map(|name| json!({ "definition": null, "value": value(name, None) }))).collect();
    let groups: BTreeSet<_> = setup.keys.iter().map(group).collect_by_insert();
    ok(json!({ "name": setup.plugin.class, "error_count": problems.len(), "groups": groups, "configs": configs }))
}

fn definition(order: usize, key: &Key) -> Json {
    json!({
        "name": key.name,
        "type": key.kind.name(),
        "required": key.required,
        "default_value": key.default,
        "importance": if key.required { "HIGH" } else { "MEDIUM" },
        "documentation": key.doc,
        "group": group(key),
        "width": "NONE",
        "display_name": key.name,
        "dependents": [],
        "order_in_group": order,
    })
}

fn group(key: &Key) -> &'static str {
    if key.name.starts_with("errors.") { "Error Handling" } else { "Common" }
}
