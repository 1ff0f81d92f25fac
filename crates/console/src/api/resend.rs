//! Sending a record again, with an edited value or as a tombstone. The key and the headers come from the stored record.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use milena_client::{ConsumerRecord, ProducerRecord};
use serde::Deserialize;
use serde_json::json;

use super::merged;
use super::records::Address;
use super::topics::user_topic;
use crate::failure::{Failure, Reply, Result};
use crate::records::draft::Draft;
use crate::registry::Schemas;
use crate::session::{Session, User};
use crate::{App, records};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Edit {
    /// `None` keeps the stored value.
    value: Option<Draft>,
    /// `None` is the record's own topic.
    topic: Option<String>,
}

/// `exact` is false if encoding the unedited text gives other bytes, as for Protobuf fields that the schema lacks.
pub(super) async fn draft(State(app): State<Arc<App>>, User(session): User, Query(address): Query<Address>) -> Reply {
    let _permit = records::reader_permit(&app).await?;
    with_schemas(&session, address.read(&session).await?, |record, schemas| {
        let draft = Draft::of(record, schemas)?;
        let is_exact = draft.bytes(record, schemas).is_ok_and(|bytes| bytes == record.value().unwrap_or_default());
        Ok(Json(merged(json!(draft), json!({ "exact": is_exact }))))
    })
    .await
}

pub(super) async fn resend(
    State(app): State<Arc<App>>,
    User(session): User,
    Query(address): Query<Address>,
    Json(edit): Json<Edit>,
) -> Reply {
    let _permit = records::reader_permit(&app).await?;
    let record = address.read(&session).await?;
    let edited = match edit.value {
        Some(draft) => Some(with_schemas(&session, record.clone(), move |record, schemas| draft.bytes(record, schemas)).await?),
        None => None,
    };
    send(&session, &record, edit.topic.as_deref().unwrap_or(record.topic()), edited.as_deref().or(record.value())).await
}

pub(super) async fn delete_key(State(app): State<Arc<App>>, User(session): User, Query(address): Query<Address>) -> Reply {
    let _permit = records::reader_permit(&app).await?;
    let record = address.read(&session).await?;
    if record.key().is_none() {
        return Err(Failure::invalid("the record has no key"));
    }
    send(&session, &record, record.topic(), None).await
}

/// The copy has the current time, because retention could delete one with the original's at once.
async fn send(session: &Session, original: &ConsumerRecord, topic: &str, value: Option<&[u8]>) -> Reply {
    user_topic(session, topic).await?;
    let mut record = ProducerRecord::new(topic);
    // In another topic, the key chooses the partition.
    if topic == original.topic() {
        record = record.partition(original.partition());
    }
    record = original.key().into_iter().fold(record, ProducerRecord::key);
    record = value.into_iter().fold(record, ProducerRecord::value);
    for (name, value) in original.headers() {
        record = record.header(str::from_utf8(name).map_err(|_| Failure::invalid("a header's name is not UTF-8"))?, value);
    }
    records::produce(&session.client, topic, record).await
}

/// Validation can be slow, so `work` runs on another thread.
async fn with_schemas<T: Send + 'static>(
    session: &Session,
    record: ConsumerRecord,
    work: impl FnOnce(&ConsumerRecord, &Schemas) -> Result<T> + Send + 'static,
) -> Result<T> {
    let schemas = Schemas::new(session.registry().as_ref());
    schemas.look_up(std::slice::from_ref(&record)).await;
    tokio::task::spawn_blocking(move || work(&record, &schemas))
        .await
        .map_err(|error| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, error))?
}
