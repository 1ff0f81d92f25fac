use serde_json::json;

use super::*;

const TABLE: &str = r#"
components = ["connect"]
listed-inputs = ["docs", "tests/connect", "tests/faults"]
suites-with-names = []
not-checks = []
check = [
    { name = "faults", minutes = 1, inputs = ["tests/faults"], ci = "run $milena" },
    { name = "connect", minutes = 1, inputs = ["tests/connect"], crates = ["connect"], ci = "run $milena" },
    { name = "lint", minutes = 1, inputs = ["."], ignores = [".rs", ".md", ".toml"], ci = "lint" },
    { name = "sweeps", minutes = 1, inputs = [], ci = "sweep" },
]"#;

/// The checks of [`TABLE`] that use `file`.
fn users(file: &str) -> String {
    let package = |name: &str, linked: &[&str], dev: &[&str]| {
        let dependencies = linked.iter().map(|name| (name, None)).chain(dev.iter().map(|name| (name, Some("dev"))));
        let dependencies = Vec::from_iter(dependencies.map(|(name, kind)| json!({ "name": name, "kind": kind, "path": "/w" })));
        json!({ "name": name, "manifest_path": format!("/w/crates/{name}/Cargo.toml"), "dependencies": dependencies })
    };
    let metadata = json!({ "workspace_root": "/w", "packages": [
        package("milena", &["broker", "connect", "new"], &[]),
        package("broker", &["engine"], &["testkit"]),
        package("connect", &["connect-s3"], &[]),
        package("connect-s3", &[], &[]),
        package("engine", &[], &[]),
        package("new", &[], &[]),
        package("streams", &[], &[]),
        package("testkit", &["broker"], &[]),
    ]});
    let script = r#"read(ROOT / "docs" / "manual" / "disk.md", f"docs/reference/{name}.md")  # See ../../docs/zones.md."#;
    let workspace = Workspace {
        files: [file, "tests/faults/run", "tests/connect/run"].map(str::to_owned).into(),
        packages: packages(serde_json::from_value(metadata).unwrap()).unwrap(),
        mentions: [("tests/faults/run".to_owned(), paths_in(script))].into(),
        included: ["docs/help.md".to_owned()].into(),
    };
    let table = Table::parse(TABLE).unwrap();
    let uses = |check: &&Check| {
        let tested = Vec::from_iter((check.name == "sweeps").then(|| "broker".to_owned()));
        workspace.inputs(&table, check, &tested).unwrap().contains(&file)
    };
    Vec::from_iter(table.checks.iter().filter(uses).map(|check| check.name.as_str())).join(" ")
}

#[test]
fn a_check_uses_its_crates_and_their_dependencies() {
    for (file, expected) in [
        ("crates/milena/src/main.rs", "faults connect"),
        ("crates/engine/src/lib.rs", "faults connect sweeps"),
        ("crates/connect-s3/src/lib.rs", "connect"),
        ("crates/streams/src/lib.rs", ""),
        ("crates/streams/Cargo.toml", "faults connect sweeps"),
        ("crates/testkit/src/lib.rs", "sweeps"),
        ("crates/broker/tests/it/main.rs", "sweeps"),
        ("crates/engine/tests/it/main.rs", ""),
        ("crates/engine/tests/sample.bin", "faults connect lint sweeps"),
    ] {
        assert_eq!(users(file), expected, "{file}");
    }
}

#[test]
fn a_check_uses_the_files_that_its_scripts_name_or_the_binary_includes() {
    for (file, expected) in [
        ("tests/connect/sinks.py", "connect lint"),
        ("docs/manual/disk.md", "faults"),
        ("docs/zones.md", "faults"),
        ("docs/reference/metrics.md", "faults"),
        ("docs/manual/other.md", ""),
        ("docs/help.md", "faults connect"),
    ] {
        assert_eq!(users(file), expected, "{file}");
    }
}

#[test]
fn what_the_table_does_not_know_counts_as_an_input() {
    assert_eq!(users("crates/new/src/lib.rs"), "faults connect");
    for file in ["Cargo.lock", "tests/connectors/run", "crates/unlisted/build.sh"] {
        assert_eq!(users(file), "faults connect lint sweeps", "{file}");
    }
}

/// Otherwise the check would run every time.
#[test]
fn the_committed_table_names_only_paths_and_packages_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    // A source archive has no list of files.
    if !root.join(".git").exists() {
        return;
    }
    let rule = "target/debug/milena: crates/cli/src/main.rs crates/cli/src/../../../SECURITY.md";
    let (table, workspace) = (Table::read(root).unwrap(), Workspace::read(root).unwrap().with_included_files(root, rule).unwrap());
    for name in &table.components {
        workspace.package(name).unwrap();
    }
    for check in &table.checks {
        workspace.inputs(&table, check, &[]).unwrap();
    }
    let uses = |name: &str, file: &str| workspace.inputs(&table, table.select(&[name]).unwrap()[0], &[]).unwrap().contains(&file);
    assert!(uses("power-cuts", "crates/engine/src/lib.rs") && !uses("power-cuts", "crates/connect-iceberg/src/lib.rs"));
    assert!(uses("power-cuts", "SECURITY.md") && !uses("power-cuts", "ARCHITECTURE.md"));
    assert!(uses("connect", "crates/connect-iceberg/src/lib.rs") && !uses("connect", "crates/console/src/lib.rs"));
}
