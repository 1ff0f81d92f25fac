//! Sends the requests that Kafka has no API for to the active controller, as JSON in a tagged field of AllocateProducerIds.

use std::time::Duration;

use milena_engine::metadata::links::{LinkChange, LinkResult};
use milena_engine::metadata::{
    AuditError, AuditRequest, CreateDeadLetterTopic, HeldChange, HeldError, Reply, Request, RestoreBackup, RestoreTopic, StoreChange,
    StoreChangeError,
};
use milena_engine::types::Offset;
use milena_protocol::RawTaggedField;
use milena_protocol::extensions;
use milena_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Cluster;
use super::link::Location;
use crate::controller::ControllerError;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A request of Milena's own.
pub trait Extension: Serialize + DeserializeOwned + Send {
    const TAG: u32;
    type Result: Serialize + DeserializeOwned + Send;

    fn into_request(self) -> Request;
    fn result_in(reply: Reply) -> Option<Self::Result>;
}

impl Extension for LinkChange {
    const TAG: u32 = extensions::LINK_CHANGE.tag;
    type Result = LinkResult;

    fn into_request(self) -> Request {
        Request::Link(self)
    }

    fn result_in(reply: Reply) -> Option<LinkResult> {
        if let Reply::Link(result) = reply { Some(result) } else { None }
    }
}

impl Extension for RestoreTopic {
    const TAG: u32 = extensions::RESTORE_TOPIC.tag;
    type Result = Result<(), String>;

    fn into_request(self) -> Request {
        Request::RestoreTopic(self)
    }

    fn result_in(reply: Reply) -> Option<Self::Result> {
        if let Reply::RestoreTopic(result) = reply { Some(result) } else { None }
    }
}

impl Extension for RestoreBackup {
    const TAG: u32 = extensions::RESTORE_BACKUP.tag;
    type Result = Result<(), String>;

    fn into_request(self) -> Request {
        Request::RestoreBackup(self)
    }

    fn result_in(reply: Reply) -> Option<Self::Result> {
        if let Reply::RestoreBackup(result) = reply { Some(result) } else { None }
    }
}

impl Extension for StoreChange {
    const TAG: u32 = extensions::STORE_CHANGE.tag;
    type Result = Result<(), StoreChangeError>;

    fn into_request(self) -> Request {
        Request::Store(self)
    }

    fn result_in(reply: Reply) -> Option<Self::Result> {
        if let Reply::Store(result) = reply { Some(result) } else { None }
    }
}

impl Extension for HeldChange {
    const TAG: u32 = extensions::HELD_CHANGE.tag;
    type Result = Result<(), HeldError>;

    fn into_request(self) -> Request {
        Request::Held(self)
    }

    fn result_in(reply: Reply) -> Option<Self::Result> {
        if let Reply::Held(result) = reply { Some(result) } else { None }
    }
}

impl Extension for AuditRequest {
    const TAG: u32 = extensions::AUDIT_REQUEST.tag;
    type Result = Result<(), AuditError>;

    fn into_request(self) -> Request {
        Request::Audit(self)
    }

    fn result_in(reply: Reply) -> Option<Self::Result> {
        if let Reply::Audit(result) = reply { Some(result) } else { None }
    }
}

impl Extension for CreateDeadLetterTopic {
    const TAG: u32 = extensions::DEAD_LETTER_TOPIC.tag;
    type Result = Result<(), String>;

    fn into_request(self) -> Request {
        Request::CreateDeadLetterTopic(self)
    }

    fn result_in(reply: Reply) -> Option<Self::Result> {
        if let Reply::CreateDeadLetterTopic(result) = reply { Some(result) } else { None }
    }
}

#[derive(Serialize, Deserialize)]
struct Barrier;

impl Extension for Barrier {
    const TAG: u32 = extensions::BARRIER.tag;
    type Result = ();

    fn into_request(self) -> Request {
        Request::Barrier
    }

    fn result_in(reply: Reply) -> Option<()> {
        matches!(reply, Reply::Barrier).then_some(())
    }
}

/// The result, and the metadata offset that includes it. `None` if the controller could not decide.
type Decided<T> = Option<(T, i64)>;

/// Why the result of a request is unknown.
#[derive(Debug, thiserror::Error)]
pub enum ExtensionError {
    #[error("the controller did not confirm the change: {0}")]
    Controller(#[from] ControllerError),
    #[error("the active controller runs a release without this feature")]
    OldController,
}

impl ExtensionError {
    pub fn is_temporary(&self) -> bool {
        !matches!(self, Self::OldController | Self::Controller(ControllerError::Unwritable))
    }
}

impl Cluster {
    /// Makes one attempt, and returns when this node's metadata includes the change.
    pub async fn call_extension<E: Extension>(&self, ask: E) -> Result<E::Result, ExtensionError> {
        let attempt = async {
            let controller = match self.link.locate() {
                Location::Local => return Ok(self.decide_extension(ask).await?),
                Location::Unknown => return Err(ControllerError::NotController.into()),
                Location::Remote(controller) => controller,
            };
            let field = RawTaggedField { tag: E::TAG, data: serde_json::to_vec(&ask).expect("a request has only string keys").into() };
            // A controller without the extension refuses this broker ID.
            let request = AllocateProducerIdsRequest { broker_id: -1, broker_epoch: -1, unknown_tagged_fields: vec![field] };
            let response = self.link.call(&controller, &request, 0, TIMEOUT).await?;
            let body = extensions::DECISION.find(&response.unknown_tagged_fields).ok_or(ExtensionError::OldController)?;
            let (result, offset) = serde_json::from_slice::<Decided<E::Result>>(body).ok().flatten().ok_or(ControllerError::Unknown)?;
            self.published.reached(Offset(offset)).await;
            Ok(result)
        };
        self.os.clock.timeout(TIMEOUT, attempt).await.unwrap_or_else(|| Err(ControllerError::TimedOut.into()))
    }

    /// Returns when this node's metadata includes every change that the controller had committed before the call.
    pub async fn catch_up(&self) -> Result<(), ExtensionError> {
        Box::pin(self.call_extension(Barrier)).await
    }

    /// Asks the controller to erase a held topic. Returns whether it has.
    pub async fn purge_held(&self, topic: milena_engine::types::TopicId) -> bool {
        matches!(Box::pin(self.call_extension(HeldChange::Purge { topic_id: topic.0 })).await, Ok(Ok(())))
    }

    /// Decides another node's request, and returns the tagged fields of the response. `None` if `fields` holds no extension.
    pub async fn serve_extension(&self, fields: &[RawTaggedField]) -> Option<Vec<RawTaggedField>> {
        let field = fields.first()?;
        match field.tag {
            LinkChange::TAG => Some(vec![extensions::DECISION.with(self.serve::<LinkChange>(&field.data).await)]),
            RestoreTopic::TAG => Some(vec![extensions::DECISION.with(self.serve::<RestoreTopic>(&field.data).await)]),
            RestoreBackup::TAG => Some(vec![extensions::DECISION.with(self.serve::<RestoreBackup>(&field.data).await)]),
            StoreChange::TAG => Some(vec![extensions::DECISION.with(self.serve::<StoreChange>(&field.data).await)]),
            HeldChange::TAG => Some(vec![extensions::DECISION.with(self.serve::<HeldChange>(&field.data).await)]),
            AuditRequest::TAG => Some(vec![extensions::DECISION.with(self.serve::<AuditRequest>(&field.data).await)]),
            CreateDeadLetterTopic::TAG => Some(vec![extensions::DECISION.with(self.serve::<CreateDeadLetterTopic>(&field.data).await)]),
            Barrier::TAG => Some(vec![extensions::DECISION.with(self.serve::<Barrier>(&field.data).await)]),
            _ => None,
        }
    }

    async fn serve<E: Extension>(&self, body: &[u8]) -> Vec<u8> {
        let decided = async { self.decide_extension::<E>(serde_json::from_slice(body).ok()?).await.ok() }.await;
        let decided: Decided<E::Result> = decided.map(|result| (result, self.image().offset().get()));
        serde_json::to_vec(&decided).expect("a result has no maps")
    }

    async fn decide_extension<E: Extension>(&self, ask: E) -> Result<E::Result, ControllerError> {
        Ok(E::result_in(self.controller.ask(ask.into_request()).await?).expect("the reply has the kind of its request"))
    }
}
