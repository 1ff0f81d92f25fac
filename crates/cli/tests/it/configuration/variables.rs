//! Environment variables and JVM flags secure the node, or it does not start.

use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;

use base64::Engine;

use super::*;

const KEY_STORE: &str = "KAFKA_SSL_KEYSTORE_LOCATION={dir}/node.p12\nKAFKA_SSL_KEYSTORE_PASSWORD=store-secret";

fn external_listener() -> String {
    format!(
        "KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:{{2}},EXTERNAL://127.0.0.1:{{1}}
         KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:{{2}},EXTERNAL://127.0.0.1:{{1}}
         KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,EXTERNAL:SASL_PLAINTEXT
         KAFKA_INTER_BROKER_LISTENER_NAME=PLAINTEXT
         KAFKA_SASL_ENABLED_MECHANISMS=PLAIN
         KAFKA_LISTENER_NAME_EXTERNAL_PLAIN_SASL_JAAS_CONFIG={PLAIN} user_admin=\"admin-secret\";"
    )
}

#[test]
fn variables_secure_the_port_that_the_image_leaves_open() {
    let sole_listener = format!(
        "KAFKA_LISTENERS=SASL_PLAINTEXT://127.0.0.1:{{1}}\nKAFKA_SASL_ENABLED_MECHANISMS=PLAIN
         KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG={PLAIN} user_admin=\"admin-secret\";"
    );
    for (variables, prefix) in [(external_listener(), "KAFKA"), (sole_listener, "MILENA")] {
        let site = Site::new();
        let _node = site.start("image", &format!("{variables}\nKAFKA_AUTHORIZER_CLASS_NAME={AUTHORIZER}\n{prefix}_SUPER_USERS=User:admin"));
        site.create(&login("SASL_PLAINTEXT", "PLAIN", "admin-secret")).unwrap();
        site.create("").unwrap_err();
    }
}

#[test]
fn a_file_that_would_open_a_secured_port_is_refused() {
    let site = Site::new();
    site.write("own", "listeners=PLAINTEXT://127.0.0.1:{1}\nlog.dirs=data");
    assert!(site.refusal("own", &external_listener()).contains("KAFKA_LISTENERS is overridden by another value of `listeners`"));
}

#[test]
fn three_nodes_without_alternative_names_form_a_cluster_from_variables() {
    let site = Site::new();
    let launch = |id: usize| {
        let variables = format!(
            "KAFKA_KRAFT_CLUSTER_ID=c2VjdXJlZC1pbnN0YWxsMQ\nKAFKA_NODE_ID={id}\nKAFKA_LOG_DIRS=node-{id}
             KAFKA_LISTENERS=SSL://127.0.0.1:{{{id}}},CONTROLLER://127.0.0.1:{{{}}}
             KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=SSL:SSL,CONTROLLER:SSL\nKAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
             KAFKA_CONTROLLER_QUORUM_VOTERS=1@127.0.0.1:{{4}},2@127.0.0.1:{{5}},3@127.0.0.1:{{6}}
             KAFKA_SSL_KEYSTORE_LOCATION=bare.p12\nKAFKA_SSL_KEYSTORE_PASSWORD=store-secret\nKAFKA_SSL_TRUSTSTORE_LOCATION=ca.pem
             KAFKA_SSL_CLIENT_AUTH=required\nKAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM=
             KAFKA_AUTHORIZER_CLASS_NAME={AUTHORIZER}\nKAFKA_SUPER_USERS=User:CN=bare",
            id + 3
        );
        site.launch(&format!("{id}.log"), "image", &variables)
    };
    let _nodes = [1, 2, 3].map(launch).map(|node| node.until("listening"));
    site.create(&(certificate("bare") + "\nssl.endpoint.identification.algorithm=")).unwrap();
    assert_eq!(std::fs::metadata(site.path("node-2/__cluster_metadata-0")).unwrap().permissions().mode() & 0o077, 0);
}

#[test]
fn settings_that_cannot_be_honoured_are_refused_by_name() {
    let site = Site::new();
    let flags = "KAFKA_OPTS=-Djava.security.auth.login.config=jaas.conf -Dcom.sun.net.ssl.checkRevocation=true";
    assert!(site.run("server --check image", flags).unwrap().contains("no listener uses TLS or SASL"));
    let error = site.refusal("image", &format!("{flags}\n{}", external_listener()));
    assert!(error.contains("-Dcom.sun.net.ssl.checkRevocation in KAFKA_OPTS") && error.contains("set milena.ssl.crl.location"), "{error}");
    let mut command = site.command(BINARY, "");
    let output =
        command.args(["server", "--check"]).env("KAFKA_SSL_CLIENT_AUTH", std::ffi::OsStr::from_bytes(b"required\xa0")).output().unwrap();
    assert!(!output.status.success() && text(&output.stderr).contains("KAFKA_SSL_CLIENT_AUTH is not valid UTF-8"));
}

#[test]
fn the_default_trust_store_replaces_the_cas_of_the_system() {
    let site = Site::new();
    let variables =
        format!("KAFKA_LISTENERS=SSL://127.0.0.1:{{1}}\n{KEY_STORE}\nKAFKA_SSL_CLIENT_AUTH=required\nSSL_CERT_FILE=other-ca.pem");
    assert!(
        site.run("server --check image", &variables).unwrap_err().contains("admit the certificates of every CA that this system trusts")
    );
    let _node = site.start("image", &format!("{variables}\nKAFKA_OPTS=-Djavax.net.ssl.trustStore=ca.pem"));
    site.create(&certificate("bare")).unwrap();
    site.create(&certificate("stranger")).unwrap_err();
    site.write("client", &certificate("bare").replace(TRUST, ""));
    let list = "topics --list --bootstrap-server 127.0.0.1:{1} --command-config client";
    site.run(list, "JAVA_TOOL_OPTIONS=-Djavax.net.ssl.trustStore=ca.pem").unwrap();
}

#[test]
fn the_default_trust_store_serves_an_https_key_set() {
    let site = Site::new();
    site.shell("openssl genrsa 2048 | openssl rsa -RSAPublicKey_out -outform DER -out public.der");
    let modulus = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(&std::fs::read(site.path("public.der")).unwrap()[9..9 + 256]);
    site.write("keys", &format!(r#"{{"keys": [{{"kty": "RSA", "kid": "a", "alg": "RS256", "e": "AQAB", "n": "{modulus}"}}]}}"#));
    let words = site.expand("s_server -WWW -accept 127.0.0.1:{2} -cert node.crt -key node.key");
    let _issuer = site.spawn("issuer.log", site.command("openssl", "").args(words.split(' '))).until("ACCEPT");
    let variables = "KAFKA_LISTENERS=SASL_PLAINTEXT://127.0.0.1:{1}\nKAFKA_SASL_ENABLED_MECHANISMS=OAUTHBEARER
        KAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL=https://127.0.0.1:{2}/keys\nKAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS=1
        KAFKA_SASL_OAUTHBEARER_EXPECTED_ISSUER=idp";
    site.run("server --check image", variables).unwrap_err();
    site.run("server --check image", &format!("{variables}\nKAFKA_OPTS=-Djavax.net.ssl.trustStore=ca.pem")).unwrap();
}

#[test]
fn the_metadata_log_of_an_earlier_release_becomes_private() {
    let site = Site::new();
    let mode = || std::fs::metadata(site.path("data/__cluster_metadata-0")).unwrap().permissions().mode() & 0o777;
    site.run("storage format --cluster-id c2VjdXJlZC1pbnN0YWxsMQ --config image --add-scram SCRAM-SHA-256=[name=a,password=b]", "")
        .unwrap();
    assert_eq!(mode(), 0o700);
    site.shell("chmod 755 data/__cluster_metadata-0");
    let _node = site.start("image", "");
    assert_eq!(mode(), 0o700);
}

#[test]
fn an_alias_of_the_cluster_id_does_not_stop_a_node_that_has_another_id() {
    let site = Site::new();
    drop(site.start("image", ""));
    for alias in ["KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"] {
        let node = site.start("image", &format!("{alias}=c2VjdXJlZC1pbnN0YWxsMQ"));
        assert!(node.log().contains("already formatted with another cluster ID"), "{}", node.log());
    }
}

#[test]
fn the_metrics_listener_needs_its_own_users_and_logs_refusals() {
    let users = "KAFKA_LISTENER_NAME_METRICS_PLAIN_SASL_JAAS_CONFIG";
    let variables = format!(
        "MILENA_METRICS_LISTENER=127.0.0.1:{{2}}\nKAFKA_OPTS=-Djava.security.auth.login.config=jaas.conf\n{KEY_STORE}
         KAFKA_MILENA_METRICS_SECURITY_PROTOCOL"
    );
    for (protocol, reason) in [("SASL_PLAINTEXT", "invalid user name or password"), ("SASL_SSL", "TLS handshake failed")] {
        let site = Site::new();
        assert!(site.refusal("image", &format!("{variables}={protocol}\n{users}=")).contains("it must list who may read the metrics"));
        let node = site.start("image", &format!("{variables}={protocol}\n{users}={PLAIN} user_a=b;"));
        let mut socket = std::net::TcpStream::connect(site.expand("127.0.0.1:{2}")).unwrap();
        std::io::Write::write_all(&mut socket, b"GET /metrics HTTP/1.1\r\nAuthorization: Basic YTpj\r\n\r\n").unwrap();
        assert!(node.until(reason).log().contains("authentication_failed"));
    }
}
