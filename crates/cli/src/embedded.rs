//! How the console, the schema registry and the HTTP proxy inside a broker's process reach that broker.

#![cfg_attr(
    not(all(feature = "console", feature = "http-proxy", feature = "registry")),
    allow(dead_code, reason = "each feature uses a part")
)]

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::Context;
use milena_config::dynamic::Levels;
use milena_config::properties::Properties;
use milena_config::{BrokerConfig, HostPort, Listener};

pub(crate) fn is_broker(config: &BrokerConfig) -> bool {
    listener_for(config).is_some()
}

/// The client properties with which a broker's own console or registry reaches it. They include the broker's trust store, but never its key or
/// its credentials.
pub(crate) fn properties_for(config: &BrokerConfig) -> anyhow::Result<Properties> {
    let (_, listener) = listener_for(config).context("the console needs a broker listener, and this node is only a controller")?;
    let mut properties = Properties::default();
    properties.set("security.protocol", listener.protocol.name());
    // The advertised address may be a published port or a load balancer, which the node itself cannot reach.
    if let Some(advertised) = listener.advertised.as_ref().filter(|advertised| !advertised.host.is_empty() && listener.port != 0) {
        let advertised = HostPort { port: if advertised.port == 0 { listener.port } else { advertised.port }, ..advertised.clone() };
        let host = match listener.host.as_deref() {
            None | Some("" | "0.0.0.0") => "127.0.0.1",
            Some("::") => "::1",
            Some(host) => host,
        };
        properties.set("milena.address.map", format!("{advertised}={}", HostPort { host: host.to_owned(), port: listener.port }));
    }
    for (name, value) in Levels::of_file(config.settings.clone()).security_options(&listener.name, None) {
        if listener.protocol.has_tls() && name.starts_with("ssl.truststore.") {
            properties.set(name, value);
        } else if listener.protocol.has_sasl() && name == "sasl.enabled.mechanisms" {
            properties.set("sasl.mechanism", value);
        }
    }
    Ok(properties)
}

/// As [`properties_for`], with only the first of the listener's SASL mechanisms.
pub(crate) fn service_properties_for(config: &BrokerConfig) -> anyhow::Result<Properties> {
    let mut properties = properties_for(config)?;
    if let Some(first) = properties.get("sasl.mechanism").and_then(|enabled| enabled.split(',').next()).map(str::to_owned) {
        properties.set("sasl.mechanism", first);
    }
    let gateways = milena_config::broker::HTTP_TRUSTED_GATEWAYS;
    properties.set(gateways.row.name, config.settings.get(gateways));
    Ok(properties)
}

/// Fails unless the value of `option` has the form of a listener's address.
pub(crate) fn check_listener(option: &str, properties: &Properties) -> anyhow::Result<()> {
    let listen = properties.get(option).unwrap_or_default();
    let is_valid = HostPort::parse_lenient(listen).is_ok_and(|address| !address.host.contains('/'));
    anyhow::ensure!(is_valid, "{option}={listen}: expected HOST:PORT");
    Ok(())
}

/// The address at which a broker's own console or registry reaches it. `bound` has the addresses of the broker listeners.
pub(crate) fn bootstrap_for(config: &BrokerConfig, bound: &[SocketAddr]) -> Option<String> {
    let (index, listener) = listener_for(config)?;
    let mut address = *bound.get(index)?;
    // A certificate is issued for the advertised name.
    let name = listener.advertised.as_ref().map(|advertised| &advertised.host).or(listener.host.as_ref());
    if let Some(name) = name.filter(|name| listener.protocol.has_tls() && !name.is_empty() && name.parse::<std::net::IpAddr>().is_err()) {
        let port = listener.advertised.as_ref().map(|advertised| advertised.port).filter(|port| *port != 0);
        return Some(format!("{name}:{}", port.unwrap_or(address.port())));
    }
    if address.ip().is_unspecified() {
        let is_explicit_v6 = listener.host.as_ref().is_some_and(|host| host.contains(':'));
        address.set_ip(if is_explicit_v6 { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() });
    }
    Some(address.to_string())
}

/// Whether the listener that the console and the registry use accepts connections from every interface.
pub(crate) fn is_exposed(config: &BrokerConfig) -> bool {
    listener_for(config).is_some_and(|(_, listener)| matches!(listener.host.as_deref(), None | Some("" | "0.0.0.0" | "::")))
}

/// Prefers a SASL listener, so that users log in even if another listener is open, and then one that is meant for clients.
///
/// The inter-broker listener replaces that choice if neither has any security, because its addresses reach every broker.
fn listener_for(config: &BrokerConfig) -> Option<(usize, &Listener)> {
    let listeners = || config.listeners.iter().filter(|listener| !listener.controller).enumerate();
    let is_internal = |listener: &Listener| listener.name == config.inter_broker_listener;
    let is_open = |listener: &Listener| !listener.protocol.has_sasl() && !listener.protocol.has_tls();
    let chosen = listeners().min_by_key(|(_, listener)| (!listener.protocol.has_sasl(), is_internal(listener)))?;
    listeners().find(|(_, listener)| is_internal(listener) && is_open(listener) && is_open(chosen.1)).or(Some(chosen))
}

/// As in a broker's listeners, `:PORT` means every interface, with IPv6 too if the host has it.
#[expect(clippy::disallowed_types, reason = "they serve on real sockets")]
pub(crate) fn with_host(listen: &str) -> String {
    match listen.strip_prefix(':').and_then(|port| port.parse::<u16>().ok()) {
        Some(port) if std::net::TcpListener::bind("[::]:0").is_ok() => format!("[::]:{port}"),
        Some(port) => format!("0.0.0.0:{port}"),
        None => listen.to_owned(),
    }
}
