//! Runs small tables of checks in a scratch repository.

use std::cell::Cell;

use super::*;
use crate::checks::passed::output;
use crate::checks::table;

/// Each part appends its name to the ignored file `ran`. `cuts` runs the ignored script `fault`.
const TABLE: &str = r#"
components = []
listed-inputs = []
suites-with-names = []
not-checks = []
release = [
    { name = "self-test", parts = { cuts = "echo cuts >>ran; bash fault", pages = "echo pages >>ran" } },
]
"#;
const CUTS: &str = "self-test/cuts";
const PAGES: &str = "self-test/pages";
const NONE: [&str; 0] = [];

struct Repository {
    root: PathBuf,
}

impl Repository {
    fn new(name: &str) -> Self {
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let root = scratch_directory(workspace).unwrap().join(format!("self-test-{name}-{}", std::process::id()));
        let repository = Self { root };
        repository.write(".gitignore", "/target\n/ran\n/fault\n/*.flag\n");
        repository.write(table::FILE, TABLE);
        repository.write("crates/journal/lib.rs", "journal");
        repository.write("fault", "");
        repository.git(&["init", "--quiet"]);
        repository.commit();
        due::name_candidate(&repository.root, "HEAD").unwrap();
        repository
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.root.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn git(&self, arguments: &[&str]) {
        let settings = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"];
        output(&self.root, "git", &[&settings, &["-c", "core.hooksPath=/dev/null"][..], arguments].concat()).unwrap();
    }

    fn commit(&self) {
        self.git(&["add", "--all"]);
        self.git(&["commit", "--quiet", "--message=change"]);
    }

    fn change(&self, path: &str, text: &str) {
        self.write(path, text);
        self.commit();
    }

    /// Runs the named checks and parts, and returns the run's result.
    fn run_named(&self, binary: Binary, names: &[&str]) -> Result<()> {
        self.write("ran", "");
        let root = &self.root;
        let table = Table::read(root).unwrap();
        let selection = Selection::new(&table, names).unwrap();
        Run::prepare(root, Shell::without_xtask(root), &selection, binary, || Ok(PathBuf::from("false"))).unwrap().all(&selection)
    }

    /// Runs all checks, and returns whether they passed.
    fn run(&self, binary: Binary) -> bool {
        self.run_named(binary, &[]).is_ok()
    }

    fn ran(&self) -> Vec<String> {
        std::fs::read_to_string(self.root.join("ran")).unwrap().lines().map(str::to_owned).collect()
    }

    fn due(&self) -> Vec<String> {
        due::parts(&self.root, &Table::read(&self.root).unwrap()).unwrap().into_iter().map(|part| part.name).collect()
    }

    fn report(&self) -> Vec<String> {
        let lines = due::report(&self.root, &Table::read(&self.root).unwrap()).unwrap();
        lines.iter().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }

    #[track_caller]
    fn assert_state_of_cuts(&self, state: &str) {
        assert!(self.report()[1].ends_with(state), "{}", self.report()[1]);
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.root).unwrap();
    }
}

#[test]
fn a_later_commit_leaves_a_pass_valid() {
    let repository = Repository::new("pass");
    assert_eq!(repository.due(), [CUTS, PAGES]);
    assert_eq!(repository.report()[1], "self-test/cuts never");
    assert!(repository.run(Binary::Plain));
    assert_eq!(repository.due(), NONE, "the record does not dirty the tree");
    repository.assert_state_of_cuts("valid; source files changed since: 0");

    repository.change("docs/page.md", "text");
    repository.change("crates/journal/lib.rs", "changed");
    repository.change(table::FILE, &TABLE.replace("echo pages", "echo other"));
    assert_eq!(repository.due(), NONE);
    repository.assert_state_of_cuts("valid; source files changed since: 2");
    assert!(repository.report()[3].starts_with("1 of 1 checks have a valid pass"));
}

#[test]
fn a_pass_before_the_candidate_does_not_count() {
    let repository = Repository::new("candidate");
    assert!(repository.run(Binary::Plain));
    repository.change("docs/page.md", "text");
    due::name_candidate(&repository.root, "HEAD").unwrap();
    assert_eq!(repository.due(), [CUTS, PAGES]);
    repository.assert_state_of_cuts("due: its pass is not from the candidate or a later commit");

    repository.change("crates/journal/lib.rs", "repaired");
    repository.run_named(Binary::Plain, &[PAGES]).unwrap();
    assert_eq!(repository.due(), [CUTS]);
    assert!(repository.report()[3].starts_with("0 of 1 checks have a valid pass"));
    assert!(due::name_candidate(&repository.root, "no-such-commit").is_err());

    std::fs::remove_file(repository.root.join(record::FILE)).unwrap();
    assert!(repository.run(Binary::Plain));
    repository.assert_state_of_cuts("due: the record names no candidate");
}

#[test]
fn a_failed_part_stays_due_until_it_passes() {
    let repository = Repository::new("failed");
    assert!(repository.run(Binary::Plain));
    for (fault, verdict) in [("exit 1", "failed"), ("exit 124", "timed-out")] {
        repository.write("fault", fault);
        assert!(!repository.run(Binary::Plain));
        repository.change("docs/page.md", fault);
        assert_eq!(repository.due(), [CUTS], "{fault}");
        assert!(repository.report()[1].starts_with(&format!("{CUTS} {verdict} ")), "{}", repository.report()[1]);
    }
    repository.write("fault", "");
    repository.run_named(Binary::Plain, &[CUTS]).unwrap();
    assert_eq!(repository.ran(), ["cuts"]);
    assert_eq!(repository.due(), NONE);
}

#[test]
fn a_run_removes_the_rows_of_deleted_checks() {
    let repository = Repository::new("deleted");
    assert!(repository.run(Binary::Plain));
    repository.change(table::FILE, &TABLE.replace("pages =", "manual ="));
    repository.run_named(Binary::Plain, &["self-test/manual"]).unwrap();
    let record = Record::read(&repository.root).unwrap();
    assert_eq!([CUTS, PAGES, "self-test/manual"].map(|name| record.row(name).is_some()), [true, false, true]);
}

#[test]
fn a_check_reports_every_failing_part() {
    let repository = Repository::new("parts");
    repository.change(table::FILE, &TABLE.replace("echo ", "false "));
    let error = repository.run_named(Binary::Plain, &["self-test", CUTS]).unwrap_err();
    assert_eq!(error.to_string(), format!("failed: {CUTS}, {PAGES}"));
}

#[test]
fn a_pass_counts_only_if_a_commit_of_this_clone_was_checked() {
    let repository = Repository::new("doubt");
    assert!(repository.run(Binary::Given));
    repository.assert_state_of_cuts("due: it passed with --milena");

    // The tree is dirty first when the check begins, and then when it ends.
    repository.write("stray", "");
    for fault in ["rm stray", "touch stray"] {
        repository.write("fault", fault);
        assert!(repository.run(Binary::Plain));
        repository.assert_state_of_cuts("due: it passed with uncommitted changes");
    }
    repository.write("fault", "");
    repository.commit();
    assert!(repository.run(Binary::Plain));
    assert_eq!(repository.due(), NONE);

    let record = std::fs::read_to_string(repository.root.join(record::FILE)).unwrap();
    repository.write(record::FILE, &record.replace(&history::head(&repository.root).unwrap(), &"1".repeat(40)));
    repository.assert_state_of_cuts("due: this clone lacks the candidate or the commit of the pass");
}

#[test]
fn a_run_that_does_not_count_keeps_an_earlier_pass_unless_it_fails() {
    let repository = Repository::new("kept");
    assert!(repository.run(Binary::Plain));
    assert!(repository.run(Binary::Given));
    assert_eq!(repository.due(), NONE);
    repository.write("fault", "exit 1");
    assert!(!repository.run(Binary::Given));
    assert_eq!(repository.due(), [CUTS]);
}

#[test]
fn three_parts_and_a_compiler_run_at_once_and_end_before_the_parts_that_run_alone() {
    let repository = Repository::new("lanes");
    let meet = |name: &str| {
        let wait = "timeout 60 bash -c 'until [ $(ls *.flag | wc -l) = 4 ]; do sleep 0.05; done'";
        format!(r#""touch {name}.flag; {wait}; sleep 0.3; echo shared >>ran""#)
    };
    let checks = format!(
        r#"release = [
            {{ name = "self-test-alone", lane = "alone", run = "echo alone >>ran" }},
            {{ name = "self-test-compiler", lane = "background", run = {} }},
            {{ name = "self-test-waits", parts = {{ a = {}, b = {}, c = {} }} }}]"#,
        meet("compiler"),
        meet("a"),
        meet("b"),
        meet("c"),
    );
    repository.change(table::FILE, &format!("{}{checks}", TABLE.split("release = ").next().unwrap()));
    assert!(repository.run(Binary::Plain));
    assert_eq!(repository.ran(), ["shared", "shared", "shared", "shared", "alone"]);
    assert_eq!(repository.due(), NONE, "no lane overwrites the row of another");
}

#[test]
fn a_part_that_needs_cargo_ends_before_the_compilers_start() {
    let repository = Repository::new("cargo");
    let checks = r#"release = [
        { name = "self-test-compiler", lane = "background", run = "echo compiler >>ran" },
        { name = "self-test-cargo", run = "$xtask || sleep 0.3; echo cargo >>ran" }]"#;
    repository.change(table::FILE, &format!("{}{checks}", TABLE.split("release = ").next().unwrap()));
    assert!(repository.run(Binary::Plain));
    assert_eq!(repository.ran(), ["cargo", "compiler"]);
}

#[test]
fn the_longest_part_starts_first_after_those_without_a_complete_run() {
    let table = table::tests::table(r#"release = [{ name = "a", parts = { short = "", long = "", new = "", failed = "" } }]"#).unwrap();
    let mut record = Record::default();
    for (name, grade, seconds) in [("a/short", Grade::Passed, 5), ("a/long", Grade::Passed, 50), ("a/failed", Grade::Failed, 1)] {
        record.note(name, Row { grade, commit: String::new(), seconds, cpu_seconds: None, binary: Binary::Plain, tree: Tree::Clean });
    }
    let parts = table.parts();
    let order: Vec<&str> = longest_first(&record, &parts, ReleaseLane::Shared).iter().map(|part| part.name.as_str()).collect();
    assert_eq!(order, ["a/failed", "a/new", "a/long", "a/short"]);
}

#[test]
fn the_binary_is_built_again_only_when_its_sources_change() {
    let repository = Repository::new("frozen");
    let root = &repository.root;
    let sources = || Ok(vec!["crates/journal/lib.rs".to_owned()]);
    let directory = root.join("target/frozen");
    let builds = Cell::new(0);
    let binary = || {
        let build = || {
            builds.set(builds.get() + 1);
            repository.write("ran", &format!("build {}", builds.get()));
            Ok(root.join("ran"))
        };
        std::fs::read_to_string(frozen::binary(root, &directory, sources, build).unwrap()).unwrap()
    };
    assert_eq!(binary(), "build 1");
    repository.change("docs/other.md", "text");
    assert_eq!(binary(), "build 1");
    repository.write("crates/journal/lib.rs", "changed");
    assert!(frozen::binary(root, &directory, sources, || anyhow::bail!("the build fails")).is_err());
    assert_eq!(binary(), "build 2");
}
