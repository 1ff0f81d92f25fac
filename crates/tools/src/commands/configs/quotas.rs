//! `configs` for users, clients and IP addresses.

use std::collections::BTreeMap;

use milena_client::ErrorKind;
use milena_client::admin::{Admin, QuotaEntity, QuotaMatch, ScramCredential};
use milena_operations::changes::quotas::Alter;
use milena_support::CollectByInsert;
use serde_json::{Value, json};

use super::Changes;
use super::entity::{Entity, Kind, Name};
use crate::arguments::{Output, join};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::plans;
use crate::records::java_float;

/// Each entity type of the protocol, and how Kafka's tool labels it.
const LABELS: [(&str, &str); 3] = [("user", "user-principal"), ("client-id", "client-id"), ("ip", "ip")];

fn entity_type(kind: Kind) -> String {
    if kind == Kind::Clients { "client-id" } else { kind.singular() }.to_owned()
}

pub(super) async fn alter(admin: &Admin, entities: &[Entity], changes: &Changes, context: &mut Context) -> Result<()> {
    let mut quotas = BTreeMap::new();
    for (name, value) in changes {
        let number = |text: &String| text.parse::<f64>().map_err(|_| Failure::Rejected(format!("{name}: '{text}' is not a number")));
        quotas.insert(name.clone(), value.as_ref().map(number).transpose()?);
    }
    let name = |name: &Name| (*name != Name::Default).then(|| name.text().to_owned());
    let entity: QuotaEntity = entities.iter().map(|entity| (entity_type(entity.kind), name(&entity.name))).collect_by_insert();
    plans::run(admin, Alter { entity, quotas, seen: None }, context).await
}

pub(super) async fn describe(admin: &Admin, entities: &[Entity], output: &Output, context: &mut Context) -> Result<()> {
    let matching = |name: &Name| match name {
        Name::Exact(name) => QuotaMatch::Name(name.clone()),
        Name::Default => QuotaMatch::Default,
        Name::Any => QuotaMatch::Any,
    };
    let filter: Vec<_> = entities.iter().map(|entity| (entity_type(entity.kind), matching(&entity.name))).collect();
    let (described, credentials) = (admin.describe_client_quotas(&filter).await?, credentials(admin, entities).await?);
    if output.is_json() {
        let quotas = described.iter().map(|(entity, quotas)| json!({"entity": entity, "quotas": quotas}));
        let iterations = |all: &[ScramCredential]| all.iter().map(|it| (it.mechanism.clone(), it.iterations)).collect::<Value>();
        let credentials = credentials.iter().map(|(user, all)| json!({"entity": {"user": user}, "scram_iterations": iterations(all)}));
        context.json(&quotas.chain(credentials).collect());
        return Ok(());
    }
    for (entity, quotas) in &described {
        let parts = LABELS.iter().filter_map(|(entity_type, label)| {
            Some(entity.get(*entity_type)?.as_ref().map_or_else(|| format!("the default {label}"), |name| format!("{label} '{name}'")))
        });
        let quotas = quotas.iter().map(|(name, value)| format!("{name}={}", java_float(*value)));
        outln!(context, "Quota configs for {} are {}", join(parts, ", "), join(quotas, ", "));
    }
    for (user, all) in &credentials {
        let all = join(all.iter().map(|it| format!("{}=iterations={}", it.mechanism, it.iterations)), ", ");
        outln!(context, "SCRAM credential configs for user-principal '{user}' are {all}");
    }
    Ok(())
}

async fn credentials(admin: &Admin, entities: &[Entity]) -> Result<BTreeMap<String, Vec<ScramCredential>>> {
    let user = match entities {
        [Entity { kind: Kind::Users, name: Name::Exact(user) }] => Some(user.as_str()),
        [Entity { kind: Kind::Users, name: Name::Any }] => None,
        _ => return Ok(BTreeMap::new()),
    };
    match admin.describe_scram_credentials(user).await {
        // A broker without the API has no credentials.
        Err(error) if error.kind() == ErrorKind::UnsupportedVersion => Ok(BTreeMap::new()),
        described => Ok(described?),
    }
}
