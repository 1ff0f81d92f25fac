//! Finds out which gated features the other voters have (`engine/metadata/gates`).

use futures_util::future::join_all;
use milena_engine::metadata::{BrokerFeature, Request, VoterFeatures};
use milena_engine::types::BrokerId;
use milena_node::runtime::peer::Address;
use milena_reports::health::Contact;
use milena_support::CollectByInsert;

use super::Controller;
use super::types::broker_id;
use super::voters::VoterError;

impl Controller {
    /// The features of the other voters, if deciding `request` may need them. The controller loop must not wait for this.
    pub(super) async fn voters_for(&self, request: &Request) -> VoterFeatures {
        if self.quorum.active_term().is_none() || self.is_sole_member() {
            return VoterFeatures::new();
        }
        if !self.quorum.applied.borrow().image.may_open_gate(request) {
            return VoterFeatures::new();
        }
        let others = self.voters().into_iter().filter(|(id, _)| *id != broker_id(self.quorum.node()));
        let probes = others.map(|(id, address)| async move {
            match address {
                Some(address) => (id, self.features_of(id, &address).await),
                None => (id, None),
            }
        });
        join_all(probes).await.into_iter().collect_by_insert()
    }

    /// The level of `kraft.version`, by which Kafka's users tell a dynamic quorum from a static one.
    pub fn kraft_level(&self) -> i16 {
        super::voters::is_dynamic(&self.quorum).into()
    }

    /// Refuses a new voter that lacks a feature in use.
    pub(super) async fn check_release(&self, id: u64, address: &Address) -> Result<(), VoterError> {
        let gates: Vec<_> = self.quorum.applied.borrow().image.gates_in_use().collect();
        if gates.is_empty() {
            return Ok(());
        }
        let Some(features) = self.features_of(broker_id(id), address).await else {
            return Err(VoterError::Unreachable { id, address: address.to_string(), reason: "it did not report its features".to_owned() });
        };
        match gates.iter().find(|gate| !gate.is_among(&features)) {
            Some(gate) => Err(VoterError::OldRelease { id, title: gate.title }),
            None => Ok(()),
        }
    }

    /// `None` if the node does not respond.
    async fn features_of(&self, id: BrokerId, address: &Address) -> Option<Vec<BrokerFeature>> {
        let outcome = Box::pin(self.probe(id, address)).await;
        if !matches!(outcome.contact, Contact::Reached | Contact::Replaced) {
            return None;
        }
        let report = outcome.report?;
        Some(report.features.into_iter().map(|(name, (lowest, highest))| BrokerFeature { name, lowest, highest }).collect())
    }
}
