//! Parses `storage format --add-scram` (KIP-900). Errors never quote the argument, which contains a password.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_config::{providers, sources};
use milena_engine::metadata::{ScramCredential, ScramMechanism, ScramUser};
use milena_os::Os;
use milena_security::sasl::Nonce;
use milena_security::sasl::scram::{self, Hash, ITERATIONS};
use milena_support::ByInsert;

const FORM: &str = "expected SCRAM-SHA-256=[name=USER,password=PASSWORD] or the same with SCRAM-SHA-512";
const FIELDS: [&str; 5] = ["name", "password", "iterations", "salt", "saltedpassword"];

pub(crate) fn parse(os: &Os, argument: &str) -> anyhow::Result<(ScramUser, ScramCredential)> {
    let (mechanism, list) = argument.trim().split_once('=').context(FORM)?;
    credential(os, mechanism, &fields(list)?)
}

/// The credentials that the variables of Bitnami's image ask for.
pub(crate) fn of_environment(os: &Os, users: &[sources::ScramUser]) -> anyhow::Result<Vec<(ScramUser, ScramCredential)>> {
    let derive = |user: &sources::ScramUser| {
        let fields = BTreeMap::by_insert([("name", user.name.as_str()), ("password", user.password.reveal())]);
        credential(os, &user.mechanism, &fields).with_context(|| format!("the SCRAM user {}", user.name))
    };
    users.iter().map(derive).collect()
}

fn credential(os: &Os, mechanism: &str, fields: &BTreeMap<&str, &str>) -> anyhow::Result<(ScramUser, ScramCredential)> {
    let (mechanism, hash) = match mechanism {
        "SCRAM-SHA-256" => (ScramMechanism::Sha256, Hash::Sha256),
        "SCRAM-SHA-512" => (ScramMechanism::Sha512, Hash::Sha512),
        _ => bail!(FORM),
    };
    let has_placeholder = fields.values().any(|value| providers::require_resolved(value).is_err());
    ensure!(!has_placeholder, "a value has the form of a placeholder; config providers do not apply to SCRAM credentials");
    let name = fields.get("name").context(FORM)?;
    let iterations = fields.get("iterations").map_or(Some(scram::DEFAULT_ITERATIONS), |text| text.parse().ok());
    let iterations = iterations.filter(|count| ITERATIONS.contains(count));
    let iterations = iterations.with_context(|| format!("iterations must be from {} to {}", ITERATIONS.start(), ITERATIONS.end()))?;
    let decoded =
        |field: &str| fields.get(field).map(|text| STANDARD.decode(text).ok().with_context(|| format!("{field} is not in base64")));
    let salt = decoded("salt").transpose()?.unwrap_or_else(|| {
        let mut random = Nonce::default();
        os.entropy.fill(&mut random);
        scram::new_salt(&random)
    });
    let salted = match (fields.get("password"), decoded("saltedpassword").transpose()?) {
        (Some(password), None) => hash.salted_password(password.as_bytes(), &salt, iterations),
        (None, Some(salted)) if fields.contains_key("salt") && salted.len() == hash.output_bytes() => salted,
        _ => bail!("give either a password, or a salt and a saltedpassword of {} bytes", hash.output_bytes()),
    };
    let (keys, iterations) = (hash.keys(&salted), iterations.cast_signed());
    let credential =
        ScramCredential { salt: salt.into(), stored_key: keys.stored_key.into(), server_key: keys.server_key.into(), iterations };
    Ok((ScramUser { name: (*name).to_owned(), mechanism }, credential))
}

fn fields(list: &str) -> anyhow::Result<BTreeMap<&str, &str>> {
    let mut fields = BTreeMap::new();
    for field in list.strip_prefix('[').and_then(|list| list.strip_suffix(']')).context(FORM)?.split(',') {
        let known = field.split_once('=').filter(|(name, _)| FIELDS.contains(&name.trim()));
        let (name, value) = known.with_context(|| format!("the fields are {}; a value cannot contain a comma", FIELDS.join(", ")))?;
        let value = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
        ensure!(!value.is_empty() && fields.insert(name.trim(), value).is_none(), "{} is empty or repeated", name.trim());
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_and_its_salted_form_give_the_same_credential() {
        let salted = STANDARD.encode(Hash::Sha512.salted_password(b"a=b", b"salt", 8192));
        let with =
            |secret: &str| parse(&Os::real(), &format!("SCRAM-SHA-512=[name=\"ann\",iterations=8192,salt=c2FsdA==,{secret}]")).unwrap();
        assert_eq!(with("password=a=b"), with(&format!("saltedpassword={salted}")));
        assert_eq!(with("password=x").0.name, "ann");
    }

    #[test]
    fn errors_do_not_quote_the_password() {
        let lists =
            ["name=a,password=x,hunter2", "password=hunter2", "name=a,password=hunter2,iterations=10", "name=a,saltedpassword=hunter2"];
        for argument in lists.map(|list| format!("SCRAM-SHA-256=[{list}]")).into_iter().chain(["hunter2".to_owned()]) {
            assert!(!format!("{:#}", parse(&Os::real(), &argument).unwrap_err()).contains("hunter2"), "{argument}");
        }
    }
}
