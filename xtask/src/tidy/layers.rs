//! Checks the order of the layers that share a crate; Cargo checks the order of the crates. Tests may import anything.

use super::Source;

/// The sources of a crate, and its layers from the lowest to the highest.
const CRATES: [(&str, &[&str]); 4] = [
    ("crates/node/src/", &["runtime", "observability", "log"]),
    ("crates/control/src/", &["controller", "startup", "cluster"]),
    ("crates/storage/src/", &["replica", "maintenance"]),
    ("crates/requests/src/", &["audit", "api"]),
];

pub(super) fn faults(sources: &[Source]) -> Vec<String> {
    sources.iter().flat_map(file_faults).collect()
}

fn file_faults(source: &Source) -> Vec<String> {
    let found = CRATES.iter().find_map(|(directory, layers)| Some((source.path.strip_prefix(directory)?, *layers)));
    let Some((path, layers)) = found else { return Vec::new() };
    let module: Vec<&str> = path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
    if module == ["lib"] || module.contains(&"tests") || source.path.ends_with("_model.rs") {
        return Vec::new();
    }
    let layer = module[0];
    let Some(rank) = layers.iter().position(|known| *known == layer) else {
        return vec![format!("{}: `{layer}` is not a layer; move the file, or add the layer to tidy", source.path)];
    };
    let relative_root = "super::".repeat(module.len());
    let mut faults = Vec::new();
    for (line, number) in source.text.lines().take_while(|line| !line.ends_with("mod tests {")).zip(1..) {
        let code = line.split("//").next().unwrap_or_default().replace(&relative_root, "crate::");
        for path in code.split("crate::").skip(1) {
            let target = path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            if !layers[..=rank].contains(&target) {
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
            ("replica/mod.rs", "use crate::replica::Replicas;", 0),
            ("replica/errors.rs", "use super::partition::Partition;", 0),
            ("replica/mod.rs", "use crate::maintenance::Maintenance;", 1),
            ("replica/mod.rs", "use super::maintenance::Maintenance;", 1),
            ("replica/mod.rs", "use crate::context::Broker;", 1),
            ("replica/mod.rs", "use crate::{maintenance, replica};", 1),
            ("replica/mod.rs", "/// See [`crate::maintenance`].\nmod tests {\nuse crate::maintenance;", 0),
            ("replica/tests.rs", "use crate::maintenance;", 0),
            ("stray.rs", "", 1),
        ];
        for (path, text, expected) in cases {
            assert_eq!(
                file_faults(&Source { path: format!("crates/storage/src/{path}"), text: text.to_owned() }).len(),
                expected,
                "{path}: {text}"
            );
        }
    }
}
