//! The REST API: reads a request, checks the user's permission, and runs its route against the current state.

mod audit;
mod http;
mod permission;
mod reply;
mod route;

use std::sync::Arc;
use std::time::Duration;

use milena_admin::audit::User;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

pub(crate) use self::http::{MAX_BUFFERED_BYTES, serve};
use self::permission::Clearance;
pub(crate) use self::reply::MAX_RESPONSE_BYTES;
use self::reply::Reply;
use self::route::{Mutation, Route};
use crate::App;
use crate::access::Session;
use crate::failure::{Code, Failure, Result};
use crate::rules::{Change, Query, Rules};
use crate::state::State;

/// How long a request waits for the state to be confirmed as current.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a request that can be served from memory instead.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(2);
const WORKER_TIMEOUT: Duration = Duration::from_secs(20);

struct Call {
    route: Route,
    query: Query,
    user: User,
}

impl App {
    async fn respond(self: &Arc<Self>, mut call: Call, session: Option<&Session>) -> Result<Reply> {
        match call.route {
            Route::Constant(value) => return Ok(Reply::Json(value)),
            Route::ClusterId => return Ok(Reply::Json(cluster_scope(&self.store.cluster_id().await?))),
            Route::Read(_) | Route::Mutate(_) => {}
        }
        let may_fall_back = call.route.is_immutable() && self.store.confirmed_at().is_some();
        let (state, outage) = match self.store.catch_up(if may_fall_back { FALLBACK_TIMEOUT } else { READ_TIMEOUT }).await {
            Ok(state) => (state, None),
            Err(failure) if may_fall_back => (self.store.state(), Some(failure)),
            Err(failure) => return Err(failure),
        };
        call.route.follow_alias(&state);
        let visible = match session {
            Some(session) => match self.authorize(session, &call, &state).await {
                Ok(Clearance::Run { visible }) => Some(visible),
                Ok(Clearance::Found(response)) => return Ok(Reply::Json(response)),
                Err(failure) => {
                    // A state that may be stale can lack the version that the user may read.
                    if let Some(outage) = outage.filter(|_| call.route.schema().is_some()) {
                        return Err(outage);
                    }
                    self.note_refusal(call.user, Some(&call.route), &failure).await;
                    return Err(failure);
                }
            },
            None => None,
        };
        let Call { route, query, user } = call;
        let workers = if route.schema().is_some() || query.get("format").is_some() { &self.parsers } else { &self.readers };
        match route {
            Route::Mutate(mutation) => self.mutate((mutation, query), state, session, user).await.map(Reply::Json),
            Route::Read(read) => {
                let response = self.work(workers, state, move |rules| {
                    read.run(rules, &query, &|subject| visible.as_ref().is_none_or(|it| it.contains(subject)))
                });
                // A state that may be stale cannot tell that something does not exist (R4).
                response.await.map_err(|failure| outage.filter(|_| failure.code.status() == 404).unwrap_or(failure))
            }
            Route::Constant(_) | Route::ClusterId => unreachable!("these have returned above"),
        }
    }

    async fn mutate(
        self: &Arc<Self>,
        request: (Mutation, Query),
        state: Arc<State>,
        session: Option<&Session>,
        actor: User,
    ) -> Result<Value> {
        let (request, app) = (Arc::new(request), Arc::clone(self));
        let decide = move |app: &Arc<Self>, request: &Arc<(Mutation, Query)>, state| {
            let (app, request) = (Arc::clone(app), Arc::clone(request));
            async move {
                let decided = app.work(&app.parsers, state, move |rules| {
                    let mut change = request.0.decide(rules, &request.1)?;
                    if !change.records.is_empty() {
                        change.records = rules.with_repairs(change.records);
                    }
                    Ok(change)
                });
                decided.await
            }
        };
        // Most registrations are of a known schema. They, and requests that are refused, must not fence the writer.
        let Change { records, response } = decide(&app, &request, Arc::clone(&state)).await?;
        if records.is_empty() {
            return Ok(response);
        }
        let user = session.map(|session| session.user.clone());
        // A task of its own finishes the transaction even if the client disconnects.
        let committing = tokio::spawn(async move {
            let pending = app.begin_audit(actor, &request, &state).await?;
            drop(state);
            let response = app.store.change(|state| decide(&app, &request, state)).await;
            audit::finish(pending, &response).await;
            let response = response?;
            app.metrics.changes.add();
            let (action, scope) = request.0.describe();
            tracing::info!(action, subject = ?scope, id = response["id"].as_i64(), user = user.as_ref().map(tracing::field::debug), "registry_changed");
            Ok(response)
        });
        committing.await.map_err(|error| Code::Internal.because(error))?
    }

    /// Runs `work` on a thread for blocking work, because parsing and comparing schemas can take seconds.
    async fn work<T: Send + 'static>(
        self: &Arc<Self>,
        workers: &Arc<Semaphore>,
        state: Arc<State>,
        work: impl FnOnce(&Rules<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let permit = tokio::time::timeout(WORKER_TIMEOUT, Arc::clone(workers).acquire_owned()).await;
        let (permit, app) = (permit.map_err(|_| busy())?, Arc::clone(self));
        let worked = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&Rules::new(&state, &app.parsed, app.default_level))
        });
        worked.await.map_err(|error| Code::Internal.because(error))?
    }
}

fn busy() -> Failure {
    Code::TooManyRequests.because("The registry is busy; try again in a moment")
}

fn cluster_scope(id: &str) -> Value {
    json!({ "id": "", "scope": { "path": [], "clusters": { "kafka-cluster": id, "schema-registry-cluster": "schema-registry" } } })
}
