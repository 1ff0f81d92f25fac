//! The subjects and versions of the schema registry.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use milena_schema::client::Method;
use milena_schema::wire::Part;
use milena_schema::{Format, Reference, file};
use serde::Deserialize;
use serde_json::{Value, json};

use super::destination::Destination;
use super::{Named, Paging, done};
use crate::App;
use crate::failure::{Failure, Reply, Result};
use crate::registry::{get, send, templates};
use crate::session::User;

#[derive(Deserialize)]
pub(super) struct Version {
    name: String,
    version: u32,
}

#[derive(Deserialize)]
pub(super) struct Deletion {
    name: String,
    /// All versions if it is absent.
    version: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Candidate {
    format: Format,
    text: String,
    /// In addition to those in `text`, which may be the body of a request.
    #[serde(default)]
    references: Vec<Reference>,
}

pub(super) async fn list(User(session): User, Query(paging): Query<Paging>) -> Reply {
    let subjects = get(session.registry().as_ref(), &["subjects"], &[]).await?.unwrap_or_default();
    let matches = paging.matcher();
    let names: Vec<&str> =
        subjects.as_array().into_iter().flatten().filter_map(|name| name.as_str()).filter(|name| matches(name)).collect();
    Ok(Json(paging.json(names.len(), paging.slice(&names).iter().map(|name| json!({ "name": name })).collect())))
}

pub(super) async fn describe(User(session): User, Query(Named { name }): Query<Named>) -> Reply {
    let registry = session.registry();
    let (client, paths) = (registry.as_ref(), (["subjects", &name, "versions"], ["config", &name]));
    let (versions, config) = tokio::try_join!(get(client, &paths.0, &[]), get(client, &paths.1, &[("defaultToGlobal", "true")]))?;
    let versions = versions.ok_or_else(|| Failure::not_found(format_args!("subject {name} does not exist")))?;
    Ok(Json(json!({ "versions": versions, "compatibility": config.unwrap_or_default()["compatibilityLevel"] })))
}

pub(super) async fn version(User(session): User, Query(Version { name, version }): Query<Version>) -> Reply {
    let entry = get(session.registry().as_ref(), &["subjects", &name, "versions", &version.to_string()], &[("deleted", "true")]).await?;
    entry.map(Json).ok_or_else(|| Failure::not_found(format_args!("subject {name} has no version {version}")))
}

/// The latest version of the subjects of a topic's keys and values.
pub(super) async fn of_topic(State(app): State<Arc<App>>, User(session): User, Query(Named { name }): Query<Named>) -> Reply {
    let registry = session.registry();
    let destination = Destination { app: &app, session: &session, topic: &name };
    let latest = async |part: Part| {
        let Some(entry) = destination.latest(part).await? else {
            let Some(file) = destination.file(part) else { return Ok(Value::Null) };
            let templates = Value::from_iter(file.schema.template(&file.indexes).map(|text| json!({ "message": null, "text": text })));
            return Ok(json!({ "format": Format::Protobuf, "id": null, "templates": templates }));
        };
        let id = entry["id"].as_i64().and_then(|id| i32::try_from(id).ok()).unwrap_or_default();
        // Producing reports a schema that cannot be parsed.
        let templates = templates(registry.as_ref(), &name, part, id).await.ok().flatten().unwrap_or_else(|| json!([]));
        Ok::<_, Failure>(json!({ "format": entry["schemaType"].as_str().unwrap_or("AVRO"), "id": entry["id"], "templates": templates }))
    };
    Ok(Json(json!({ "topic": name, "key": latest(Part::Key).await?, "value": latest(Part::Value).await? })))
}

pub(super) async fn check(User(session): User, Query(Named { name }): Query<Named>, Json(candidate): Json<Candidate>) -> Reply {
    let path = ["compatibility", "subjects", &name, "versions"];
    let verdict = send(session.registry().as_ref(), Method::POST, &path, &[("verbose", "true")], Some(candidate.body()?)).await?;
    let verdict = verdict.ok_or_else(|| Failure::not_found(format_args!("subject {name} does not exist")))?;
    Ok(Json(json!({ "compatible": verdict["is_compatible"], "reasons": verdict["messages"].as_array().cloned().unwrap_or_default() })))
}

pub(super) async fn register(User(session): User, Query(Named { name }): Query<Named>, Json(candidate): Json<Candidate>) -> Reply {
    let registered =
        send(session.registry().as_ref(), Method::POST, &["subjects", &name, "versions"], &[], Some(candidate.body()?)).await?;
    let registered = registered.ok_or_else(|| Failure::not_found("the registry does not have a subject that the schema refers to"))?;
    Ok(Json(json!({ "id": registered["id"], "version": registered["version"] })))
}

/// A soft deletion, so that records stay readable.
pub(super) async fn delete(User(session): User, Query(Deletion { name, version }): Query<Deletion>) -> Reply {
    let version = version.map(|number| number.to_string());
    let path: Vec<&str> = ["subjects", &name].into_iter().chain(version.iter().flat_map(|number| ["versions", number])).collect();
    let deleted = send(session.registry().as_ref(), Method::DELETE, &path, &[], None).await?;
    deleted.ok_or_else(|| Failure::not_found(format_args!("subject {name} or that version does not exist")))?;
    done()
}

impl Candidate {
    fn body(&self) -> Result<Value> {
        let mut definition = file::read(&self.text, None, Some(self.format)).map_err(Failure::invalid)?;
        definition.references.retain(|own| self.references.iter().all(|given| given.name != own.name));
        definition.references.extend_from_slice(&self.references);
        Ok(json!(definition))
    }
}
