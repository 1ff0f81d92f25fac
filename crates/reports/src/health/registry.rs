//! The rules for schema registries. The caller asks the registries, because that needs HTTP.

use super::finding::{Finding, Health, Status};
use super::view::ClusterView;

/// The registry's topic, unless its options name another.
pub const SCHEMAS_TOPIC: &str = "_schemas";

/// The state of one node of a schema registry.
#[derive(Debug)]
pub struct RegistryHealth {
    pub url: String,
    /// `None` if it could not be asked, as it may listen only on another network, or with TLS.
    pub is_ready: Option<bool>,
    pub detail: String,
}

impl RegistryHealth {
    pub fn new(url: String, is_ready: Option<bool>, detail: String) -> Self {
        Self { url, is_ready, detail }
    }
}

impl Health {
    /// Adds a problem for each registry that fails, and a warning for each that could not be asked.
    pub fn add_registries(&mut self, registries: &[RegistryHealth]) {
        for RegistryHealth { url, is_ready, detail } in registries {
            let message = format!("schema registry {url}: {}", detail.trim_end_matches('.'));
            match is_ready {
                Some(true) => {}
                Some(false) => self.findings.push(Finding::problem("registry_failing", message, "Check the registry's URL and its log.")),
                None => self.findings.push(Finding::warning("registry_not_checked", message, "Name its URL and its credentials.")),
            }
            if *is_ready == Some(false) && self.status != Status::Unavailable {
                self.status = Status::Degraded;
            }
        }
        self.findings.sort_by_key(|finding| finding.severity);
    }
}

/// The IDs of the deleted schema topics that are still held.
pub fn held_schema_topics(view: &ClusterView) -> impl Iterator<Item = &str> {
    view.held_topics.iter().filter_map(|topic| topic.name.strip_prefix(SCHEMAS_TOPIC)?.strip_prefix('~'))
}

/// A warning for each deleted schema topic that is still held, unless it is known to be empty or a link has replaced it.
pub fn deleted_schemas(view: &ClusterView) -> Vec<Finding> {
    if view.has_linked_schemas {
        return Vec::new();
    }
    let is_empty = |id: &str| {
        let sizes = view.nodes.values().filter_map(|node| node.report.as_ref()?.storage.as_ref()?.held_bytes.get(id));
        sizes.max() == Some(&0)
    };
    let make_room = match view.topics.iter().flatten().any(|topic| topic.name == SCHEMAS_TOPIC) {
        true => format!("`milena topics delete {SCHEMAS_TOPIC}` and "),
        false => String::new(),
    };
    let finding = |id: &str| {
        let message = format!("a deleted {SCHEMAS_TOPIC} is held, and the records that use its schemas cannot be decoded");
        let remedy = format!(
            "To get the schemas back, run {make_room}`milena topics undelete {SCHEMAS_TOPIC} --topic-id {id}`, and restart the \
             registries. To give them up, run `milena topics purge {SCHEMAS_TOPIC} --topic-id {id}`."
        );
        Finding::warning("schemas_topic_deleted", message, remedy)
    };
    held_schema_topics(view).filter(|id| !is_empty(id)).map(finding).collect()
}
