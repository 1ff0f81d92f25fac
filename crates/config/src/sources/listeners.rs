//! Reads the listeners from options that are not validated yet. Malformed entries are skipped; `BrokerConfig::load` reports them.

use crate::broker::METRICS_SECURITY_PROTOCOL;
use crate::listener::{SecurityProtocol, parse_listener};
use crate::properties::Properties;
use crate::property;

/// The options that decide each port's protocol.
pub(super) const OPTIONS: [&str; 2] = ["listeners", "listener.security.protocol.map"];
/// The options that choose the listener that brokers use among themselves.
pub(super) const INTER_BROKER: [&str; 2] = ["inter.broker.listener.name", "security.inter.broker.protocol"];
/// The name in the prefixed options of the metrics listener.
pub(super) const METRICS: &str = "metrics";

pub(super) struct Endpoint {
    /// In upper case.
    pub(super) name: String,
    /// `None` for the controller listener of other nodes, and for the metrics listener.
    pub(super) port: Option<u16>,
    pub(super) protocol: SecurityProtocol,
    pub(super) is_controller: bool,
}

/// The listeners that the node binds, and the controller listeners that it connects to.
pub(super) fn endpoints(properties: &Properties) -> Vec<Endpoint> {
    let list = |name: &str| property::list(properties.get(name).unwrap_or_default());
    let controllers: Vec<String> = list("controller.listener.names").map(str::to_uppercase).collect();
    let bound = property::list(properties.get(OPTIONS[0]).unwrap_or("PLAINTEXT://:9092")).filter_map(|text| parse_listener(text).ok());
    let mut found: Vec<(String, Option<u16>)> = bound.map(|(name, address)| (name, Some(address.port))).collect();
    let remote: Vec<&String> = controllers.iter().filter(|name| found.iter().all(|(bound, _)| bound != *name)).collect();
    found.extend(remote.into_iter().map(|name| (name.clone(), None)));
    let endpoint = |(name, port): (String, Option<u16>)| Endpoint {
        is_controller: controllers.contains(&name),
        protocol: protocol_of(properties, &name),
        name,
        port,
    };
    found.into_iter().map(endpoint).collect()
}

/// [`endpoints`] and the metrics listener.
pub(super) fn with_metrics(properties: &Properties) -> Vec<Endpoint> {
    let is_on = properties.get("metrics.listener").is_none_or(|address| !address.trim().is_empty());
    let protocol = parse_protocol(properties.get(METRICS_SECURITY_PROTOCOL.row.name).unwrap_or_default());
    let metrics = is_on.then(|| Endpoint { name: METRICS.to_uppercase(), port: None, protocol, is_controller: false });
    endpoints(properties).into_iter().chain(metrics).collect()
}

/// The protocol of the listener `name`.
pub(super) fn protocol_of(properties: &Properties, name: &str) -> SecurityProtocol {
    let pairs = property::list(properties.get(OPTIONS[1]).unwrap_or_default()).filter_map(|pair| pair.split_once(':'));
    let mapped = pairs.filter(|(key, _)| key.trim().eq_ignore_ascii_case(name.trim())).last();
    parse_protocol(mapped.map_or(name, |(_, protocol)| protocol))
}

/// An unknown protocol counts as PLAINTEXT.
pub(super) fn parse_protocol(text: &str) -> SecurityProtocol {
    SecurityProtocol::parse(&text.trim().to_uppercase()).unwrap_or(SecurityProtocol::Plaintext)
}

/// The name of the listener that brokers use among themselves, in upper case.
pub(super) fn inter_broker(properties: &Properties) -> String {
    let name = properties.get(INTER_BROKER[0]).or(properties.get(INTER_BROKER[1]));
    name.unwrap_or("PLAINTEXT").trim().to_uppercase()
}
