//! Tests that security settings are honoured or refused, whatever their source.

use super::*;
use crate::listener::SecurityProtocol;
use crate::providers::tests::MemoryHost;
use crate::security::{ALLOW_EVERYONE, DEFAULT_TRUST_STORE, JAAS_FILE, SUPER_USERS, URL_ENCODE};
use crate::{broker, describe};

const IMAGE: &str = include_str!("../../../../deploy/container/server.properties");
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const FILES: MemoryHost<'static> = MemoryHost(&[
    ("/etc/kafka/secrets/creds", "store-secret\n"),
    ("/run/secrets/list", "a=hunter2\nrack=r\"ack\n"),
    ("/run/secrets/passwords", "one,t\"wo\n"),
    ("/bitnami/kafka/config/certs/kafka.keystore.jks", ""),
    ("/bitnami/kafka/config/certs/kafka.truststore.jks", ""),
    ("PARTITIONS", "7"),
]);

fn environment(variables: &str) -> Vec<(String, String)> {
    variables.split_whitespace().map(|pair| pair.split_once('=').unwrap()).map(|(name, value)| (name.into(), value.into())).collect()
}

/// `file` and `variables` are pairs separated by white space. Returns the notices too.
fn load(file: &str, variables: &str) -> Result<(Merged, String), String> {
    let file = if file == IMAGE { file.to_owned() } else { file.replace(' ', "\n") };
    let (sources, mut notices) =
        (Sources { file: Some(file.as_bytes()), environment: &environment(variables), overrides: &[] }, Vec::new());
    let merged = sources.load_with(&FILES, &mut notices).map_err(|error| error.to_string())?;
    Ok((merged, notices.iter().map(|notice| format!("{notice}\n")).collect()))
}

fn config(file: &str, variables: &str) -> BrokerConfig {
    load(file, variables).unwrap_or_else(|error| panic!("{variables}: {error}")).0.loaded.config
}

fn option(config: &BrokerConfig, listener: &str, name: &str) -> String {
    Levels::of_file(Arc::clone(&config.settings)).security_options(listener, None).remove(name).unwrap_or_else(|| "unset".to_owned())
}

/// The options after only the variables have been applied.
fn applied(variables: &[(String, String)]) -> Properties {
    let (sources, mut notices) = (Sources { environment: variables, ..Sources::default() }, Vec::new());
    let mut merge = Merge::new(&sources, Properties::default(), &FILES, &mut notices).unwrap();
    kafka_variables::apply(&mut merge);
    merge.properties
}

#[test]
fn every_option_can_be_set_by_a_variable() {
    let without_row =
        [SUPER_USERS, ALLOW_EVERYONE, JAAS_FILE, URL_ENCODE, "config.providers.a.class", "config.providers.a.param.allowed.paths"];
    let plain: Vec<&str> = broker::rows().map(|row| row.name).chain(without_row).chain(DEFAULT_TRUST_STORE.map(|(name, _)| name)).collect();
    let secured = plain.iter().filter(|name| crate::security::is_known(name));
    let scopes = ["sasl_ssl", "sasl_ssl.scram-sha-512", "in-1.plain", "sasl"];
    let prefixed = secured.flat_map(|name| scopes.map(|scope| format!("listener.name.{scope}.{name}")));
    let listeners = ("MILENA_CONTROLLER_LISTENER_NAMES".to_owned(), "SASL,SASL_SSL,IN-1".to_owned());
    for name in plain.iter().map(|name| (*name).to_owned()).chain(prefixed) {
        let escaped = name.replace('_', "__").replace('-', "___").replace('.', "_").to_uppercase();
        let is_own = broker::row(&name).is_some_and(|row| row.own) && !name.starts_with("milena.");
        let values = if kafka_variables::takes_empty(&name) { &["x", ""][..] } else { &["x"][..] };
        for prefix in ["MILENA_", "KAFKA_", "KAFKA_CFG_"].into_iter().take(if is_own { 1 } else { 3 }) {
            for (spelling, value) in [escaped.clone(), escaped.replace("___", "_").replace("__", "_")].iter().zip(values.iter().cycle()) {
                let mut variables = vec![(format!("{prefix}{spelling}"), (*value).to_owned())];
                variables.extend(name.starts_with("listener.name.").then(|| listeners.clone()));
                assert_eq!(applied(&variables).get(&name), Some(*value), "{prefix}{spelling}");
            }
        }
    }
    let found = applied(&environment("KAFKA_METRIC_REPORTERS= KAFKA_LOG_DIRS= KAFKA_LISTENERS= KAFKA_BROKER_RACK= KAFKA_NUM_PARTITIONS="));
    assert_eq!(found, Properties::default());
}

#[test]
fn no_empty_variable_changes_a_default_or_prevents_startup() {
    let unset = config(IMAGE, "");
    for row in broker::rows().filter(|row| !kafka_variables::takes_empty(row.name) && row.name != "metrics.listener") {
        for prefix in ["MILENA_", "KAFKA_", "KAFKA_CFG_"] {
            let variable = format!("{prefix}{}=", row.name.replace('.', "_").to_uppercase());
            let given = config(IMAGE, &variable).settings.given(row).cloned();
            let is_default = given.as_ref() == unset.settings.given(row) || given == row.default_value();
            assert!(is_default || row.default_value().is_none() && given == row.parse("").ok(), "{variable}");
        }
    }
}

#[test]
fn no_empty_kafka_variable_fails_to_load_or_hides_a_value() {
    let secured = "KAFKA_CFG_LISTENERS=SSL://:1 KAFKA_INTER_BROKER_LISTENER_NAME=SSL";
    let shared = "KAFKA_SSL_KEYSTORE_LOCATION=/k KAFKA_SSL_KEYSTORE_PASSWORD=p KAFKA_SASL_ENABLED_MECHANISMS=PLAIN \
        KAFKA_SASL_OAUTHBEARER_EXPECTED_AUDIENCE=a KAFKA_SSL_TRUSTSTORE_LOCATION=/t";
    let options = |variables: &str| {
        let mut options = Levels::of_file(config(IMAGE, variables).settings).security_options("ssl", None);
        options.retain(|_, value| !value.is_empty());
        options
    };
    let unset = options(&format!("{secured} {shared}"));
    for row in broker::rows() {
        let name = row.name.replace('.', "_").to_uppercase();
        config(IMAGE, &format!("KAFKA_{name}="));
        for prefix in ["KAFKA_CFG_", "KAFKA_LISTENER_NAME_SSL_"].into_iter().filter(|_| crate::security::is_known(row.name)) {
            assert_eq!(options(&format!("{secured} {shared} {prefix}{name}=")), unset, "{prefix}{name}");
        }
    }
}

#[test]
fn the_shortest_bitnami_set_up_advertises_the_host_name() {
    let is_local = |variables| config(IMAGE, variables).settings.is_given(broker::ADVERTISED_LISTENERS);
    assert!(is_local("") && !is_local("KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181 ALLOW_PLAINTEXT_LISTENER=yes"));
}

#[test]
fn the_defaults_of_the_image_yield_to_variables() {
    let describe = |variables: &str| {
        let config = config(IMAGE, variables);
        let listeners =
            config.listeners.iter().map(|it| format!("{it} {:?} {:?}", it.protocol, it.advertised.as_ref().map(ToString::to_string)));
        format!("{} {} {}", config.node_id, config.log_dirs[0].display(), listeners.collect::<Vec<_>>().join(","))
    };
    let cases = [
        ("", r#"1 /var/lib/milena PLAINTEXT://:9092 Plaintext Some("localhost:9092")"#),
        (
            "KAFKA_BROKER_ID=2 KAFKA_LOG_DIRS=/d KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:1",
            r#"2 /d PLAINTEXT://:9092 Plaintext Some("a:1")"#,
        ),
        ("KAFKA_LISTENERS=SASL_PLAINTEXT://:9092", "1 /var/lib/milena SASL_PLAINTEXT://:9092 SaslPlaintext None"),
        ("KAFKA_ADVERTISED_LISTENERS=SSL://a:1", r#"1 /var/lib/milena SSL://:1 Ssl Some("a:1")"#),
    ];
    for (variables, expected) in cases {
        assert_eq!(describe(variables), expected);
    }
    assert_eq!(config(IMAGE, "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SSL").listeners[0].protocol, SecurityProtocol::Ssl);
}

#[test]
fn a_file_may_tighten_a_variable_but_not_weaken_it() {
    let (map, both) = ("listener.security.protocol.map", "listeners=PLAINTEXT://:1,SSL://:2");
    let cases = [
        ("listeners=PLAINTEXT://:1", "KAFKA_LISTENERS=SASL_SSL://:2", true),
        ("listeners=PLAINTEXT://:1,SSL://:2", "KAFKA_LISTENERS=SSL://:1", true),
        (
            "listeners=PLAINTEXT://:1",
            "KAFKA_LISTENERS=PLAINTEXT://:2,OUT://:1 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,OUT:SSL",
            true,
        ),
        ("listeners=PLAINTEXT://:1,SSL://:2", "KAFKA_LISTENERS=PLAINTEXT://:2", false),
        (&format!("{map}=PLAINTEXT:SSL"), "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SASL_SSL", true),
        ("listeners=PLAINTEXT://:1 advertised.listeners=PLAINTEXT://a:1", "KAFKA_ADVERTISED_LISTENERS=SSL://a:1", true),
        ("listeners=PLAINTEXT://:1,SASL_SSL://:2", "KAFKA_LISTENERS=SASL_SSL://:2", true),
        ("listeners=PLAINTEXT://:1,SASL_SSL://:2", "KAFKA_LISTENERS=PLAINTEXT://:1", false),
        (&format!("{both} inter.broker.listener.name=PLAINTEXT"), "KAFKA_INTER_BROKER_LISTENER_NAME=SSL", true),
        (&format!("{both} inter.broker.listener.name=PLAINTEXT"), "KAFKA_SECURITY_INTER_BROKER_PROTOCOL=SSL", true),
        (&format!("{both} security.inter.broker.protocol=PLAINTEXT"), "KAFKA_INTER_BROKER_LISTENER_NAME=SSL", true),
        (&format!("{both} inter.broker.listener.name=SSL"), "KAFKA_SECURITY_INTER_BROKER_PROTOCOL=PLAINTEXT", false),
        ("milena.metrics.security.protocol=SSL", "KAFKA_MILENA_METRICS_SECURITY_PROTOCOL=SASL_SSL", true),
        ("milena.metrics.security.protocol=SASL_SSL", "KAFKA_MILENA_METRICS_SECURITY_PROTOCOL=SSL", false),
        ("ssl.truststore.location=/a super.users=User:a", "KAFKA_SSL_TRUSTSTORE_LOCATION= KAFKA_SUPER_USERS=", false),
        ("authorizer.class.name=", &format!("KAFKA_AUTHORIZER_CLASS_NAME={AUTHORIZER}"), true),
        ("allow.everyone.if.no.acl.found=true", "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=false", true),
        ("allow.everyone.if.no.acl.found=false", "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true", false),
        ("super.users=User:a;User:b", "KAFKA_SUPER_USERS=User:a", true),
        ("super.users=User:a", "KAFKA_SUPER_USERS=User:b;User:a", false),
        ("listener.name.a.ssl.client.auth=requested", "KAFKA_LISTENER_NAME_A_SSL_CLIENT_AUTH=required", true),
        ("ssl.client.auth=required", "KAFKA_SSL_CLIENT_AUTH=none", false),
        ("ssl.truststore.location=/a", "KAFKA_SSL_TRUSTSTORE_LOCATION=/b", true),
        ("ssl.truststore.location=/a ssl.keystore.location=/a", "KAFKA_SSL_TRUSTSTORE_LOCATION=/a KAFKA_SSL_KEYSTORE_LOCATION=/b", false),
        ("java.security.auth.login.config=/a", "KAFKA_OPTS=-Djava.security.auth.login.config=/b", true),
        ("ssl.client.auth=none", "KAFKA_SSL_CLIENT_AUTH=required MILENA_SSL_CLIENT_AUTH=none", false),
    ];
    for (file, variables, is_refused) in cases {
        let refusal = format!("{} is overridden by another value of", variables.split('=').next().unwrap());
        assert_eq!(load(file, variables).err().map(|error| error.starts_with(&refusal)), is_refused.then_some(true), "{file} {variables}");
    }
}

#[test]
fn store_variables_name_files_in_the_secrets_directory() {
    let stores = "KAFKA_LISTENERS=SSL://:1 KAFKA_SSL_TRUSTSTORE_FILENAME=t.jks KAFKA_SSL_KEY_PASSWORD_FILE=/etc/kafka/secrets/creds";
    let config = config(IMAGE, &format!("{stores} KAFKA_SSL_KEYSTORE_CREDENTIALS=creds"));
    let found = ["ssl.truststore.location", "ssl.keystore.password", "ssl.key.password"].map(|name| option(&config, "SSL", name));
    assert_eq!(found, ["/etc/kafka/secrets/t.jks", "store-secret", "store-secret"]);
    for variable in ["KAFKA_SSL_KEYSTORE_CREDENTIALS", "KAFKA_SUPER_USERS_FILE", "MILENA_SSL_KEYSTORE_PASSWORD_FILE", "KAFKA_OPTS_FILE"] {
        let error = load(IMAGE, &format!("{stores} {variable}=missing")).unwrap_err();
        assert!(error.starts_with(&format!("{variable}: cannot read ")), "{error}");
    }
}

#[test]
fn the_default_trust_store_serves_listeners_without_their_own() {
    let file = "listeners=PLAINTEXT://:1,SSL://:2 ssl.client.auth=required listener.name.own.ssl.truststore.location=/own";
    assert!(load(file, "").unwrap_err().contains("listener SSL authenticates clients by certificate but has no trust store"));
    let (merged, notices) = load(file, "JAVA_TOOL_OPTIONS=-Djavax.net.ssl.trustStore=/company").unwrap();
    assert_eq!(["SSL", "OWN"].map(|listener| option(&merged.loaded.config, listener, "ssl.truststore.location")), ["/company", "/own"]);
    assert_eq!((notices.contains("no trust store"), merged.loaded.warnings), (false, vec![]));
}

#[test]
fn bitnami_requires_client_certificates_by_default_but_has_no_default_password() {
    let config = config(IMAGE, "KAFKA_CFG_LISTENERS=SSL://:1 KAFKA_CERTIFICATE_PASSWORD=secret");
    let found = ["ssl.client.auth", "ssl.truststore.location", "ssl.keystore.password"].map(|name| option(&config, "SSL", name));
    assert_eq!(found, ["required", "/bitnami/kafka/config/certs/kafka.truststore.jks", "secret"]);
    let cases = [
        ("SASL_PLAINTEXT://:1", "set KAFKA_INTER_BROKER_PASSWORD, which has no default here"),
        ("SASL_PLAINTEXT://:1 KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS=c", "one password for each user"),
        ("SSL://:1 KAFKA_TLS_TYPE=PEM", "mount kafka.keystore.key"),
        ("SSL://:1 KAFKA_MOUNTED_CONF_DIR=/none KAFKA_CFG_SSL_KEYSTORE_LOCATION=/a", "or set KAFKA_TLS_CLIENT_AUTH=none"),
    ];
    for (rest, remedy) in cases {
        let error = load(IMAGE, &format!("KAFKA_CFG_LISTENERS={rest}")).unwrap_err();
        assert!(error.contains(remedy), "{error}");
    }
}

#[test]
fn bitnami_users_become_jaas_entries_and_scram_credentials() {
    let variables = "KAFKA_CFG_LISTENERS=IN://:1,CONTROLLER://:2 KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER \
        KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=IN:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT \
        KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN \
        KAFKA_CFG_SASL_ENABLED_MECHANISMS=PLAIN,SCRAM-SHA-512 KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-512 \
        KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS_FILE=/run/secrets/passwords \
        KAFKA_INTER_BROKER_PASSWORD=i KAFKA_CONTROLLER_PASSWORD=c";
    let (Merged { loaded, scram_users }, notices) = load(IMAGE, variables).unwrap();
    let entry = |listener| option(&loaded.config, listener, "plain.sasl.jaas.config").split_once(" required ").unwrap().1.to_owned();
    assert_eq!(entry("IN"), r#"username="user" password="i" "user_a"="one" "user_b"="t\"wo" "user_user"="i";"#);
    assert_eq!(entry("CONTROLLER"), r#"username="controller_user" password="c" "user_controller_user"="c";"#);
    let users: Vec<_> = scram_users.iter().map(|user| (user.name.as_str(), user.password.reveal())).collect();
    assert_eq!(users, [("user", "i"), ("b", "t\"wo"), ("a", "one")]);
    assert!(!notices.contains("ignoring"), "{notices}");
}

#[test]
fn resolved_values_are_used_but_not_shown() {
    let providers = "config.providers=f,e,unused config.providers.f.class=FileConfigProvider cruise.control.a=${unused:a}";
    let variables = "KAFKA_CONFIG_PROVIDERS_E_CLASS=EnvVarConfigProvider KAFKA_NUM_PARTITIONS=${e:PARTITIONS}";
    let config =
        config(&format!("{providers} ssl.key.password=${{f:/run/secrets/list:a}} broker.rack=${{f:/run/secrets/list:rack}}"), variables);
    assert_eq!((option(&config, "A", "ssl.key.password"), config.settings.get(broker::NUM_PARTITIONS)), ("hunter2".to_owned(), 7));
    let entries = describe::broker(&Levels::of_file(config.settings));
    let shown: Vec<_> =
        entries.iter().flat_map(|entry| entry.synonyms.iter().map(|given| &given.value).chain([&entry.value])).flatten().collect();
    assert!(!shown.iter().any(|value| value.contains("hunter2") || value.contains("r\"ack")) && shown.contains(&&"7".to_owned()));
    for name in ["num.io.threads", "listeners", "authorizer.class.name", "inter.broker.listener.name"] {
        let error = load(&format!("{providers} {name}=${{f:/run/secrets/list:a}}"), variables).unwrap_err();
        assert!(error.contains("[hidden]") && !error.to_lowercase().contains("hunter2"), "{error}");
    }
    let error = load(&format!("{providers} ssl.key.password=${{f:/run/secrets/list:b}}"), variables).unwrap_err();
    assert_eq!(error, "cannot resolve ssl.key.password: /run/secrets/list: the key b is missing");
}

#[test]
fn an_empty_variable_counts_only_if_the_option_has_an_empty_value() {
    let variables = "KAFKA_CONNECTIONS_MAX_REAUTH_MS= KAFKA_LISTENER_NAME_A_CONNECTIONS_MAX_REAUTH_MS= KAFKA_SSL_ALLOW_DN_CHANGES= \
        KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND= KAFKA_SSL_CLIENT_AUTH= KAFKA_MILENA_METRICS_SECURITY_PROTOCOL= \
        KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM= KAFKA_SUPER_USERS=";
    let found = applied(&environment(variables));
    assert_eq!(found.iter().collect::<Vec<_>>(), [("ssl.endpoint.identification.algorithm", ""), (SUPER_USERS, "")]);
}

#[test]
fn only_a_node_with_tls_or_sasl_refuses_unsupported_flags() {
    let flag = "KAFKA_OPTS=-Djdk.tls.client.protocols=TLSv1.3";
    assert!(load(IMAGE, flag).unwrap().1.contains("no listener uses TLS or SASL: -Djdk.tls.client.protocols in KAFKA_OPTS"));
    for secured in ["KAFKA_LISTENERS=SASL_PLAINTEXT://:1", "KAFKA_MILENA_METRICS_SECURITY_PROTOCOL=SSL"] {
        assert!(load(IMAGE, &format!("{flag} {secured}")).unwrap_err().contains("cannot be honoured"), "{secured}");
        for debug in ["sun.security.krb5.debug", "sun.security.jgss.debug=true", "java.security.debug=all", "javax.net.debug=ssl"] {
            config(IMAGE, &format!("KAFKA_OPTS=-D{debug} {secured}"));
        }
    }
}

#[test]
fn a_secured_metrics_listener_gets_stores_and_checks_but_no_kafka_users() {
    let protocol = "KAFKA_MILENA_METRICS_SECURITY_PROTOCOL";
    let apache = config(IMAGE, &format!("{protocol}=SSL KAFKA_SSL_KEYSTORE_FILENAME=k.jks"));
    assert_eq!(option(&apache, "metrics", "ssl.keystore.location"), "/etc/kafka/secrets/k.jks");
    let bitnami = config(IMAGE, &format!("{protocol}=SASL_SSL KAFKA_CLIENT_PASSWORDS=a"));
    let found = ["ssl.keystore.location", "plain.sasl.jaas.config"].map(|name| option(&bitnami, "metrics", name));
    assert_eq!(found, ["/bitnami/kafka/config/certs/kafka.keystore.jks", "unset"]);
    let error = load(IMAGE, &format!("{protocol}=SSL KAFKA_SSL_CLIENT_AUTH=required")).unwrap_err();
    assert!(error.contains("listener metrics authenticates clients by certificate"), "{error}");
    assert!(load(IMAGE, &format!("{protocol}_FILE=missing")).unwrap_err().contains("cannot read missing"));
}
