//! What `milena dev --secure` adds: a listener with TLS and SASL, a certificate for it, a super user, and ACLs.

use std::path::{Path, PathBuf};

use anyhow::Context;
use milena_os::Os;
use milena_os::disk::Disk;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use serde_json::{Value, json};

const USER: &str = "admin";

pub(super) struct Security {
    authority: PathBuf,
    key_store: PathBuf,
    password: String,
}

impl Security {
    /// Writes a new authority's certificate into `directory`, and one that it has issued for `host` and for this machine.
    pub(super) fn create(directory: &Path, host: &str) -> anyhow::Result<Self> {
        let authority_key = KeyPair::generate()?;
        let mut authority = CertificateParams::default();
        authority.distinguished_name.push(DnType::CommonName, "milena dev authority");
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let authority_pem = authority.self_signed(&authority_key)?.pem();

        let node_key = KeyPair::generate()?;
        let mut node = CertificateParams::new([host, "localhost", "127.0.0.1"].map(str::to_owned))?;
        node.distinguished_name.push(DnType::CommonName, host);
        // Python's default verification requires it.
        node.use_authority_key_identifier_extension = true;
        let node_pem = node.signed_by(&node_key, &Issuer::new(authority, authority_key))?.pem();

        let password = crate::storage::random_uuid(&Os::real());
        let security = Self { authority: directory.join("ca.pem"), key_store: directory.join("node.pem"), password };
        for (path, text) in [(&security.authority, authority_pem), (&security.key_store, node_key.serialize_pem() + &node_pem)] {
            Disk::Real.write_atomically(path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(security)
    }

    /// The nodes talk to each other without a login, on loopback listeners that no client is told of.
    pub(super) fn broker_options(&self) -> Vec<String> {
        let login = |mechanism: &str, module: &str, users: &str| {
            format!("listener.name.sasl_ssl.{mechanism}.sasl.jaas.config=org.apache.kafka.common.security.{module} required{users};")
        };
        vec![
            "listener.security.protocol.map=SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned(),
            "ssl.keystore.type=PEM".to_owned(),
            format!("ssl.keystore.location={}", self.key_store.display()),
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(),
            login("plain", "plain.PlainLoginModule", &format!(" user_{USER}=\"{}\"", self.password)),
            login("scram-sha-256", "scram.ScramLoginModule", ""),
            login("scram-sha-512", "scram.ScramLoginModule", ""),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
            format!("super.users=User:{USER};User:ANONYMOUS"),
        ]
    }

    /// The super user's options, under librdkafka's names.
    pub(super) fn client_options(&self) -> Value {
        json!({
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": self.authority.to_string_lossy(),
            "sasl.mechanism": "PLAIN",
            "sasl.username": USER,
            "sasl.password": self.password,
        })
    }
}
