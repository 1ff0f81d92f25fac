//! Where other nodes are, and requests to the active controller on behalf of this broker's partitions.

use std::net::IpAddr;
use std::time::Duration;

use milena_engine::metadata::{Broker, Endpoint, Image};
use milena_engine::types::BrokerId;

use super::link::Location;
use super::{Cluster, ControllerRequest, endpoint_for};
use crate::controller::ControllerError;
use crate::runtime::peer::Address;

impl Cluster {
    /// Makes one attempt at the active controller. After any error the outcome is unknown.
    pub(crate) async fn call_controller<R: ControllerRequest>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ControllerError> {
        match self.link.locate() {
            Location::Remote(controller) => self.link.call(&controller, request, version, timeout).await,
            Location::Unknown => Err(ControllerError::NotController),
            Location::Local => tokio::select! {
                biased;
                response = request.serve(&self.controller, version) => response,
                () = self.os.clock.sleep(timeout) => Err(ControllerError::TimedOut),
            },
        }
    }

    /// The inter-broker listener of `broker`. A node without the broker role may not know its name, and takes the first listener.
    pub(crate) fn peer_address(&self, image: &Image, broker: BrokerId) -> Option<Address> {
        let endpoints = &image.broker(broker)?.endpoints;
        let named = endpoints.iter().find(|endpoint| endpoint.listener == self.config.inter_broker_listener);
        self.address_of(broker, named.or_else(|| endpoints.first().filter(|_| !self.config.roles().broker))?)
    }

    /// Where a client that came in by `listener` at our address `local` reaches `broker`; `None`: not by that listener.
    pub(crate) fn endpoint_of(&self, broker: &Broker, listener: &str, local: IpAddr) -> Option<(String, u16)> {
        if broker.id == self.node {
            return endpoint_for(&broker.endpoints, listener, local);
        }
        let address = self.address_of(broker.id, broker.endpoints.iter().find(|endpoint| endpoint.listener == listener)?)?;
        Some((address.host, address.port))
    }

    /// Only a node that started alone can have registered without a host. It is a voter, so its controller's host stands in.
    fn address_of(&self, broker: BrokerId, endpoint: &Endpoint) -> Option<Address> {
        if !endpoint.host.is_empty() {
            return Some(Address { host: endpoint.host.clone(), port: endpoint.port });
        }
        let active = self.controller.active().borrow().clone().map(|active| (active.node, active.address));
        let known = active.into_iter().chain(self.controller.voters()).filter(|(id, _)| *id == broker).filter_map(|(_, address)| address);
        known.map(|address| address.host).find(|host| !host.is_empty()).map(|host| Address { host, port: endpoint.port })
    }
}
