//! Records the registry's changes, denials and failed logins in the cluster's audit log, if it keeps one.

use milena_admin::audit::{Activity, Change, Outcome, Pending, Resource, Step, User};
use serde_json::{Value, json};

use super::route::{Mutation, Route};
use crate::App;
use crate::failure::{Code, Failure, Result};
use crate::rules::{Query, Rules};
use crate::state::State;

/// The members of a configuration that an event shows. Metadata and rules may have secrets.
const SHOWN: [&str; 6] = ["compatibility", "compatibilityLevel", "normalize", "alias", "compatibilityGroup", "mode"];

fn without_secrets(mut settings: Value) -> Value {
    for (_, value) in settings.as_object_mut().into_iter().flatten().filter(|(name, _)| !SHOWN.contains(&name.as_str())) {
        if !value.is_boolean() && !value.is_number() && !value.is_null() {
            *value = milena_admin::audit::HIDDEN.into();
        }
    }
    settings
}

impl App {
    /// After an error, the change must not be made.
    pub(super) async fn begin_audit(&self, user: User, (mutation, query): &(Mutation, Query), state: &State) -> Result<Pending> {
        let change = self.describe(mutation, query, state);
        let refused = |error| Code::Store.because(format_args!("Nothing was changed, because the audit log cannot record it: {error}"));
        self.audit.begin(user, change).await.map_err(refused)
    }

    fn describe(&self, mutation: &Mutation, query: &Query, state: &State) -> Change {
        let ((action, scope), rules) = (mutation.describe(), Rules::new(state, &self.parsed, self.default_level));
        let versions = || json!({ "versions": state.live_versions(scope).map(|version| version.number).collect::<Vec<_>>() });
        let (activity, old) = match mutation {
            Mutation::Register(..) => (Activity::Create, versions()),
            Mutation::DeleteSubject(_) | Mutation::DeleteVersion(..) => (Activity::Delete, versions()),
            Mutation::UpdateConfig(..) => (Activity::Update, without_secrets(rules.config(scope, false).unwrap_or_default())),
            Mutation::DeleteConfig(_) => (Activity::Delete, without_secrets(rules.config(scope, false).unwrap_or_default())),
            Mutation::UpdateMode(..) => (Activity::Update, rules.mode(scope, false).unwrap_or_default()),
            Mutation::DeleteMode(_) => (Activity::Delete, rules.mode(scope, false).unwrap_or_default()),
            Mutation::DeleteContext(_) => (Activity::Delete, Value::Null),
            Mutation::AcceptTruncation(_) | Mutation::ReserveIds(_) => (Activity::Other, Value::Null),
        };
        let new = match mutation {
            Mutation::UpdateConfig(_, members) | Mutation::UpdateMode(_, members) => without_secrets(members.clone().into()),
            Mutation::DeleteSubject(_) | Mutation::DeleteVersion(..) => {
                json!({ "permanent": query.get("permanent").is_some_and(|it| it.eq_ignore_ascii_case("true")) })
            }
            _ => Value::Null,
        };
        let kind = if scope.is_empty() { "Registry" } else { "Subject" };
        Change::new(action, activity, vec![Resource::new(kind, scope).from(old).to(new)])
    }

    pub(super) async fn note_refusal(&self, user: User, route: Option<&Route>, failure: &Failure) {
        let step = match (failure.code, route.and_then(|route| route.requirement(self.registration))) {
            (Code::Unauthenticated, _) => Step::LoginFailed { reason: "the credentials were refused".to_owned() },
            (Code::Forbidden, Some((operation, scope))) => {
                Step::Denied { operation: format!("{operation:?}"), kind: "Subject".to_owned(), name: scope.to_owned() }
            }
            _ => return,
        };
        self.audit.note(user, step).await;
    }
}

pub(super) async fn finish(mut pending: Pending, result: &Result<Value>) {
    match (result, pending.change.resources.first_mut()) {
        (Ok(response), Some(resource)) if pending.change.activity == Activity::Create => {
            resource.new = json!({ "id": response["id"], "version": response["version"] });
        }
        (Ok(deleted), Some(resource)) if resource.new.get("permanent").is_some() => resource.new["deleted"] = deleted.clone(),
        (Ok(_), _) => {}
        (Err(failure), _) => {
            let reason = format!("error {}", failure.code as u16);
            pending.change.outcome = if failure.code.status() >= 500 { Outcome::Unknown(reason) } else { Outcome::Failure(reason) };
        }
    }
    if let Err(error) = pending.finish().await {
        tracing::warn!(%error, "registry_audit_outcome_lost");
    }
}
