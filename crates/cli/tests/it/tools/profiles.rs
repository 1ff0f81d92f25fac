//! Saved profiles and the tools' environment variables.

use std::os::unix::fs::PermissionsExt;

use super::{Broker, Ended, MILENA, command, run};

const PASSWORD: &str = "s3cret\\é=x";
const LOGIN: [(&str, &str); 4] = [
    ("MILENA_CLIENT_SECURITY_PROTOCOL", "SASL_PLAINTEXT"),
    ("MILENA_CLIENT_SASL_MECHANISM", "PLAIN"),
    ("MILENA_CLIENT_SASL_USERNAME", "alice"),
    ("MILENA_CLIENT_SASL_PASSWORD", PASSWORD),
];

/// A broker that requires a login, whose profile is selected, and an open one with the topic `t`.
struct Site {
    secured: Broker,
    open: Broker,
}

impl Site {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = "log.dirs=data\nlistener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT\nsasl.enabled.mechanisms=PLAIN\n\
            sasl.mechanism.inter.broker.protocol=PLAIN\nlistener.name.plaintext.plain.sasl.jaas.config=\
            org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"s3cret\\\\\\\\\\u00e9=x\";\n";
        std::fs::write(directory.path().join("server.properties"), options).unwrap();
        let site = Self { secured: Broker::start_with(directory, MILENA.into(), "server server.properties"), open: Broker::start() };
        let create = format!("profile create prod -b {} --user alice --password-stdin --sasl-mechanism PLAIN --use", site.secured.address);
        site.run(&create, &[]).succeeded();
        site.run("topics create secured", &[]).succeeded();
        site
    }

    /// Standard input is the password, which no output may contain.
    fn run(&self, line: &str, environment: &[(&str, &str)]) -> Ended {
        let mut command = command(MILENA, line);
        command.env("XDG_CONFIG_HOME", self.open.directory.path()).envs(environment.iter().copied()).current_dir(&self.open.directory);
        let ended = run(&mut command, format!("{PASSWORD}\r\n").as_bytes());
        assert!(!ended.stdout.contains("s3cret") && !ended.stderr.contains("s3cret"), "{ended:?}");
        ended
    }

    fn topics(&self, flags: &str, environment: &[(&str, &str)]) -> String {
        self.run(&format!("topics list {flags}"), environment).succeeded().stdout
    }
}

#[test]
fn a_profile_serves_every_kind_of_command_and_keeps_its_secrets() {
    let site = Site::start();
    for line in ["doctor", "cluster status", "cluster cluster-id", "transactions list", "quorum describe --status", "consume secured -e"] {
        site.run(line, &[]).succeeded();
        site.run(&format!("{line} --profile typo"), &[]).failed(1, "the profiles are prod");
    }
    site.run("kafka-topics --list", &[("MILENA_BOOTSTRAP_SERVER", &site.open.address)]).failed(1, "--bootstrap-server is required");
    site.run("profile set prod --set sasl.pasword=s3cret", &[]).succeeded();
    site.run("profile set prod --set s3cret", &[]).failed(2, "NAME=VALUE");
    assert!(site.run("profile show", &[]).succeeded().stdout.contains("sasl.password=[hidden]\n"));
    assert_eq!(site.run("profile show prod --output json", &[]).succeeded().json()["options"]["sasl.username"], "alice");
    assert_eq!(site.run("profile list --output json", &[]).succeeded().json()[0]["selected"], true);
    let directory = site.open.directory.path().join("milena/profiles");
    let modes = [directory.join("prod.properties"), directory].map(|path| path.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o600, 0o700]);

    site.run("profile create prod -b other:1", &[]).failed(1, "exists already");
    site.run("profile create ../outside -b other:1", &[]).failed(2, "not a profile name");
    site.run("profile create nowhere", &[]).failed(2, "needs an address");
    site.run("profile delete prod", &[]).succeeded();
    site.run("profile show", &[]).failed(1, "no profile is selected");
}

/// The open broker refuses a SASL login, so reaching it shows that no credentials were offered.
#[test]
fn credentials_go_only_to_their_own_address() {
    let site = Site::start();
    let (open, secured) = (site.open.address.as_str(), site.secured.address.as_str());
    let to_open = format!("-b {open}");
    site.open.write("open.properties", format!("bootstrap.servers={open}"));
    assert_eq!(site.topics(&to_open, &[]), "t\n");
    assert_eq!(site.topics(&to_open, &[("MILENA_PROFILE", "prod")]), "t\n");
    assert_eq!(site.topics("--command-config open.properties", &[]), "t\n");
    assert_eq!(site.topics("", &[("MILENA_BOOTSTRAP_SERVER", open)]), "t\n");
    assert_eq!(site.topics("", &[("MILENA_COMMAND_CONFIG", "open.properties")]), "t\n");
    assert_eq!(site.topics("--profile prod", &[("MILENA_BOOTSTRAP_SERVER", open)]), "secured\n");
    site.run(&format!("cluster status {to_open}"), &[]).succeeded();
    site.run(&format!("topics list --profile prod {to_open}"), &[]).failed(1, "no bootstrap server is usable");

    let with_address = [&LOGIN[..], &[("MILENA_BOOTSTRAP_SERVER", secured)]].concat();
    assert_eq!(site.topics("", &with_address), "secured\n");
    assert_eq!(site.topics(&to_open, &with_address), "t\n");
    assert_eq!(site.topics(&format!("-b {secured}"), &LOGIN), "secured\n");
    site.run(&format!("topics list {to_open}"), &LOGIN[1..]).failed(1, "MILENA_CLIENT_SECURITY_PROTOCOL");
}

#[test]
fn every_name_for_an_address_overrides_the_selected_profile() {
    let site = Site::start();
    let open = site.open.address.as_str();
    site.open.write("kcat.conf", format!("metadata.broker.list={open}"));
    assert_eq!(site.topics("--command-config kcat.conf", &[]), "t\n");
    assert_eq!(site.topics("", &[("MILENA_COMMAND_CONFIG", "kcat.conf")]), "t\n");
    site.run("profile create copied --from-file kcat.conf", &[]).succeeded();
    assert_eq!(site.topics("--profile copied", &[]), "t\n");
    for flag in ["-Xbrokers=", "--command-property brokers=", "-X metadata.broker.list="] {
        site.run(&format!("produce only-open {flag}{open}"), &[]).succeeded();
    }
    assert_eq!(site.topics("", &[]), "secured\n");
}

#[test]
fn a_file_for_librdkafka_or_for_other_clients_logs_in_without_warnings() {
    let site = Site::start();
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanisms=PLAIN\nsasl.username=alice\nsasl.password=s3cret\\\\\\u00e9=x\n";
    site.open.write("shared.properties", format!("{login}acks=all\nsession.timeout.ms=45000\n"));
    let listed = site.run(&format!("topics --list -b {} --command-config shared.properties", site.secured.address), &[]).succeeded();
    assert_eq!((listed.stdout.as_str(), listed.stderr.as_str()), ("secured\n", ""));
}

#[test]
fn the_server_ignores_the_variables_of_the_tools() {
    let directory = tempfile::tempdir().unwrap();
    let others = ["MILENA_PROFILE", "MILENA_BOOTSTRAP_SERVER", "MILENA_BOOTSTRAP_SERVERS", "MILENA_COMMAND_CONFIG", "MILENA_COMMIT"];
    let mut check = command(MILENA, "server --check");
    let checked = run(check.current_dir(&directory).envs(LOGIN).envs(others.map(|name| (name, "x"))), b"").succeeded();
    assert!(!checked.stdout.contains("MILENA_") && checked.stderr.is_empty(), "{checked:?}");
}

#[test]
fn a_conflict_about_the_cluster_is_reported() {
    let site = Site::start();
    let (open, secured) = (site.open.address.as_str(), site.secured.address.as_str());
    let forgotten = [("MILENA_BOOTSTRAP_SERVER", open)];
    let selected = site.run("profile use prod", &forgotten);
    assert!(!selected.stdout.contains("now use"));
    selected.failed(0, "MILENA_BOOTSTRAP_SERVER");
    site.run("profile list", &forgotten).failed(0, "MILENA_BOOTSTRAP_SERVER");
    let deleted = site.run("topics delete t", &forgotten);
    deleted.failed(0, "ignoring profile prod, because MILENA_BOOTSTRAP_SERVER");
    deleted.failed(0, &format!("Cluster: {open} (from the environment)"));
    site.run("topics delete secured", &[]).failed(0, &format!("Cluster: {secured} (from profile prod)"));

    // The open broker would refuse the file's login.
    let both = [("MILENA_COMMAND_CONFIG", "milena/profiles/prod.properties"), forgotten[0]];
    site.run("topics list", &both).failed(0, "ignoring MILENA_COMMAND_CONFIG");
}

#[test]
fn the_environment_supplies_the_offset_reset_of_a_named_group() {
    let site = Site::start();
    site.open.pipe("produce t", b"a\nb\n").succeeded();
    site.open.write("client.properties", format!("bootstrap.servers={}\nauto.offset.reset=earliest\n", site.open.address));
    let read = site.run("consume t --group export --max-messages 2 --timeout-ms 20000", &[("MILENA_COMMAND_CONFIG", "client.properties")]);
    assert_eq!(read.succeeded().stdout, "a\nb\n");
}

#[test]
fn a_profile_never_supplies_the_group_of_an_application() {
    let site = Site::start();
    site.open.pipe("produce t", b"a\nb\n").succeeded();
    let file = format!("bootstrap.servers={}\ngroup.id=billing\n", site.open.address);
    site.open.write("client.properties", &file);
    site.open.write("milena/profiles/old.properties", &file);
    site.run("profile create new --from-file client.properties", &[]).failed(0, "not copying group.id");
    site.run("profile set new --set transactional.id=x", &[]).failed(2, "cannot have transactional.id");
    for (flags, variables) in [("--profile new", &[][..]), ("--profile old", &[]), ("", &[("MILENA_COMMAND_CONFIG", "client.properties")])]
    {
        assert_eq!(site.run(&format!("consume t --to-end {flags}"), variables).succeeded().stdout, "a\nb\n");
    }
    assert_eq!(site.open.tool("groups list --output json").succeeded().json(), serde_json::json!([]));
}
