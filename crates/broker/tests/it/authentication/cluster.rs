//! Clusters whose inter-broker and controller listeners are secured.

use std::time::Duration;

use milena_client::wire::{Login, LoginStep};
use milena_control::startup::format::{Format, InitialQuorum, Levels, format_with_credentials};
use milena_engine::metadata::{ConfigKind, ConfigResource, METADATA_VERSION, ScramCredential, ScramMechanism, ScramUser};
use milena_os::Os;
use milena_os::disk::Disk;
use milena_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use milena_security::sasl::scram::Hash;
use milena_security::{ClientSecurity, read_file};
use milena_testkit::cluster::{CLUSTER_ID, LOG_DIR, Status};
use milena_testkit::{Client, TestCluster, batches, requests, simulate};

use super::{Authority, SCRAM_MODULE, sasl, set_key_store, write};
use crate::authorization::AUTHORIZER;

/// Formats the node again, with the SCRAM user `node`.
fn add_scram(cluster: &TestCluster, id: i32) {
    let os = Os { disk: Disk::Sim(cluster.disk(id).clone()), ..cluster.os().clone() };
    os.disk.remove_dir_all(LOG_DIR.as_ref()).unwrap();
    let node = id.to_string();
    let options = [("node.id", &*node), ("log.dirs", LOG_DIR), ("process.roles", "broker"), ("controller.quorum.voters", "9@other:1")];
    let keys = Hash::Sha256.keys(&Hash::Sha256.salted_password(b"node-secret", node.as_bytes(), 4096));
    let credential = ScramCredential {
        salt: node.clone().into(),
        stored_key: keys.stored_key.into(),
        server_key: keys.server_key.into(),
        iterations: 4096,
    };
    let credentials = [(ScramUser { name: "node".to_owned(), mechanism: ScramMechanism::Sha256 }, credential)];
    let format = Format { cluster_id: CLUSTER_ID.to_owned(), ignore_formatted: false, levels: Levels::new(METADATA_VERSION, &[]).unwrap() };
    let config = milena_testkit::broker::config(&[&options[..], &[("listeners", "PLAINTEXT://127.0.0.1:1")]].concat());
    format_with_credentials(&os, &config, &format, &InitialQuorum::Join, &credentials).unwrap();
}

async fn logged_in(cluster: &TestCluster, id: i32) -> Client {
    let security = ClientSecurity::load(&sasl("SCRAM-SHA-256", "node", "node-secret").into_iter().collect(), &read_file).unwrap();
    let (mut login, mut request) = Login::new(security.sasl.unwrap().start(0, &[1; 24], &read_file).unwrap(), "test".into(), 2);
    let client = cluster.client(id).await;
    loop {
        client.send_bytes(&request).await.unwrap();
        match login.on_response(&client.receive_frame().await.unwrap()).unwrap() {
            LoginStep::Send(next) => request = next,
            LoginStep::Done { .. } => return client,
        }
    }
}

async fn unknown_salt(cluster: &TestCluster, id: i32) -> String {
    let mut client = cluster.client(id).await;
    super::wire::handshake(&mut client, "SCRAM-SHA-256", 1).await;
    let response = super::wire::authenticate(&mut client, b"n,,n=nobody,r=nonce").await;
    String::from_utf8_lossy(&response.auth_bytes).split(',').nth(1).unwrap().to_owned()
}

/// The ISR of partition 0 of `t` and its leader, according to node `id`.
fn replicas(cluster: &TestCluster, id: i32) -> Option<(usize, i32)> {
    let image = cluster.inspect(id, |server| server.broker().node.image())?;
    let partition = image.topic("t")?.partitions.values().next()?;
    Some((partition.isr.len(), partition.leader?.get()))
}

async fn produce(cluster: &TestCluster) -> i64 {
    let attempt = async || {
        let (_, leader) = replicas(cluster, 1).filter(|(isr, _)| *isr == 4)?;
        let request = requests::produce("t", batches::of_values(0, &[&[7; 300_000]]));
        let response = logged_in(cluster, leader).await.call(&request, 9).await.unwrap();
        Some(response.responses[0].partition_responses[0].base_offset).filter(|offset| *offset >= 0)
    };
    cluster.wait_for("a write to all replicas", attempt).await
}

#[test]
fn scram_between_nodes_works_from_the_format_and_after_all_restart() {
    simulate(1, async {
        let (authority, jaas) = (Authority::new(), format!("{SCRAM_MODULE} username=node password=node-secret;"));
        let key = authority.issue("node");
        let options = [
            ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_SSL"),
            ("ssl.keystore.key", &key),
            ("ssl.keystore.certificate.chain", &key),
            ("ssl.truststore.certificates", &authority.certificate),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
            ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256"),
            ("sasl.mechanism.controller.protocol", "SCRAM-SHA-256"),
            ("listener.name.plaintext.scram-sha-256.sasl.jaas.config", &jaas),
            ("listener.name.controller.scram-sha-256.sasl.jaas.config", &jaas),
            ("connections.max.reauth.ms", "5000"),
            ("delegation.token.secret.key", "secret"),
            ("super.users", "User:node"),
            AUTHORIZER,
        ];
        let mut cluster = TestCluster::builder().combined(3).brokers(1).options(&options).format();
        (1..=3).for_each(|id| add_scram(&cluster, id));
        cluster.restart_all(&cluster.ids()).await;
        let mut create = requests::create_topic("t", 1, &[("min.insync.replicas", "4")]);
        create.topics[0].replication_factor = 4;
        assert_eq!(logged_in(&cluster, 4).await.call_newest(&create).await.unwrap().topics[0].error_code, 0);
        let token = logged_in(&cluster, 4).await.call_newest(&CreateDelegationTokenRequest::default()).await.unwrap();
        assert_eq!((token.error_code, token.principal_name.as_str(), token.hmac.len()), (0, "node", 64), "it was forwarded");
        assert_eq!(produce(&cluster).await, 0);

        let failures = |id| cluster.inspect(id, |server| server.broker().node.metrics.authentications_failed.get()).unwrap();
        // A login that spans the first election can fail once, because each node was formatted with its own salt.
        let at_startup = [1, 2, 3, 4].map(failures);
        crate::pause(Duration::from_secs(12)).await;
        assert_eq!(produce(&cluster).await, 1);
        assert_eq!([1, 2, 3, 4].map(failures), at_startup, "nodes renew their sessions in time");

        let salt = unknown_salt(&cluster, 1).await;

        cluster.power_off(&cluster.ids()).await;
        cluster.restart_all(&cluster.ids()).await;
        assert_eq!(produce(&cluster).await, 2);
        for id in 1..=4 {
            assert_eq!(unknown_salt(&cluster, id).await, salt, "every node has the cluster's key");
        }
        let resource = ConfigResource { kind: ConfigKind::Broker, name: "scram".to_owned() };
        assert_eq!(cluster.inspect(4, |server| server.broker().node.image().configs(&resource).is_some()), Some(true));
    });
}

#[test]
fn a_key_store_that_other_nodes_would_not_trust_is_refused() {
    simulate(1, async {
        let authority = Authority::new();
        let options = [
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"),
            ("ssl.keystore.location", "/node.pem"),
            ("ssl.truststore.certificates", &authority.certificate),
        ];
        let mut cluster = TestCluster::builder().combined(3).options(&options).format();
        for id in cluster.ids() {
            let os = Os { disk: Disk::Sim(cluster.disk(id).clone()), ..cluster.os().clone() };
            ["/node.pem", "/renewed.pem"].into_iter().for_each(|path| write(&os, path, &authority.issue("node")));
            write(&os, "/foreign.pem", &Authority::new().issue("node"));
        }
        cluster.restart_all(&cluster.ids()).await;
        let mut client = cluster.client(1).await;
        assert!(set_key_store(&mut client, "CONTROLLER", "/foreign.pem").await.unwrap().contains("would not trust each other"));
        assert_eq!(set_key_store(&mut client, "CONTROLLER", "/renewed.pem").await, None);
    });
}

#[test]
fn a_node_with_an_untrusted_certificate_cannot_join() {
    simulate(1, async {
        let authority = Authority::new();
        let (key, foreign) = (authority.issue("node"), Authority::new().issue("node"));
        let options = [
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"),
            ("ssl.client.auth", "required"),
            ("ssl.keystore.key", &key),
            ("ssl.keystore.certificate.chain", &key),
            ("ssl.truststore.certificates", &authority.certificate),
            ("initial.broker.registration.timeout.ms", "5000"),
        ];
        let mut cluster = TestCluster::builder().controllers(1).brokers(1).options(&options).start().await;
        let stranger = [("ssl.keystore.key", &*foreign), ("ssl.keystore.certificate.chain", &foreign)];
        let id = cluster.add_node(milena_testkit::cluster::Roles::Broker, &stranger);
        cluster.begin_start(id);
        assert!(matches!(cluster.wait_until_started(id).await, Status::Failed(_)));
        assert_eq!(cluster.inspect(1, |server| server.broker().node.image().brokers().count()), Some(1));
    });
}

#[test]
fn a_refused_renewal_is_reported_and_blocks_a_stop_only_if_the_node_could_not_rejoin() {
    use milena_admin::health::{assess, can_stop};
    simulate(1, async {
        let authority = Authority::new();
        let options = [
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"),
            ("ssl.client.auth", "required"),
            ("ssl.keystore.location", "/node.pem"),
            ("ssl.truststore.certificates", &authority.certificate),
        ];
        let mut cluster = TestCluster::builder().combined(3).options(&options).format();
        let os_of = |cluster: &TestCluster, id| Os { disk: Disk::Sim(cluster.disk(id).clone()), ..cluster.os().clone() };
        cluster.ids().into_iter().for_each(|id| write(&os_of(&cluster, id), "/node.pem", &authority.issue("node")));
        cluster.restart_all(&cluster.ids()).await;
        let server_only =
            authority.issue_with("node", |params| params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth]);
        write(&os_of(&cluster, 3), "/node.pem", &server_only);
        let net = milena_os::net::Net::Memory(cluster.network().host(cluster.address(3).ip()));
        let warnings = milena_broker::server::check_with_warnings(&cluster.config(3), &Os { net, ..os_of(&cluster, 3) }).await.unwrap();
        assert!(matches!(&warnings[..], [only] if only.contains("/node.pem") && only.contains("is not for a TLS client")), "{warnings:?}");
        let renewals = [
            (server_only, Some("is not for a TLS client"), true),
            (authority.issue("renamed"), Some("the subject would change"), true),
            (authority.issue_with("node", |params| params.subject_alt_names.truncate(1)), Some("the new certificate lacks"), true),
            ("no key".to_owned(), Some("ssl.keystore"), true),
            (authority.issue("node"), None, false),
        ];
        for (store, reason, is_obstacle) in renewals {
            write(&os_of(&cluster, 3), "/node.pem", &store);
            cluster.os().clock.sleep(std::time::Duration::from_secs(7)).await;
            let view = crate::on_call::view(&cluster).await;
            let findings: Vec<_> = assess(&view).findings.into_iter().filter(|it| it.code == "security_reload_refused").collect();
            assert_eq!(findings.len(), usize::from(reason.is_some()), "{reason:?}");
            assert!(findings.iter().zip(reason).all(|(it, reason)| it.node == Some(3) && it.message.contains(reason)), "{findings:?}");
            assert!(findings.iter().all(|it| !it.remedy.contains("or restart")), "{findings:?}");
            assert_eq!([2, 3].map(|id| can_stop(&view, id, false).len()), [0, usize::from(is_obstacle)], "{reason:?}");
        }
    });
}

#[test]
fn a_changed_jaas_section_allows_a_restart_unless_it_changes_the_login_of_the_node() {
    use milena_admin::health::{assess, can_stop};
    simulate(1, async {
        let file = |section: &str, password: &str| {
            let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
            format!("{section} {{ {module} required username=node password={password} user_node={password}; }};")
        };
        let options = [
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("sasl.mechanism.controller.protocol", "PLAIN"),
            ("java.security.auth.login.config", "/jaas.conf"),
        ];
        let mut cluster = TestCluster::builder().combined(3).options(&options).format();
        let os_of = |cluster: &TestCluster, id| Os { disk: Disk::Sim(cluster.disk(id).clone()), ..cluster.os().clone() };
        cluster.ids().into_iter().for_each(|id| write(&os_of(&cluster, id), "/jaas.conf", &file("controller.KafkaServer", "secret")));
        cluster.restart_all(&cluster.ids()).await;
        for (password, is_obstacle) in [("other", true), ("secret", false)] {
            write(&os_of(&cluster, 3), "/jaas.conf", &file("KafkaServer", password));
            cluster.os().clock.sleep(Duration::from_secs(7)).await;
            let view = crate::on_call::view(&cluster).await;
            let finding = assess(&view).findings.into_iter().find(|it| it.code == "security_reload_refused").unwrap();
            assert_eq!(finding.remedy.contains("or restart"), !is_obstacle, "{finding:?}");
            assert!(!finding.message.contains("restart"), "{finding:?}");
            assert_eq!(can_stop(&view, 3, false).len(), usize::from(is_obstacle));
        }
        cluster.kill(3).await;
        cluster.restart(3).await;
        cluster.os().clock.sleep(Duration::from_secs(15)).await;
        let view = crate::on_call::view(&cluster).await;
        assert!(view.has_rejoined(3) && assess(&view).findings.iter().all(|it| it.code != "security_reload_refused"));
    });
}
