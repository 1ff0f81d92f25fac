//! Counting and replaying the letters of an application's own dead-letter topic. The progress is that of `milena dead-letters --topic`.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use milena_client::ErrorCode;
use milena_operations::dead_letters::{Error, Letter, Origin, Replay, ReplayLock, Selection, Summary, Target, is_done, record_single};
use milena_support::CollectByInsert;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, timeout, timeout_at};

use super::records::Address;
use crate::failure::{Failure, Reply, Result};
use crate::session::{Session, User};
use crate::{App, records};

const COUNT_TIME: Duration = Duration::from_secs(20);
/// A replay takes as many requests as it needs, so that the browser can show its progress and stop it.
const STEP_TIME: Duration = Duration::from_secs(3);
/// The empty letters that one step describes. It counts the others.
const MAX_DESCRIBED: usize = 5;

#[derive(Deserialize)]
pub(super) struct Letters {
    name: String,
    #[serde(rename = "where")]
    filter: Option<String>,
}

/// The topic that the user has named or confirmed. It is in the query, so that the log of changes has it.
#[derive(Deserialize)]
pub(super) struct Destination {
    to: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    origin: Origin,
    /// From the summary that the user has seen.
    ends: Vec<i64>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub(super) struct Repeat {
    /// Whether the user knows that the letter is done.
    again: bool,
}

/// The letters of one step that had neither key nor value.
#[derive(Default, serde::Serialize)]
struct EmptyLetters {
    count: u64,
    described: Vec<String>,
}

pub(super) async fn summarize(State(app): State<Arc<App>>, User(session): User, Query(letters): Query<Letters>) -> Reply {
    let _permit = records::reader_permit(&app).await?;
    let mut pending = records::pending_letters(&session, letters.into()).await?;
    let mut summary = Summary::default();
    let is_complete = timeout(COUNT_TIME, summary.read(&mut pending, u64::MAX)).await.ok().transpose()?.is_some();
    Ok(Json(
        json!({ "rows": summary.rows(), "omitted": pending.omitted, "done": pending.done_ranges, "ends": pending.ends(), "isComplete": is_complete }),
    ))
}

pub(super) async fn replay_origin(
    State(app): State<Arc<App>>,
    User(session): User,
    Query(letters): Query<Letters>,
    Query(Destination { to }): Query<Destination>,
    Json(step): Json<Step>,
) -> Reply {
    let permit = records::reader_permit(&app).await?;
    let target = Target::find(&session.admin, &to, &letters.name).await?;
    let mut pending = records::pending_letters(&session, letters.into()).await?;
    pending.end_at(&step.ends);
    let mut replay =
        Replay::start(pending, records::replay_producer(&session)?, [(step.origin, target)].into_iter().collect_by_insert()).await?;
    // In a task, so that the progress is recorded even if the browser disconnects.
    let task = tokio::spawn(async move {
        let _permit = permit;
        let mut empty = EmptyLetters::default();
        let sent = send_for_a_while(&mut replay, &mut empty).await;
        let recorded = replay.record_all().await;
        let (count, has_forgotten) = (replay.sent, replay.has_forgotten_filter());
        replay.release().await;
        recorded?;
        Ok(Json(json!({ "isComplete": sent?, "sent": count, "empty": empty, "hasForgottenFilter": has_forgotten })))
    });
    task.await.map_err(|error| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, error))?
}

pub(super) async fn replay_one(
    State(app): State<Arc<App>>,
    User(session): User,
    Query(address): Query<Address>,
    Query(Destination { to }): Query<Destination>,
    Query(repeat): Query<Repeat>,
) -> Reply {
    let _permit = records::reader_permit(&app).await?;
    let letter = Letter::new(address.read(&session).await?);
    let target = Target::find(&session.admin, &to, letter.record.topic()).await?;
    let send = async {
        refuse_empty(&session, &letter).await?;
        records::stored(&target.send(&records::replay_producer(&session)?, &letter).await?)
    };
    send_once(&session, &letter, repeat, send).await
}

/// Runs `send` unless the letter is done, and records it. If recording fails, the response gets the field `warning`.
pub(super) async fn send_once(session: &Session, letter: &Letter, repeat: Repeat, send: impl Future<Output = Reply>) -> Reply {
    // A user who may not use the groups of the progress can still send a letter, and is warned that it keeps waiting.
    let is_denied = |error: &Error| matches!(error, Error::Lock { error, .. } | Error::Progress { error, .. } if error.code() == Some(ErrorCode::GroupAuthorizationFailed));
    let lock = match ReplayLock::acquire(&session.admin, letter.record.topic()).await {
        Err(error) if is_denied(&error) => None,
        lock => Some(lock?),
    };
    let sending = async {
        match is_done(&session.admin, letter).await {
            Ok(true) if !repeat.again => {
                return Err(Failure::new(StatusCode::CONFLICT, "this letter is done already, so its topic may get the record twice"));
            }
            Err(error) if !is_denied(&error) => return Err(error.into()),
            _ => {}
        }
        let mut stored = send.await?;
        if let Err(warning) = record(session, letter).await {
            stored["warning"] = warning.into();
        }
        Ok(stored)
    };
    let sent = sending.await;
    if let Some(lock) = lock {
        lock.release().await;
    }
    sent
}

/// A letter with neither key nor value is not sent, and counts as done once the user has been told.
pub(super) async fn refuse_empty(session: &Session, letter: &Letter) -> Result<()> {
    let Err(error) = letter.check_content() else { return Ok(()) };
    let outcome = record(session, letter).await.err().unwrap_or_else(|| "The letter now counts as done".to_owned());
    Err(Failure::invalid(format_args!("nothing was sent for {error}. {outcome}")))
}

/// The error is a sentence for the user.
async fn record(session: &Session, letter: &Letter) -> std::result::Result<(), String> {
    let recorded = record_single(&session.admin, letter).await;
    recorded.map_err(|error| format!("The letter still counts as waiting, and a later replay includes it: {error}"))
}

/// Returns whether the run has ended.
async fn send_for_a_while(replay: &mut Replay, empty: &mut EmptyLetters) -> Result<bool> {
    let deadline = Instant::now() + STEP_TIME;
    while Instant::now() < deadline
        && let Ok(next) = timeout_at(deadline, replay.peek()).await
    {
        let Some(letter) = next? else { return Ok(true) };
        if let Err(error) = letter.check_content() {
            empty.count += 1;
            empty.described.extend((empty.described.len() < MAX_DESCRIBED).then(|| error.to_string()));
            replay.mark_done(&letter).await?;
            continue;
        }
        replay.send(&letter, u64::MAX).await.map_err(|error| match error {
            Error::Letter { .. } => {
                Failure::invalid(format_args!("{error}; `milena dead-letters replay --skip-message-on-error` skips such letters"))
            }
            error => error.into(),
        })?;
    }
    Ok(false)
}

impl From<Letters> for Selection {
    fn from(letters: Letters) -> Self {
        Self { topic: letters.name, filter: letters.filter.filter(|filter| !filter.trim().is_empty()), from_beginning: false }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match &error {
            Error::Client(cause) | Error::Progress { error: cause, .. } | Error::Lock { error: cause, .. } => {
                Self::new(Self::from(cause.clone()).status, &error)
            }
            Error::Busy | Error::LockLost => Self::new(StatusCode::CONFLICT, error),
            Error::UnknownTopic(_) => Self::not_found(error),
            Error::Filter(_)
            | Error::InternalTarget(_)
            | Error::OwnTarget(_)
            | Error::TooManyOrigins
            | Error::Letter { .. }
            | Error::Empty { .. } => Self::invalid(error),
        }
    }
}
