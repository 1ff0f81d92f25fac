//! The options of the authorizer and of client quotas.
//!
//! `super.users` and `allow.everyone.if.no.acl.found` have no row in the option table, because Kafka's authorizer reads them itself and
//! DescribeConfigs does not define them.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_support::CollectByInsert;

use super::{BrokerConfig, Fault};
use crate::broker;
use crate::option::Key;
use crate::providers;
use crate::security::{ALLOW_EVERYONE, SUPER_USERS};
use crate::settings::Settings;

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// What the authorizer decides besides the ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuthorizerConfig {
    /// Principals, as `type:name`, that may do everything.
    pub super_users: BTreeSet<String>,
    /// Whether a resource that no ACL applies to is open to all.
    pub allow_if_no_acl: bool,
}

/// How much unused quota a client may save up, as the time in which the quota grants it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaConfig {
    /// For bytes, request time and connections.
    pub burst: Duration,
    /// For controller mutations.
    pub mutation_burst: Duration,
    /// The longest throttle time for exceeding `request_percentage`.
    pub window: Duration,
}

impl BrokerConfig {
    /// `None` if `authorizer.class.name` is empty, so that everything is allowed.
    pub fn authorizer(&self) -> Option<AuthorizerConfig> {
        // `load` has reported the faults.
        authorizer(&self.settings, &mut Vec::new())
    }

    /// The quota windows.
    pub fn quotas(&self) -> QuotaConfig {
        let number = |key: Key<i32>| u64::from(self.settings.get(key).unsigned_abs());
        let window = number(broker::QUOTA_WINDOW_SIZE_SECONDS);
        // Kafka measures a rate over all windows but the current one.
        let complete_windows = number(broker::QUOTA_WINDOW_NUM).saturating_sub(1).max(1);
        let mutation_burst = number(broker::CONTROLLER_QUOTA_WINDOW_NUM) * number(broker::CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS);
        QuotaConfig {
            burst: Duration::from_secs(complete_windows * window),
            mutation_burst: Duration::from_secs(mutation_burst),
            window: Duration::from_secs(window),
        }
    }
}

pub(super) fn authorizer(settings: &Settings, faults: &mut Vec<Fault>) -> Option<AuthorizerConfig> {
    let class = settings.get(broker::AUTHORIZER_CLASS_NAME);
    if class.is_empty() {
        return None;
    }
    if class != STANDARD_AUTHORIZER {
        let instead = "use the built-in org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        faults.push(Fault::JavaClass { option: "authorizer.class.name", class, instead });
    }
    Some(AuthorizerConfig { super_users: super_users(settings, faults), allow_if_no_acl: allow_if_no_acl(settings, faults) })
}

fn super_users(settings: &Settings, faults: &mut Vec<Fault>) -> BTreeSet<String> {
    let list = settings.others().get(SUPER_USERS).map_or("", String::as_str);
    let principals: BTreeSet<String> =
        list.split(';').map(str::trim).filter(|entry| !entry.is_empty()).map(str::to_owned).collect_by_insert();
    for value in principals.iter().filter(|principal| !principal.contains(':')) {
        let why = "a principal has the form User:name, and principals are separated by `;`";
        faults.push(Fault::Refused { option: SUPER_USERS, value: value.clone(), why });
    }
    for value in principals.iter().filter(|principal| providers::require_resolved(principal).is_err()) {
        let why = "the placeholder is unresolved; declare its provider in config.providers, or write the principal itself";
        faults.push(Fault::Refused { option: SUPER_USERS, value: value.clone(), why });
    }
    principals
}

fn allow_if_no_acl(settings: &Settings, faults: &mut Vec<Fault>) -> bool {
    let value = settings.others().get(ALLOW_EVERYONE).map_or("false", |value| value.trim());
    let allow = value.eq_ignore_ascii_case("true");
    if !allow && !value.eq_ignore_ascii_case("false") {
        faults.push(Fault::Refused { option: ALLOW_EVERYONE, value: value.to_owned(), why: "must be true or false" });
    }
    allow
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties::Properties;

    fn load(text: &str) -> Result<Option<AuthorizerConfig>, String> {
        let properties = Properties::parse(format!("authorizer.class.name={STANDARD_AUTHORIZER}\n{text}").as_bytes()).unwrap();
        BrokerConfig::load(&properties).map(|loaded| loaded.config.authorizer()).map_err(|faults| faults.to_string())
    }

    #[test]
    fn super_users_are_separated_by_semicolons() {
        let config = load("super.users=User:CN=a,O=b ; User:admin;\nallow.everyone.if.no.acl.found=True ").unwrap().unwrap();
        assert_eq!(config.super_users, BTreeSet::from(["User:CN=a,O=b".to_owned(), "User:admin".to_owned()]));
        assert!(config.allow_if_no_acl);
        assert_eq!(load(""), Ok(Some(AuthorizerConfig::default())));
        assert_eq!(BrokerConfig::default().authorizer(), None);
    }

    #[test]
    fn malformed_authorizer_options_stop_startup() {
        assert!(load("super.users=admin").unwrap_err().contains("super.users=admin: a principal has the form User:name"));
        assert!(load("super.users=User:a;${vault:admins}").unwrap_err().contains("${vault:admins}: the placeholder is unresolved"));
        assert!(load("allow.everyone.if.no.acl.found=yes").unwrap_err().contains("must be true or false"));
    }
}
