//! Who may use whom, held against what cargo says. The same table stands in ARCHITECTURE.md.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::command::cargo_output;

/// Every crate may use it.
const SHARED: &str = "milena-support";

/// The broker's crates, from the lowest. Each may use those before it, and [`BELOW_BROKER`].
const BROKER: [&str; 9] = [
    "milena-node",
    "milena-control",
    "milena-storage",
    "milena-replication",
    "milena-coordinator",
    "milena-link",
    "milena-requests",
    "milena-network",
    "milena-broker",
];
const BELOW_BROKER: [&str; 8] =
    ["milena-engine", "milena-reports", "milena-client", "milena-security", "milena-http", "milena-protocol", "milena-os", "milena-config"];

/// A crate, and the crates of ours that it may use outside its tests.
const MAY_USE: &[(&str, &[&str])] = &[
    ("milena-config", &[]),
    ("milena-os", &["milena-config"]),
    ("milena-protocol", &[]),
    ("milena-engine", &["milena-protocol", "milena-config"]),
    ("milena-http", &[]),
    ("milena-fields", &[]),
    (SHARED, &[]),
    ("milena-security", &["milena-http", "milena-config"]),
    ("milena-client", &["milena-security", "milena-protocol", "milena-os", "milena-config"]),
    ("milena-s3", &[]),
    ("milena-tier-store", &["milena-s3", "milena-os", "milena-config"]),
    ("milena-schema", &["milena-security", "milena-http", "milena-config"]),
    ("milena-gateway", &["milena-admin", "milena-client", "milena-security", "milena-http", "milena-config"]),
    (
        "milena-registry",
        &[
            "milena-gateway",
            "milena-schema",
            "milena-admin",
            "milena-client",
            "milena-security",
            "milena-http",
            "milena-protocol",
            "milena-config",
        ],
    ),
    (
        "milena-http-proxy",
        &["milena-fields", "milena-gateway", "milena-schema", "milena-client", "milena-security", "milena-http", "milena-config"],
    ),
    ("milena-reports", &["milena-client", "milena-config", "milena-protocol"]),
    ("milena-admin", &["milena-reports", "milena-client", "milena-config", "milena-protocol"]),
    ("milena-operations", &["milena-admin", "milena-engine", "milena-fields", "milena-client", "milena-config"]),
    (
        "milena-tools",
        &[
            "milena-operations",
            "milena-fields",
            "milena-schema",
            "milena-admin",
            "milena-http",
            "milena-client",
            "milena-security",
            "milena-protocol",
            "milena-config",
        ],
    ),
    ("milena-streams", LIBRARIES),
    ("milena-connect-api", &["milena-client", "milena-config"]),
    ("milena-connect-database", &["milena-client", "milena-connect-api", "milena-security"]),
    ("milena-connect-iceberg", &["milena-connect-api", "milena-connect-s3", "milena-schema"]),
    ("milena-connect-s3", &["milena-connect-api", "milena-s3"]),
    ("milena-connect-schema", &["milena-connect-api", "milena-schema"]),
    (
        "milena-connect",
        &[
            "milena-connect-schema",
            "milena-connect-api",
            "milena-connect-database",
            "milena-connect-iceberg",
            "milena-connect-s3",
            "milena-fields",
            "milena-admin",
            "milena-client",
            "milena-security",
            "milena-http",
            "milena-config",
        ],
    ),
    (
        "milena-console",
        &[
            "milena-operations",
            "milena-gateway",
            "milena-fields",
            "milena-schema",
            "milena-admin",
            "milena-client",
            "milena-security",
            "milena-http",
            "milena-protocol",
            "milena-os",
            "milena-config",
        ],
    ),
    ("milena", EVERYTHING),
    ("milena-testkit", EVERYTHING),
    ("milena-sim", EVERYTHING),
    ("xtask", &[]),
];

const LIBRARIES: &[&str] =
    &["milena-schema", "milena-client", "milena-security", "milena-http", "milena-protocol", "milena-os", "milena-config"];
const EVERYTHING: &[&str] = &[
    "milena-config",
    "milena-os",
    "milena-protocol",
    "milena-engine",
    "milena-security",
    "milena-client",
    "milena-node",
    "milena-control",
    "milena-storage",
    "milena-requests",
    "milena-broker",
    "milena-tier-store",
    "milena-admin",
    "milena-operations",
    "milena-tools",
    "milena-streams",
    "milena-connect",
    "milena-console",
    "milena-registry",
    "milena-http-proxy",
    "milena-gateway",
    "milena-testkit",
];

/// Crates of others that a room must not use: the pure ones know no runtime, no socket and no randomness.
const NEVER: [(&str, &[&str]); 3] = [("milena-config", RUNTIMES), ("milena-protocol", RUNTIMES), ("milena-engine", RUNTIMES)];
const RUNTIMES: &[&str] = &["tokio", "openraft", "rustix", "libc", "rand", "getrandom", "futures", "mio", "tracing"];

pub fn faults(root: &Path) -> Result<Vec<String>> {
    let text = cargo_output(root, &["metadata", "--format-version=1", "--no-deps", "--offline"])?;
    let metadata: Value = serde_json::from_slice(&text).context("cargo metadata")?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists packages")?;
    Ok(packages.iter().flat_map(package_faults).collect())
}

/// `None` for a crate that is not ours.
fn may_use(name: &str) -> Option<Vec<&'static str>> {
    match BROKER.iter().position(|known| *known == name) {
        Some(rank) => Some([&BROKER[..rank], &BELOW_BROKER[..]].concat()),
        None => MAY_USE.iter().find(|(room, _)| *room == name).map(|(_, may)| may.to_vec()),
    }
}

fn package_faults(package: &Value) -> Vec<String> {
    let name = package["name"].as_str().unwrap_or_default();
    // Rooms alone are held: benchmarks, fuzz targets and tests that are packages of their own may use anything.
    let is_room = |path: &str| path.contains("/crates/") || path.contains("/xtask/");
    if !package["manifest_path"].as_str().is_some_and(is_room) {
        return Vec::new();
    }
    let no_dependencies = Vec::new();
    let dependencies = package["dependencies"].as_array().unwrap_or(&no_dependencies);
    let used = dependencies.iter().filter(|used| used["kind"] != "dev").filter_map(|used| used["name"].as_str());
    let may = may_use(name);
    let never = NEVER.iter().find(|(room, _)| *room == name).map_or(&[] as &[&str], |(_, never)| *never);
    let is_ours = |used: &str| may_use(used).is_some();
    let mut out = Vec::new();
    for used in used {
        let refused = match &may {
            Some(may) => is_ours(used) && !may.contains(&used) && used != SHARED,
            // A crate without a row stands in for one of others: it knows nothing of ours.
            None => is_ours(used),
        };
        if refused || never.contains(&used) {
            out.push(format!("{name} uses {used}; the table in ARCHITECTURE.md does not allow it"));
        }
    }
    out
}
