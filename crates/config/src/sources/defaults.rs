//! The lowest source: the container image's file, or the built-in values.

use std::path::Path;

use super::merge::Merge;
use super::{Notice, listeners, synonyms};
use crate::broker::LOG_DIR;
use crate::listener::{SecurityProtocol, parse_listener};
use crate::properties::Properties;
use crate::{BrokerConfig, property};

const ADVERTISED: &str = "advertised.listeners";
const METRICS: &str = "metrics.listener";
/// A set-up with one of these variables was written for an image that advertises the host name, which is Kafka's default.
const ADVERTISES_HOST_NAME: [&str; 4] =
    ["KAFKA_LISTENERS", "KAFKA_CFG_LISTENERS", "KAFKA_CFG_ZOOKEEPER_CONNECT", "ALLOW_PLAINTEXT_LISTENER"];

pub(super) fn apply_built_in(properties: &mut Properties, notices: &mut Vec<Notice>) {
    if properties.get("listeners").is_none() && properties.get("host.name").is_none() {
        // `port` alone would bind every interface; choosing a port must not expose the broker.
        if properties.get("port").is_some() {
            properties.set("host.name", "127.0.0.1");
        }
        if synonyms::find_set(properties, ADVERTISED).is_some() {
            notices.push(Notice::LoopbackOnly);
        }
    }
    for (name, value) in BrokerConfig::without_file().iter() {
        if synonyms::find_set(properties, name).is_none() {
            properties.set(name, value);
        }
    }
}

/// Keeps the data directory and the listener of a node without a file, where a file names none. Kafka would use `/tmp` and every interface.
///
/// A file with a node ID or an address for others was written for Kafka or for a cluster, so it keeps Kafka's listener.
pub(super) fn apply_below_file(merge: &mut Merge<'_>, read_meta: &dyn Fn(&Path) -> Option<Properties>) {
    let built_in = BrokerConfig::without_file();
    let is_set = |merge: &Merge<'_>, name| synonyms::find_set(&merge.properties, name).is_some();
    let (own, kafkas) = (built_in.get("log.dirs").unwrap_or_default(), crate::settings::Settings::default().get(LOG_DIR).join(","));
    if !is_set(merge, "log.dirs") {
        match [own, &kafkas].map(|directory| read_meta(Path::new(directory)).is_some()) {
            [true, true] => merge.refuse(format!("both {own} and {kafkas} hold a node; name the one to use in log.dirs")),
            [_, false] => merge.properties.set("log.dirs", own),
            [false, true] => {}
        }
    }
    let is_for_network = ["node.id", ADVERTISED, "controller.quorum.voters"];
    if is_for_network.into_iter().any(|name| is_set(merge, name)) || merge.properties.get("host.name").is_some() {
        return;
    }
    if !is_set(merge, "listeners") {
        merge.properties.set("listeners", built_in.get("listeners").unwrap_or_default());
    } else if merge.properties.get("listeners").is_none() {
        // `port` alone would bind every interface.
        merge.properties.set("host.name", "127.0.0.1");
    }
}

/// Adds `defaults`, except that their two listener options are replaced where they do not fit the user's.
pub(super) fn apply_image(defaults: &Properties, merge: &mut Merge<'_>) {
    let parse =
        |list: Option<&str>| property::list(list.unwrap_or_default()).filter_map(|text| parse_listener(text).ok()).collect::<Vec<_>>();
    let (advertised, own) = (parse(merge.option(ADVERTISED)), parse(defaults.get("listeners")));
    if advertised.iter().any(|(name, _)| own.iter().all(|(default, _)| default != name)) {
        // As in Apache's and Confluent's images.
        let derived: Vec<String> = advertised.iter().map(|(name, address)| format!("{name}://:{}", address.port)).collect();
        merge.set_default("listeners", &derived.join(","));
    }
    let bound = parse(merge.option("listeners").or(defaults.get("listeners")));
    let is_from_kafka = ADVERTISES_HOST_NAME.iter().any(|name| merge.variable(name).is_some());
    let fits = !is_from_kafka && parse(defaults.get(ADVERTISED)).iter().all(|(name, _)| bound.iter().any(|(other, _)| other == name));
    let chose_metrics = [METRICS, "milena.metrics.security.protocol"].iter().any(|name| merge.properties.get(name).is_some());
    defaults.iter().filter(|(name, _)| fits || *name != ADVERTISED).for_each(|(name, value)| merge.set_default(name, value));
    let endpoints = listeners::endpoints(&merge.properties);
    // The metrics name topics, groups and users, which a secured listener shows to nobody without a login.
    let has_clients = endpoints.iter().any(|endpoint| !endpoint.is_controller);
    let mut for_clients = endpoints.iter().filter(|endpoint| endpoint.is_controller != has_clients);
    let is_secured = for_clients.all(|endpoint| endpoint.protocol != SecurityProtocol::Plaintext);
    if let Some(port) = defaults.get(METRICS).filter(|address| address.starts_with(':') && is_secured && !chose_metrics) {
        merge.properties.set(METRICS, format!("127.0.0.1{port}"));
    }
    if let [only] = endpoints.iter().filter(|endpoint| !endpoint.is_controller).collect::<Vec<_>>()[..]
        && only.name != "PLAINTEXT"
    {
        merge.set_default("inter.broker.listener.name", &only.name);
    }
}
