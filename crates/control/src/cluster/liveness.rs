//! Detects a dead broker process without waiting for its session to expire.
//!
//! Every controller keeps an idle connection to each unfenced broker. When a process dies, its kernel closes that connection and refuses
//! the next one. Standby controllers watch too, so a new active controller knows at once whether its predecessor's broker died.
//!
//! A refusal counts only at an address that has accepted a connection before, so a firewall between controllers and brokers fences nobody.
//! A machine that stops without closing its connections is left to the session timeout.

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use milena_engine::metadata::{Broker, ConnectionLoss, Endpoint, Request, SecurityProtocol};
use milena_engine::types::BrokerId;
use milena_node::runtime::dial::{LastAddresses, dial};
use milena_node::runtime::peer::{Address, Peer};
use milena_node::runtime::resolver::is_name;
use milena_os::Os;
use milena_os::net::Stream;
use milena_support::Backoff;
use tokio::task::{AbortHandle, JoinSet};

use crate::cluster::Cluster;
use crate::cluster::link::{Link, Location};
use crate::controller::Controller;

/// The longest pause between connection attempts, and the time that one may take.
const RECONNECT_PAUSE_MAX: Duration = Duration::from_secs(2);
const RECONNECT_PAUSE_MIN: Duration = Duration::from_millis(1);
const CLIENT_ID: &str = "milena-liveness";

impl Cluster {
    /// Watches the other unfenced brokers until the future is dropped. On a lone node it never wakes.
    pub async fn watch_brokers(&self) {
        let changed = self.on_broker_change();
        let mut tasks = JoinSet::new();
        let mut watched: BTreeMap<(BrokerId, i64), AbortHandle> = BTreeMap::new();
        loop {
            changed.notified().await;
            let image = self.image();
            let mut before = std::mem::take(&mut watched);
            for broker in image.brokers().filter(|broker| !broker.fenced && broker.id != self.node) {
                let Some(address) = self.peer_address(&image, broker.id) else { continue };
                let task = before.remove(&(broker.id, broker.epoch)).unwrap_or_else(|| {
                    let (os, link, controller) = (self.os.clone(), Arc::clone(&self.link), self.controller.clone());
                    let checked = self.can_identify(broker, &address).then(|| self.peer(broker.id, address.clone(), CLIENT_ID));
                    tasks.spawn(Watch { os, link, controller, broker: broker.id, broker_epoch: broker.epoch, address, checked }.run())
                });
                watched.insert((broker.id, broker.epoch), task);
            }
            before.values().for_each(AbortHandle::abort);
            while tasks.try_join_next().is_some() {}
        }
    }

    /// A name can still lead to another node. A dedicated controller cannot check that over TLS, because it may lack the brokers' stores.
    fn can_identify(&self, broker: &Broker, address: &Address) -> bool {
        let is_plain =
            |endpoint: &Endpoint| matches!(endpoint.security_protocol, SecurityProtocol::Plaintext | SecurityProtocol::SaslPlaintext);
        is_name(&address.host) && (self.config.roles().broker || self.peer_endpoint(broker).is_some_and(is_plain))
    }
}

/// Watches one incarnation of one broker.
struct Watch {
    os: Os,
    link: Arc<Link>,
    controller: Controller,
    broker: BrokerId,
    broker_epoch: i64,
    address: Address,
    /// Finds the IP address at which this broker, and no other node, responds.
    checked: Option<Peer>,
}

impl Watch {
    async fn run(self) {
        let mut accepted_at = None;
        let mut pause = RECONNECT_PAUSE_MIN;
        loop {
            let location = self.link.locate();
            let started = self.link.now();
            match self.connect(accepted_at).await {
                Ok((stream, address)) => {
                    accepted_at = Some(address);
                    // A broker sends nothing unasked, so this returns when the connection ends.
                    let _ = stream.read(&mut [0]).await;
                    if self.link.now() - started > RECONNECT_PAUSE_MAX {
                        pause = RECONNECT_PAUSE_MIN;
                    }
                    self.report(ConnectionLoss::Closed).await;
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && accepted_at.is_some() => {
                    if self.report(ConnectionLoss::Refused).await {
                        tracing::warn!(broker = self.broker.get(), address = %self.address, "broker_refuses_connections");
                        accepted_at = None;
                    }
                }
                Err(_) => {}
            }
            self.link.pause(&location, pause).await;
            pause = Backoff::new(RECONNECT_PAUSE_MIN, RECONNECT_PAUSE_MAX).after(pause);
        }
    }

    /// Connects to `known`, else to one of the broker's addresses. Those must be current, because another node may have the earlier ones.
    async fn connect(&self, known: Option<SocketAddr>) -> io::Result<(Stream, SocketAddr)> {
        let resolver = self.controller.resolver();
        if known.is_none() {
            resolver.wait_for_lookup(&self.address.host).await?;
        }
        let attempt = async {
            let with_address = |stream: Stream| ready(stream.peer_addr().map(|address| (stream, address)));
            let known = match &self.checked {
                Some(peer) if known.is_none() => Some(Box::pin(peer.locate()).await?),
                Some(_) | None => known,
            };
            match known {
                Some(address) => Ok((self.os.net.connect(address).await?, address)),
                None => dial(resolver, &self.address, LastAddresses::AtOnce, with_address).await,
            }
        };
        self.os.clock.timeout(RECONNECT_PAUSE_MAX, attempt).await.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Returns whether this node's controller is active and took the report.
    async fn report(&self, loss: ConnectionLoss) -> bool {
        let report = Request::ConnectionLost { broker: self.broker, broker_epoch: self.broker_epoch, loss };
        self.link.locate() == Location::Local && self.controller.ask(report).await.is_ok()
    }
}
