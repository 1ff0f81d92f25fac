//! Requests to an active controller on another node. Each call has a connection to itself, so a slow request delays no heartbeat.

use std::sync::Mutex;
use std::time::Duration;

use milena_client::wire::Request;
use milena_engine::types::{BrokerId, Monotonic};
use milena_node::runtime::peer::{Address, Peer, PeerError};
use milena_os::Os;
use milena_support::lock;

use crate::controller::{ActiveController, Controller, ControllerError};

/// The pause before a request is sent again to a controller that did not take it.
pub const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Connections that are kept for reuse.
const IDLE_MAX: usize = 4;
/// An older connection is not reused, because the controller may have closed it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// Where the active controller is.
#[derive(Debug, Clone, PartialEq)]
pub enum Location {
    Local,
    Remote(ActiveController),
    Unknown,
}

#[derive(Debug)]
pub struct Link {
    os: Os,
    controller: Controller,
    node: BrokerId,
    idle: Mutex<Vec<Idle>>,
}

#[derive(Debug)]
struct Idle {
    peer: Peer,
    controller: ActiveController,
    since: Monotonic,
}

impl Link {
    pub(crate) fn new(os: Os, controller: Controller, node: BrokerId) -> Self {
        Self { os, controller, node, idle: Mutex::default() }
    }

    pub(crate) fn now(&self) -> Monotonic {
        Monotonic(self.os.clock.now().1)
    }

    pub fn locate(&self) -> Location {
        let active = self.controller.active().borrow().clone();
        match active {
            Some(active) if active.node == self.node => Location::Local,
            Some(active) => Location::Remote(active),
            None if self.controller.is_sole_member() => Location::Local,
            None => Location::Unknown,
        }
    }

    /// Returns when the active controller is no longer at `location`.
    pub(crate) async fn moved_from(&self, location: &Location) {
        let mut active = self.controller.active();
        while self.locate() == *location {
            if active.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits before a retry, but not once the controller has moved from `location`.
    pub async fn pause(&self, location: &Location, pause: Duration) {
        self.os.clock.timeout(pause, self.moved_from(location)).await;
    }

    /// One attempt, abandoned if another controller or relay takes over. After any error but `NotController` the outcome is unknown.
    pub async fn call<R: Request>(
        &self,
        controller: &ActiveController,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ControllerError> {
        let mut route = self.controller.route();
        let relay = route.borrow_and_update().clone();
        let mut peer = self.take_peer(controller, relay.as_ref()).ok_or(ControllerError::NotController)?;
        let mut active = self.controller.active();
        let replaced = async { active.wait_for(|active| active.as_ref().is_some_and(|active| active != controller)).await.is_ok() };
        let outcome = tokio::select! {
            biased;
            outcome = peer.call(request, version, timeout) => outcome,
            true = replaced => return Err(ControllerError::Unknown),
            true = async { route.wait_for(|route| route.is_some() && *route != relay).await.is_ok() } => return Err(ControllerError::Unknown),
        };
        match outcome {
            Ok(response) => {
                self.keep_peer(controller, peer);
                Ok(response)
            }
            Err(error) => {
                tracing::debug!(api = R::KEY.name(), address = %peer.address(), %error, "controller_request_failed");
                if matches!(error, PeerError::Connect(_) | PeerError::TimedOut(_)) {
                    self.controller.on_unreachable();
                }
                Err(match error {
                    PeerError::Connect(_) => ControllerError::NotController,
                    PeerError::TimedOut(_) => ControllerError::TimedOut,
                    PeerError::Encode(_) => ControllerError::Unwritable,
                    PeerError::Io(_) | PeerError::FrameSize(_) | PeerError::Response(_) => ControllerError::Unknown,
                })
            }
        }
    }

    fn take_peer(&self, controller: &ActiveController, relay: Option<&Address>) -> Option<Peer> {
        let now = self.now();
        let all = std::mem::take(&mut *lock(&self.idle));
        // Closes the others outside the lock.
        let has_route = |peer: &Peer| peer.is_relay().then_some(peer.address()) == relay;
        let mut usable: Vec<Idle> = all
            .into_iter()
            .filter(|idle| idle.controller == *controller && has_route(&idle.peer) && now - idle.since < IDLE_TIME_MAX)
            .collect();
        let reused = usable.pop().map(|idle| idle.peer);
        lock(&self.idle).append(&mut usable);
        let relayed = || Some(self.controller.peer(None, relay?.clone()).relaying());
        let direct = || Some(self.controller.peer(Some(controller.node), controller.address.clone()?));
        reused.or_else(relayed).or_else(direct)
    }

    fn keep_peer(&self, controller: &ActiveController, peer: Peer) {
        let kept = Idle { peer, controller: controller.clone(), since: self.now() };
        let mut idle = lock(&self.idle);
        if idle.len() < IDLE_MAX {
            idle.push(kept);
        }
    }
}
