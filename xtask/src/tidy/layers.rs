//! Checks that each layer of `crates/broker` imports only lower layers. Tests may import anything.

use super::Source;

const BROKER: &str = "crates/broker/src/";

/// From the lowest to the highest.
const LAYERS: &[&str] = &[
    "runtime",
    "observability",
    "log",
    "controller",
    "startup",
    "cluster",
    "replica",
    "maintenance",
    "replication",
    "coordinator",
    "link",
    "audit",
    "api",
    "network",
    "server",
];

pub(super) fn faults(sources: &[Source]) -> Vec<String> {
    sources.iter().flat_map(file_faults).collect()
}

fn file_faults(source: &Source) -> Vec<String> {
    let Some(path) = source.path.strip_prefix(BROKER) else { return Vec::new() };
    let module: Vec<&str> = path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
    if module == ["lib"] || module.contains(&"tests") {
        return Vec::new();
    }
    let layer = module[0];
    let Some(rank) = LAYERS.iter().position(|known| *known == layer) else {
        return vec![format!("{}: `{layer}` is not a layer; move the file, or add the layer to tidy", source.path)];
    };
    let relative_root = "super::".repeat(module.len());
    let mut faults = Vec::new();
    for (line, number) in source.text.lines().take_while(|line| !line.ends_with("mod tests {")).zip(1..) {
        let code = line.split("//").next().unwrap_or_default().replace(&relative_root, "crate::");
        for path in code.split("crate::").skip(1) {
            let target = path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            if !LAYERS[..=rank].contains(&target) {
                faults.push(format!("{}:{number}: `crate::{target}` is not a layer at or below `{layer}`", source.path));
            }
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_downward_imports_pass() {
        let cases = [
            ("replica/mod.rs", "use crate::log::PartitionFiles;", 0),
            ("replica/errors.rs", "use super::partition::Partition;", 0),
            ("replica/mod.rs", "use crate::api::context::Broker;", 1),
            ("replica/mod.rs", "use super::api::context::Broker;", 1),
            ("replica/mod.rs", "use crate::context::Broker;", 1),
            ("replica/mod.rs", "use crate::{api, log};", 1),
            ("replica/mod.rs", "/// See [`crate::api`].\nmod tests {\nuse crate::server;", 0),
            ("replica/tests.rs", "use crate::server;", 0),
            ("stray.rs", "", 1),
        ];
        for (path, text, expected) in cases {
            assert_eq!(file_faults(&Source { path: format!("{BROKER}{path}"), text: text.to_owned() }).len(), expected, "{path}: {text}");
        }
    }
}
