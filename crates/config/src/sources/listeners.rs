//! Reads the listeners from options that are not validated yet. Malformed entries are skipped; `BrokerConfig::load` reports them.

use crate::listener::{SecurityProtocol, parse_listener};
use crate::properties::Properties;
use crate::property;

/// The options that decide each port's protocol.
pub(super) const OPTIONS: [&str; 2] = ["listeners", "listener.security.protocol.map"];

pub(super) struct Endpoint {
    /// In upper case.
    pub(super) name: String,
    /// `None` for the controller listener of other nodes.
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
    let endpoint = |(name, port): (String, Option<u16>)| {
        let mapped =
            list(OPTIONS[1]).filter_map(|pair| pair.split_once(':')).filter(|(key, _)| key.trim().eq_ignore_ascii_case(&name)).last();
        let protocol = SecurityProtocol::parse(mapped.map_or(name.as_str(), |(_, protocol)| protocol.trim()));
        Endpoint { is_controller: controllers.contains(&name), protocol: protocol.unwrap_or(SecurityProtocol::Plaintext), name, port }
    };
    found.into_iter().map(endpoint).collect()
}

/// The name of the listener that brokers use among themselves, in upper case.
pub(super) fn inter_broker(properties: &Properties) -> String {
    let name = properties.get("inter.broker.listener.name").or(properties.get("security.inter.broker.protocol"));
    name.unwrap_or("PLAINTEXT").trim().to_uppercase()
}
