//! Where other nodes are, and requests to the active controller on behalf of this broker's partitions.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_engine::metadata::{Broker, Endpoint, Image};
use milena_engine::types::BrokerId;
use milena_node::runtime::peer::{Address, Peer};
use milena_node::runtime::reachability;
use milena_node::runtime::resolver::is_name;
use milena_reports::health::{BrokenLink, FailedLookup};
use tokio::sync::Notify;

use super::link::Location;
use super::{Cluster, ControllerRequest, endpoint_for};
use crate::controller::ControllerError;

const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);

impl Cluster {
    /// Makes one attempt at the active controller. After any error the outcome is unknown.
    pub async fn call_controller<R: ControllerRequest>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ControllerError> {
        match self.link.locate() {
            Location::Remote(controller) => self.link.call(&controller, request, version, timeout).await,
            Location::Unknown => Err(ControllerError::NotController),
            Location::Local => {
                self.os.clock.timeout(timeout, request.serve(&self.controller, version)).await.unwrap_or(Err(ControllerError::TimedOut))
            }
        }
    }

    /// The inter-broker listener of `broker`. A node without the broker role may not know its name, and takes the first listener.
    pub fn peer_address(&self, image: &Image, broker: BrokerId) -> Option<Address> {
        self.address_of(broker, self.peer_endpoint(image.broker(broker)?)?)
    }

    pub(super) fn peer_endpoint<'a>(&self, broker: &'a Broker) -> Option<&'a Endpoint> {
        let named = broker.endpoints.iter().find(|endpoint| endpoint.listener == self.config.inter_broker_listener);
        named.or_else(|| broker.endpoints.first().filter(|_| !self.config.roles().broker))
    }

    /// A connection to the inter-broker listener of `broker`, which is at `address`.
    pub fn peer(&self, broker: BrokerId, address: Address, client_id: &str) -> Peer {
        Peer::new(self.controller.resolver().clone(), self.security.to_brokers(), address, client_id).expecting(&self.id, broker)
    }

    /// Looks up the names of the other nodes whenever a broker registers, until the future is dropped. A failover then finds their
    /// addresses even if the name servers have failed meanwhile. It repeats the lookups, so that the status learns of such a failure.
    pub async fn prefetch_addresses(&self) {
        let changed = self.on_broker_change();
        let mut has_names = false;
        loop {
            tokio::select! {
                biased;
                () = changed.notified() => {}
                () = self.os.clock.sleep(LOOKUP_INTERVAL), if has_names => {}
            }
            let hosts: Vec<String> = self.other_nodes().into_iter().filter_map(|(_, address)| Some(address?.host)).collect();
            has_names = hosts.iter().any(|host| is_name(host));
            hosts.iter().for_each(|host| self.controller.resolver().prefetch(host));
        }
    }

    /// The names of the other nodes that no longer resolve.
    pub async fn failed_lookups(&self) -> Vec<FailedLookup> {
        reachability::failed_lookups(self.controller.resolver(), self.other_nodes()).await
    }

    /// The listeners of the other brokers and voters.
    fn other_nodes(&self) -> Vec<(BrokerId, Option<Address>)> {
        let image = self.image();
        let brokers = image.brokers().map(|broker| (broker.id, self.peer_address(&image, broker.id)));
        brokers.chain(self.controller.voters()).filter(|(id, _)| *id != self.node).collect()
    }

    /// Notified now if there are brokers, and at each change of one.
    pub(super) fn on_broker_change(&self) -> Arc<Notify> {
        let changed = Arc::new(Notify::new());
        let notify = Arc::clone(&changed);
        self.published.subscribe(Box::new(move |_, delta| {
            if !delta.brokers.is_empty() {
                notify.notify_one();
            }
        }));
        changed
    }

    /// The wanted brokers that this one cannot connect to, with their epochs.
    pub async fn test_broker_links(&self, image: &Image, is_wanted: impl Fn(&Broker) -> bool) -> Vec<(BrokenLink, i64)> {
        let others = image.brokers().filter(|broker| broker.id != self.node && is_wanted(broker));
        let targets: Vec<_> = others.filter_map(|broker| Some((broker.id, broker.epoch, self.peer_address(image, broker.id)?))).collect();
        let tests = targets.into_iter().map(|(id, epoch, address)| async move {
            Some((reachability::test(self.controller.resolver(), id, &address, false).await?, epoch))
        });
        join_all(tests).await.into_iter().flatten().collect()
    }

    /// Where a client that came in by `listener` at our address `local` reaches `broker`; `None`: not by that listener.
    pub fn endpoint_of(&self, broker: &Broker, listener: &str, local: IpAddr) -> Option<(String, u16)> {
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
