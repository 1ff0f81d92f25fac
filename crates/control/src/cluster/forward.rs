//! Typed requests to the controller. Draws what the controller must be handed (topic ids, where placement begins) and bounds the wait.
//!
//! Admin requests go to this node's controller only; `api/forwarding` sends them on when it is not active. A broker's own requests for
//! producer ids and about log directories go to the active controller wherever it is.

use std::sync::Arc;

use milena_engine::metadata::{
    Acl, AclError, AclFilter, AclId, AllocateProducerIdsError, AlterClientQuotas, AlterConfigs, AlterConfigsError, AlterQuotasError,
    AssignDirectories, AssignDirectoryError, BrokerEpochError, BrokerStatus, CreatePartitions, CreateTopic, CreateTopics,
    CreateTopicsResult, DelegationToken, DeleteTopicError, DeleteTopics, DeletedTopic, ElectLeaders, ElectedTopic, GrowTopic,
    GrowTopicResult, Heartbeat, LoseDirectories, NoSuchCredential, ProducerIdBlock, ReassignPartitions, ReassignedTopic, RegisterBroker,
    RegisterBrokerError, Registered, Reply, Request, ScramCredential, ScramUser, TokenError, TokenRequest, TopicRef, UnregisterBrokerError,
    UpdateFeatures, UpdateFeaturesError,
};
use milena_engine::types::{BrokerId, Monotonic, TopicId};
use milena_os::Os;

use crate::cluster::link::{Link, Location};
use crate::cluster::membership::Standing;
use crate::cluster::remote::Remote;
use crate::controller::{Controller, ControllerError, Observations};

/// The way to the active controller. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Forward {
    os: Os,
    controller: Controller,
    /// `None` if only this node's controller can be reached.
    member: Option<(Arc<Link>, Arc<Standing>)>,
}

/// When an answer comes no more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    Until(Monotonic),
    /// The wait ends with the asker.
    Endless,
}

/// A request and the reply that belongs to it; another reply is a fault of the controller.
macro_rules! reply {
    ($reply:expr, $kind:path) => {
        match $reply {
            $kind(reply) => Ok(reply),
            other => unreachable!("unexpected reply from the controller: {other:?}"),
        }
    };
}

impl Forward {
    pub fn new(os: Os, controller: Controller) -> Self {
        Self { os, controller, member: None }
    }

    pub(super) fn of_member(self, link: Arc<Link>, standing: Arc<Standing>) -> Self {
        Self { member: Some((link, standing)), ..self }
    }

    /// Makes topics, or only checks whether they could be made. Topic ids are drawn here, whatever the request has in their place.
    ///
    /// Returns one result per topic, in the order asked; a name that is asked for twice has one.
    pub async fn create_topics(
        &self,
        mut topics: Vec<CreateTopic>,
        validate_only: bool,
        patience: Patience,
    ) -> Result<Vec<CreateTopicsResult>, ControllerError> {
        for topic in &mut topics {
            topic.topic_id = TopicId(self.os.entropy.uuid());
        }
        let ask = CreateTopics { topics, validate_only, placement_start: self.os.entropy.next_u64() };
        reply!(self.ask(Request::CreateTopics(ask), patience).await?, Reply::CreateTopics)
    }

    /// Returns one result per topic, in the order asked.
    pub async fn delete_topics(
        &self,
        topics: Vec<TopicRef>,
        patience: Patience,
    ) -> Result<Vec<Result<DeletedTopic, DeleteTopicError>>, ControllerError> {
        reply!(self.ask(Request::DeleteTopics(DeleteTopics { topics }), patience).await?, Reply::DeleteTopics)
    }

    /// Gives topics more partitions, or only checks whether they could have them. Returns one result per topic; a name that is asked for
    /// twice has one.
    pub async fn create_partitions(
        &self,
        topics: Vec<GrowTopic>,
        validate_only: bool,
        patience: Patience,
    ) -> Result<Vec<GrowTopicResult>, ControllerError> {
        let ask = CreatePartitions { topics, validate_only, placement_start: self.os.entropy.next_u64() };
        reply!(self.ask(Request::CreatePartitions(ask), patience).await?, Reply::CreatePartitions)
    }

    /// Returns one result per ACL, in the order asked.
    pub async fn create_acls(&self, acls: Vec<Acl>) -> Result<Vec<Result<(), AclError>>, ControllerError> {
        let acls = acls.into_iter().map(|acl| (AclId(self.os.entropy.uuid()), acl)).collect();
        reply!(self.ask(Request::CreateAcls(acls), Patience::Endless).await?, Reply::CreateAcls)
    }

    /// Returns the ACLs that each filter deleted, in the order asked.
    pub async fn delete_acls(&self, filters: Vec<AclFilter>) -> Result<Vec<Result<Vec<Arc<Acl>>, AclError>>, ControllerError> {
        reply!(self.ask(Request::DeleteAcls(filters), Patience::Endless).await?, Reply::DeleteAcls)
    }

    /// Returns one result per resource, in the order asked.
    pub async fn alter_configs(&self, ask: AlterConfigs) -> Result<Vec<Result<(), AlterConfigsError>>, ControllerError> {
        reply!(self.ask(Request::AlterConfigs(ask), Patience::Endless).await?, Reply::AlterConfigs)
    }

    /// Returns one result per entity, in the order asked.
    pub async fn alter_client_quotas(&self, ask: AlterClientQuotas) -> Result<Vec<Result<(), AlterQuotasError>>, ControllerError> {
        reply!(self.ask(Request::AlterClientQuotas(ask), Patience::Endless).await?, Reply::AlterClientQuotas)
    }

    /// Sets credentials, or deletes them for `None`. Returns one result per change, in the order asked.
    pub async fn alter_scram(
        &self,
        changes: Vec<(ScramUser, Option<ScramCredential>)>,
    ) -> Result<Vec<Result<(), NoSuchCredential>>, ControllerError> {
        reply!(self.ask(Request::AlterScram(changes), Patience::Endless).await?, Reply::AlterScram)
    }

    pub async fn delegation_token(&self, ask: TokenRequest) -> Result<Result<DelegationToken, TokenError>, ControllerError> {
        reply!(self.ask(Request::DelegationToken(ask), Patience::Endless).await?, Reply::DelegationToken)
    }

    pub async fn allocate_producer_ids(
        &self,
        broker: BrokerId,
        broker_epoch: i64,
    ) -> Result<Result<ProducerIdBlock, AllocateProducerIdsError>, ControllerError> {
        match self.remote() {
            Some(remote) => Ok(Ok(remote.allocate_producer_ids(broker, broker_epoch).await?)),
            None => self.allocate_locally(broker, broker_epoch).await,
        }
    }

    pub async fn allocate_locally(
        &self,
        broker: BrokerId,
        broker_epoch: i64,
    ) -> Result<Result<ProducerIdBlock, AllocateProducerIdsError>, ControllerError> {
        let ask = Request::AllocateProducerIds { broker, broker_epoch };
        reply!(self.ask(ask, Patience::Endless).await?, Reply::AllocateProducerIds)
    }

    pub async fn register_broker(&self, ask: RegisterBroker) -> Result<Result<Registered, RegisterBrokerError>, ControllerError> {
        reply!(self.ask(Request::RegisterBroker(ask), Patience::Endless).await?, Reply::RegisterBroker)
    }

    /// Returns one result per topic, in the order asked.
    pub async fn elect_leaders(&self, ask: ElectLeaders, patience: Patience) -> Result<Vec<ElectedTopic>, ControllerError> {
        reply!(self.ask(Request::ElectLeaders(ask), patience).await?, Reply::ElectLeaders)
    }

    /// Returns one result per topic, in the order asked.
    pub async fn reassign_partitions(&self, ask: ReassignPartitions, patience: Patience) -> Result<Vec<ReassignedTopic>, ControllerError> {
        reply!(self.ask(Request::ReassignPartitions(ask), patience).await?, Reply::ReassignPartitions)
    }

    /// Returns one result per replica, in the order asked.
    pub async fn assign_directories(&self, ask: AssignDirectories) -> Result<Vec<Result<(), AssignDirectoryError>>, ControllerError> {
        let Some(&broker_epoch) = self.member.as_ref().and_then(|(_, standing)| standing.epoch.get()) else {
            // A lone node corrects its directories before it registers.
            return reply!(self.ask(Request::AssignDirectories(ask), Patience::Endless).await?, Reply::AssignDirectories);
        };
        match self.remote() {
            Some(remote) => Ok(remote.assign_directories(broker_epoch, &ask).await?),
            None => self.assign_locally(broker_epoch, ask).await?.map_err(|_| ControllerError::Unknown),
        }
    }

    pub async fn assign_locally(
        &self,
        broker_epoch: i64,
        assignment: AssignDirectories,
    ) -> Result<Result<Vec<Result<(), AssignDirectoryError>>, BrokerEpochError>, ControllerError> {
        let ask = Request::AssignDirectoriesInEpoch { broker_epoch, assignment };
        reply!(self.ask(ask, Patience::Endless).await?, Reply::AssignDirectoriesInEpoch)
    }

    pub async fn heartbeat(
        &self,
        ask: Heartbeat,
        observed: Observations,
    ) -> Result<Result<BrokerStatus, BrokerEpochError>, ControllerError> {
        reply!(self.controller.ask_with(Request::Heartbeat(ask), observed).await?, Reply::Heartbeat)
    }

    /// Returns in how many partitions that changed who leads or is in sync; 0 if the controller is remote and does not say.
    pub async fn lose_directories(&self, ask: LoseDirectories) -> Result<usize, ControllerError> {
        if let Some((_, standing)) = self.member.as_ref().filter(|_| !self.controller.is_sole_member()) {
            standing.report_offline(&ask.directories).await;
            return Ok(0);
        }
        reply!(self.ask(Request::LoseDirectories(ask), Patience::Endless).await?, Reply::LoseDirectories)
    }

    pub async fn update_features(
        &self,
        ask: UpdateFeatures,
        patience: Patience,
    ) -> Result<Result<(), UpdateFeaturesError>, ControllerError> {
        reply!(self.ask(Request::UpdateFeatures(ask), patience).await?, Reply::UpdateFeatures)
    }

    pub async fn unregister_broker(
        &self,
        broker: BrokerId,
        patience: Patience,
    ) -> Result<Result<(), UnregisterBrokerError>, ControllerError> {
        reply!(self.ask(Request::UnregisterBroker { broker }, patience).await?, Reply::UnregisterBroker)
    }

    fn remote(&self) -> Option<Remote<'_>> {
        let (link, _) = self.member.as_ref()?;
        match link.locate() {
            Location::Remote(controller) => Some(Remote { link, controller }),
            Location::Local | Location::Unknown => None,
        }
    }

    async fn ask(&self, request: Request, patience: Patience) -> Result<Reply, ControllerError> {
        match patience {
            Patience::Endless => self.controller.ask(request).await,
            Patience::Until(deadline) => {
                self.os.clock.timeout_at(deadline.0, self.controller.ask(request)).await.unwrap_or(Err(ControllerError::TimedOut))
            }
        }
    }
}
