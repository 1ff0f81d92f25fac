//! The options of a topic, broker or group.

use axum::Json;
use axum::extract::Query;
use milena_admin::units;
use milena_client::admin::{ConfigResource, ConfigResourceType};
use milena_operations::changes::options::{Alter, Values};
use milena_support::CollectByInsert;
use serde::Deserialize;
use serde_json::json;

use super::plan::{Mode, Planned, performed};
use crate::failure::{Reply, only};
use crate::session::User;

#[derive(Deserialize)]
pub(super) struct Resource {
    kind: Kind,
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Topic,
    Broker,
    Group,
}

/// In the query, so that the audit log names it.
#[derive(Deserialize)]
pub(super) struct Target {
    option: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Change {
    /// `None` removes the override.
    value: Option<String>,
    #[serde(default)]
    seen: Values,
}

pub(super) async fn describe(User(session): User, Query(resource): Query<Resource>) -> Reply {
    let entries = only(session.admin.describe_configs(&[resource.into()]).await?)?;
    let rows = entries.into_iter().map(
        |it| json!({ "name": it.name, "value": it.value, "source": it.source.name(), "sensitive": it.sensitive, "readOnly": it.read_only }),
    );
    Ok(Json(rows.collect()))
}

pub(super) async fn alter(
    mode: Mode,
    User(session): User,
    Query(resource): Query<Resource>,
    Query(target): Query<Target>,
    Json(change): Json<Change>,
) -> Planned {
    let value = change.value.map(|value| units::expand(&target.option, value.trim()));
    mode.run(
        &session,
        Alter { resource: resource.into(), values: [(target.option, value)].into_iter().collect_by_insert(), seen: change.seen },
    )
    .await?;
    performed()
}

impl From<Resource> for ConfigResource {
    fn from(resource: Resource) -> Self {
        let kind = match resource.kind {
            Kind::Topic => ConfigResourceType::Topic,
            Kind::Broker => ConfigResourceType::Broker,
            Kind::Group => ConfigResourceType::Group,
        };
        Self::new(kind, resource.name)
    }
}
