//! Opens the controller listeners on the quorum's runtime, so that they are served while the broker's threads wait for a data disk.

use std::net::SocketAddr;
use std::sync::Arc;

use milena_config::{BrokerConfig, Listener as ListenerConfig};
use milena_network::controller_listener::listen;
use milena_os::Os;
use milena_requests::api::context::Broker;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::{StartError, bind};

/// The listeners are served until this is dropped.
#[derive(Debug)]
pub(super) struct ControllerListeners {
    pub(super) addresses: Vec<SocketAddr>,
    _tasks: JoinSet<()>,
}

fn served(config: &BrokerConfig) -> impl Iterator<Item = &ListenerConfig> {
    config.listeners.iter().filter(|listener| listener.controller)
}

/// Fails if a port is taken, before the start has changed anything. A socket cannot move between runtimes, so `start` binds again.
pub(super) async fn check_ports(os: &Os, config: &BrokerConfig) -> Result<(), StartError> {
    for listener in served(config) {
        bind(os, config, listener).await?;
    }
    Ok(())
}

pub(super) async fn start(broker: &Arc<Broker>) -> Result<ControllerListeners, StartError> {
    let (controller, mut tasks, mut addresses) = (&broker.node.cluster.controller, JoinSet::new(), vec![]);
    for listener in served(&broker.node.config) {
        let (send_bound, bound) = oneshot::channel();
        let (owner, config) = (Arc::clone(broker), listener.clone());
        let serve = async move {
            match bind(&owner.node.os, &owner.node.config, &config).await {
                Ok((_, socket, address)) => {
                    drop(send_bound.send(Ok(address)));
                    listen(owner, Arc::from(config.name), socket).await;
                }
                Err(error) => drop(send_bound.send(Err(error))),
            }
        };
        tasks.spawn_on(serve, controller.runtime());
        let address = bound.await.map_err(|_| StartError::Failed("the metadata quorum stopped during startup".to_owned()))??;
        if Some(listener) == broker.node.config.controller_listener() {
            controller.on_listening(address.port());
        }
        tracing::info!(listener = %listener.name, %address, "controller_listening");
        addresses.push(address);
    }
    if !broker.node.config.roles().broker {
        let auditing = Arc::clone(broker);
        tasks.spawn(async move { auditing.audit.flush(&auditing.node).await });
    }
    Ok(ControllerListeners { addresses, _tasks: tasks })
}
