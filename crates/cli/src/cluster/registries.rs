//! The schema registries of `milena cluster up`: one on each node.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context;
use milena_os::Os;
use milena_os::net::ListenOptions;

const DEFAULT_PORT: u16 = 8081;
const CONNECT_PORT: u16 = 8083;

#[derive(Debug, clap::Args)]
pub(super) struct Registries {
    /// Also serve a schema registry from every node, by default on ports from 8081, except Connect's 8083.
    #[arg(long)]
    registry: bool,
    /// The registry's port on node 1. The other nodes follow it; 0 selects free ports. Implies --registry.
    #[arg(long, value_name = "PORT")]
    registry_port: Option<u16>,
}

impl Registries {
    /// An address for each of `nodes`, or none if no flag asks for them.
    pub(super) fn addresses(&self, os: &Os, nodes: usize) -> anyhow::Result<Vec<SocketAddr>> {
        let Some(first) = self.registry_port.or(self.registry.then_some(DEFAULT_PORT)) else { return Ok(Vec::new()) };
        let bind = |index: u16| {
            let skipped = u16::from(self.registry_port.is_none() && index >= CONNECT_PORT - DEFAULT_PORT);
            let port = if first == 0 { 0 } else { first.checked_add(index + skipped).context("--registry-port is too high")? };
            let bound = os.net.bind((Ipv4Addr::LOCALHOST, port).into(), ListenOptions::default());
            bound.with_context(|| format!("the schema registry cannot use port {port}; choose others with --registry-port"))
        };
        let listeners = (0..).take(nodes).map(bind).collect::<anyhow::Result<Vec<_>>>()?;
        listeners.iter().map(|listener| Ok(listener.local_addr()?)).collect()
    }
}
