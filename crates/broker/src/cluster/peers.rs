//! How this broker reaches other nodes.

use std::time::Duration;

use milena_client::wire::Request;
use milena_engine::metadata::Image;
use milena_engine::types::BrokerId;

use super::Cluster;
use crate::controller::ControllerError;
use crate::runtime::peer::Address;

impl Cluster {
    /// The inter-broker listener of `broker`.
    pub(crate) fn peer_address(&self, image: &Image, broker: BrokerId) -> Option<Address> {
        let endpoint = image.broker(broker)?.endpoints.first().filter(|endpoint| !endpoint.host.is_empty())?;
        Some(Address { host: endpoint.host.clone(), port: endpoint.port })
    }

    /// A standalone node has no controller listener to call.
    pub(crate) async fn call_controller<R: Request>(&self, _: &R, _: i16, _: Duration) -> Result<R::Response, ControllerError> {
        Err(ControllerError::NotController)
    }
}
