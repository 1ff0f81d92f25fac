//! The schema registries of `milena cluster up`: one on each node.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context;
use milena_os::Os;
use milena_os::net::ListenOptions;

use crate::http_proxy;

const DEFAULT_PORT: u16 = 8081;
const CONNECT_PORT: u16 = 8083;

#[derive(Debug, clap::Args)]
pub(super) struct Registries {
    /// Also serve a schema registry from every node, by default on ports from 8081, except the HTTP proxy's and Connect's 8083.
    #[arg(long)]
    registry: bool,
    /// The registry's port on node 1. The other nodes follow it; 0 selects free ports. Implies --registry.
    #[arg(long, value_name = "PORT")]
    registry_port: Option<u16>,
}

impl Registries {
    /// An address for each of `nodes`, or none if no flag asks for them. The default ports leave out `http_proxy_port`.
    pub(super) fn addresses(&self, os: &Os, nodes: usize, http_proxy_port: Option<u16>) -> anyhow::Result<Vec<SocketAddr>> {
        let Some(first) = self.registry_port.or(self.registry.then_some(DEFAULT_PORT)) else { return Ok(Vec::new()) };
        let is_kept_free = |port: u16| {
            self.registry_port.is_none() && ([http_proxy::DEFAULT_PORT, CONNECT_PORT].contains(&port) || Some(port) == http_proxy_port)
        };
        let bind = |index: usize| {
            let mut ports = (first..=u16::MAX).filter(|port| !is_kept_free(*port));
            let port = if first == 0 { 0 } else { ports.nth(index).context("--registry-port is too high")? };
            let bound = os.net.bind((Ipv4Addr::LOCALHOST, port).into(), ListenOptions::default());
            bound.with_context(|| format!("the schema registry cannot use port {port}; choose others with --registry-port"))
        };
        let listeners = (0..).take(nodes).map(bind).collect::<anyhow::Result<Vec<_>>>()?;
        listeners.iter().map(|listener| Ok(listener.local_addr()?)).collect()
    }
}
