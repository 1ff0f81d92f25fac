//! The subjects and versions of the schema registry.

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::json;

use super::{Named, Paging};
use crate::failure::{Failure, Reply};
use crate::registry::get;
use crate::session::User;

#[derive(Deserialize)]
pub(super) struct Version {
    name: String,
    version: u32,
}

pub(super) async fn list(User(session): User, Query(paging): Query<Paging>) -> Reply {
    let subjects = get(session.registry.as_ref(), &["subjects"], &[]).await?.unwrap_or_default();
    let matches = paging.matcher();
    let names: Vec<&str> =
        subjects.as_array().into_iter().flatten().filter_map(|name| name.as_str()).filter(|name| matches(name)).collect();
    Ok(Json(paging.json(names.len(), paging.slice(&names).iter().map(|name| json!({ "name": name })).collect())))
}

pub(super) async fn describe(User(session): User, Query(Named { name }): Query<Named>) -> Reply {
    let (client, paths) = (session.registry.as_ref(), (["subjects", &name, "versions"], ["config", &name]));
    let (versions, config) = tokio::try_join!(get(client, &paths.0, &[]), get(client, &paths.1, &[("defaultToGlobal", "true")]))?;
    let versions = versions.ok_or_else(|| Failure::not_found(format_args!("subject {name} does not exist")))?;
    Ok(Json(json!({ "versions": versions, "compatibility": config.unwrap_or_default()["compatibilityLevel"] })))
}

pub(super) async fn version(User(session): User, Query(Version { name, version }): Query<Version>) -> Reply {
    let entry = get(session.registry.as_ref(), &["subjects", &name, "versions", &version.to_string()], &[("deleted", "true")]).await?;
    entry.map(Json).ok_or_else(|| Failure::not_found(format_args!("subject {name} has no version {version}")))
}
