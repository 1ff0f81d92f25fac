//! Logins and ACLs.

use milena_client::ClientConfig;
use milena_client::admin::{Acl, AclOperation, AclResource, AclResourceType, Admin};
use milena_schema::client::RegistryClient;
use serde_json::{Value, json};

use crate::fixture::{Cluster, Node, call, record};

const LOGIN: [(&str, &str); 4] =
    [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.username", "admin"), ("sasl.password", "a")];

fn start() -> (Cluster, Node) {
    let cluster = Cluster::start(&[
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:0"),
        ("inter.broker.listener.name", "SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        (
            "listener.name.sasl_plaintext.plain.sasl.jaas.config",
            r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="a" user_admin="a" user_reader="r" user_wide="w"
                user_bob="b \"b";"#,
        ),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:admin"),
    ]);
    let config = LOGIN.iter().fold(ClientConfig::new(&cluster.bootstrap), |config, (name, value)| config.set(name, value).unwrap());
    let topic = |name| AclResource::literal(AclResourceType::Topic, name);
    let acls = [
        Acl::allow("User:bob", AclOperation::Write, AclResource::prefixed(AclResourceType::Topic, "orders")),
        Acl::allow("User:reader", AclOperation::Read, topic("paid")),
        Acl::allow("User:wide", AclOperation::All, topic("*")),
        Acl::deny("User:wide", AclOperation::All, topic("paid")),
    ];
    cluster.runtime.block_on(Admin::new(config).unwrap().try_create_acls(&acls)).unwrap().all().unwrap();
    let node = Node::start(&cluster.bootstrap, &LOGIN.map(|(name, value)| format!("registry.client.{name}={value}\n")).concat());
    (cluster, node)
}

#[test]
fn users_log_in_with_their_passwords_and_get_their_topics_acls() {
    let (_cluster, node) = start();
    let user = |info| RegistryClient::from_properties([("schema.registry.url", &*node.url), ("basic.auth.user.info", info)]).unwrap();
    let (admin, bob, none) = (user("admin:a"), user("bob:b \"b"), || Value::Null);

    assert_eq!(node.get("/"), json!({}));
    assert_eq!(node.get("/subjects")["error_code"], 40101);
    assert_eq!(call(&user("admin:wrong"), "GET /subjects", none())["error_code"], 40101);
    let secret = call(&admin, "POST /subjects/secret-value/versions", record(&["s"]));
    assert_eq!(call(&admin, "PUT /config/orders-alias", json!({ "alias": "secret-value" }))["alias"], "secret-value");
    assert_eq!(call(&bob, "POST /subjects/orders-value/versions", record(&["a"]))["id"], 2);
    assert_eq!(call(&bob, "GET /subjects", none()), json!(["orders-value"]));
    assert_eq!(call(&bob, "GET /schemas", none()).as_array().unwrap().len(), 1);
    assert_eq!(call(&bob, "GET /schemas/ids/2", none())["subject"], "orders-value");
    let outer = json!({ "schema": "[\"R\"]", "references": [{ "name": "R", "subject": "orders-value", "version": 1 }] });
    assert_eq!(call(&admin, "POST /subjects/secret-key/versions", outer)["id"], 3);
    assert_eq!(call(&admin, "POST /contexts/.hidden/subjects/s/versions", record(&["s"]))["id"], 1);
    for (request, all, visible) in [
        ("GET /subjects/orders-value/versions/1/referencedby", json!([3]), json!([])),
        ("GET /contexts", json!([".", ".hidden"]), json!(["."])),
    ] {
        assert_eq!((call(&admin, request, none()), call(&bob, request, none())), (all, visible));
    }
    let referring = json!({ "schema": "\"R\"", "references": [{ "name": "R", "subject": "secret-value", "version": 1 }] });
    for (request, body) in [
        ("GET /schemas/ids/1", none()),
        (&format!("GET /schemas/guids/{}", secret["guid"].as_str().unwrap()), none()),
        ("GET /subjects/secret-value/versions/1", none()),
        ("GET /subjects/orders-alias/versions/1", none()),
        ("POST /subjects/secret-value/versions", record(&["s", "t?"])),
        ("POST /subjects/orders-key/versions", referring.clone()),
        ("POST /contexts/.eu/subjects/orders-value/versions", record(&["a"])),
        ("DELETE /subjects/orders-value", none()),
        ("PUT /config/orders-value", json!({ "compatibility": "NONE" })),
        ("PUT /mode", json!({ "mode": "READONLY" })),
        ("PUT /truncation", json!({ "highestId": 9 })),
    ] {
        assert_eq!(call(&bob, request, body)["error_code"], 40301, "{request}");
    }

    assert_eq!(call(&admin, "POST /subjects/paid-com.acme.Paid/versions", referring)["id"], 4);
    let (reader, wide) = (user("reader:r"), user("wide:w"));
    for request in ["GET /schemas/ids/4", "GET /subjects/paid-com.acme.Paid/versions/1", "GET /subjects/secret-value/versions/1"] {
        assert!(call(&reader, request, none())["schema"].is_string(), "{request}");
    }
    assert_eq!(call(&reader, "GET /subjects/secret-value/versions", none())["error_code"], 40301);
    assert_eq!(call(&reader, "DELETE /subjects/paid-com.acme.Paid", none())["error_code"], 40301);
    assert_eq!(call(&wide, "DELETE /subjects/paid-com.acme.Paid", none())["error_code"], 40301);
    assert_eq!(call(&wide, "POST /subjects/other-com.acme.Paid/versions", record(&["a"]))["id"], 2);
}
