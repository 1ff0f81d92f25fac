//! Renews a connection's SASL session before the first request after its renewal time. Requests wait while that is in progress.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use milena_protocol::ApiKey;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::driver::{Outgoing, Pending};
use super::login::{Attempt, Authenticator, Next};
use crate::backoff::deadline_after;
use crate::wire::Login;
use crate::{Error, ErrorKind, Result};

type Step = Pin<Box<dyn Future<Output = Result<(Attempt, Next)>> + Send>>;

#[derive(Default)]
pub(super) struct Renewal {
    /// `None` if the session does not end.
    due: Option<(Instant, Authenticator)>,
    /// The step in progress.
    step: Option<Step>,
    held: Vec<Outgoing>,
}

impl Renewal {
    pub(super) fn new(authenticator: Authenticator, due: Option<Instant>) -> Self {
        Self { due: due.map(|due| (due, authenticator)), ..Self::default() }
    }

    /// Returns `outgoing` if it may be sent now.
    pub(super) fn admit(&mut self, outgoing: Outgoing) -> Option<Outgoing> {
        if self.step.is_none() {
            let Some((_, authenticator)) = self.due.as_ref().filter(|(due, _)| Instant::now() >= *due) else { return Some(outgoing) };
            let begin = tokio::time::timeout_at(outgoing.request.deadline, authenticator.clone().begin());
            self.step = Some(Box::pin(async move {
                let (attempt, frame) =
                    begin.await.map_err(|_| Error::new(ErrorKind::Timeout, "obtaining a token or ticket timed out"))??;
                Ok((attempt, Next::Send(frame)))
            }));
        }
        self.held.push(outgoing);
        None
    }

    /// Waits for the next requests to send: one of the login, or those that waited for it. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Vec<Outgoing>> {
        let Some(step) = &mut self.step else { return std::future::pending().await };
        let (mut attempt, frame) = match step.await? {
            (attempt, Next::Send(frame)) => (attempt, frame),
            (_, Next::Done(due)) => {
                self.due = due.zip(self.due.take().map(|(_, authenticator)| authenticator));
                return Ok(self.abandon());
            }
        };
        let (sender, receiver) = oneshot::channel::<Result<Bytes>>();
        self.step = Some(Box::pin(async move {
            let next = attempt.on_response(&receiver.await.map_err(|_| Error::closed())??)?;
            Ok((attempt, next))
        }));
        let deadlines = self.held.iter().map(|held| (held.request.deadline, held.request.timeout));
        let (deadline, timeout) = deadlines.min().unwrap_or((deadline_after(Duration::ZERO), Duration::ZERO));
        let (api, correlation_id) = (ApiKey::SaslAuthenticate, Some(Login::CORRELATION_ID));
        let request = Pending { api, correlation_id, timeout, deadline, done: Box::new(move |frame| drop(sender.send(frame))) };
        Ok(vec![Outgoing { parts: vec![frame.into()], request }])
    }

    /// Ends the renewal and returns the requests that waited for it.
    pub(super) fn abandon(&mut self) -> Vec<Outgoing> {
        self.step = None;
        std::mem::take(&mut self.held)
    }
}
