//! Declared access: the credentials, ACLs and quotas of users, and the ACLs of an identity provider's groups.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use milena_client::admin::{Acl, AclOperation, AclPermissionType, AclResource, AclResourceType};
use milena_config::acl::{AclSupport, GROUP_PREFIX};
use milena_support::CollectByInsert;

use super::document::{Entry, Fault, Node};
use milena_operations::acl_rules::{self, Role};
use milena_operations::changes::quotas::CLIENT_QUOTAS;

pub(super) const USER_PREFIX: &str = "User:";
/// Every user in an ACL, and the default user in a quota.
pub(super) const ALL_USERS: &str = "User:*";
/// The key of each type of resource, except the cluster.
pub(super) const RESOURCES: [(&str, AclResourceType); 5] = [
    ("topic", AclResourceType::Topic),
    ("group", AclResourceType::Group),
    ("transactional_id", AclResourceType::TransactionalId),
    ("delegation_token", AclResourceType::DelegationToken),
    ("user", AclResourceType::User),
];
const MECHANISMS: [&str; 2] = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
const NAME_BYTES_MAX: usize = 4096;
/// Each entry stands for the product of its resources, operations and hosts.
const ACLS_MAX: usize = 100_000;
const ACL_EXAMPLE: &str = r#"acls = [{ topic = "orders", operations = ["Read"] }]"#;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct DeclaredAccess {
    /// Of its first key, such as `access.toml:1`.
    pub(super) origin: String,
    /// By principal, such as `User:alice`.
    pub(super) principals: BTreeMap<String, DeclaredPrincipal>,
    /// With the origin of each.
    pub(super) acls: BTreeMap<Acl, String>,
    /// The beginnings of the principals whose access is removed where the file does not list it.
    pub(super) prune: Vec<String>,
    /// `None` unless the file states it.
    strict: Option<bool>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct DeclaredPrincipal {
    pub(super) origin: String,
    pub(super) password: Option<Password>,
    pub(super) mechanisms: BTreeSet<String>,
    pub(super) quotas: BTreeMap<String, f64>,
}

/// Where a password comes from.
#[derive(Debug, PartialEq)]
pub(super) enum Password {
    File(PathBuf),
    Variable(String),
}

/// One entry of `acls`.
#[derive(Default)]
struct AclEntry {
    resources: Vec<AclResource>,
    operations: Vec<AclOperation>,
    roles: Vec<Role>,
    hosts: Vec<String>,
    is_denial: bool,
}

impl DeclaredAccess {
    pub(super) fn at(origin: String) -> Self {
        Self { origin, ..Self::default() }
    }

    /// Whether declaring something of another team is an error instead of a warning. A file with `prune` says which team it belongs to.
    pub(super) fn is_strict(&self) -> bool {
        self.strict.unwrap_or(!self.prune.is_empty())
    }

    /// Whether it states `strict = true`.
    pub(super) fn is_explicitly_strict(&self) -> bool {
        self.strict == Some(true)
    }

    /// Takes `users`, `user_groups`, `prune` or `strict`.
    pub(super) fn add(&mut self, section: &Entry, origin: &dyn Fn(usize) -> String) -> Result<(), Fault> {
        if section.key == "strict" {
            self.strict = Some(flag(section)?);
            return Ok(());
        }
        if section.key == "prune" {
            self.prune = section.texts()?.to_vec();
            let invalid = self.prune.iter().find(|prefix| !prefix.starts_with(USER_PREFIX) && !prefix.starts_with(GROUP_PREFIX));
            let wildcard = self.prune.iter().find(|prefix| prefix.ends_with('*') && *prefix != ALL_USERS);
            let problem = |prefix| {
                format!(
                    "{prefix:?} is not the beginning of a principal; write it like \"User:shop-\", \"Group:shop-\" or \"Connector:shop-\""
                )
            };
            return invalid.or(wildcard).map_or(Ok(()), |prefix| Err(section.fault(problem(prefix))));
        }
        let prefix = if section.key == "users" { USER_PREFIX } else { GROUP_PREFIX };
        for entry in members(section, &format!("[{}.NAME]", section.key))? {
            let name = checked_name(entry, &entry.key)?;
            if name.starts_with(prefix) {
                return Err(entry.fault(format!("write the name without `{prefix}`")));
            }
            if prefix == GROUP_PREFIX && name == "*" {
                return Err(entry.fault(r#"a group cannot be a wildcard; write [users."*"] for all users"#.to_owned()));
            }
            self.add_principal(&format!("{prefix}{name}"), entry, origin)?;
        }
        Ok(())
    }

    pub(super) fn prunes(&self, principal: &str) -> bool {
        self.prune.iter().any(|prefix| principal.starts_with(prefix))
    }

    /// Makes the relative paths of passwords start at `directory`.
    pub(super) fn start_paths_at(&mut self, directory: &Path) {
        for principal in self.principals.values_mut() {
            if let Some(Password::File(path)) = &mut principal.password {
                *path = directory.join(&path);
            }
        }
    }

    fn add_principal(&mut self, principal: &str, table: &Entry, origin: &dyn Fn(usize) -> String) -> Result<(), Fault> {
        let mut declared = DeclaredPrincipal { origin: origin(table.position), ..DeclaredPrincipal::default() };
        let is_user = principal.starts_with(USER_PREFIX);
        let keys = if is_user { "acls, password, mechanisms or quotas" } else { "acls" };
        for entry in members(table, &format!("[users.NAME], with {keys}"))? {
            match entry.key.as_str() {
                "acls" => self.add_acls(principal, entry, origin)?,
                "password" if principal == ALL_USERS => return Err(entry.fault("`*` stands for all users, and has no password".to_owned())),
                "password" if is_user => declared.password = Some(Password::parse(entry)?),
                "mechanisms" if is_user => declared.mechanisms = mechanisms(entry)?,
                "quotas" if is_user => declared.quotas = quotas(entry)?,
                key @ ("prune" | "strict") => {
                    return Err(entry.fault(format!("write `{key}` at the top of the file, before the first table")));
                }
                other => return Err(entry.fault(format!("unknown key `{other}`; expected {keys}; quote a name that has dots"))),
            }
        }
        if declared.password.is_none() && !declared.mechanisms.is_empty() {
            return Err(table.fault("`mechanisms` has no effect without `password`".to_owned()));
        }
        self.principals.insert(principal.to_owned(), declared);
        Ok(())
    }

    fn add_acls(&mut self, principal: &str, list: &Entry, origin: &dyn Fn(usize) -> String) -> Result<(), Fault> {
        let tables = match &list.value {
            Node::Tables(tables) => &tables[..],
            Node::Strings(texts) if texts.is_empty() => &[],
            _ => return Err(list.fault(format!("`acls` must be a list of tables, as in {ACL_EXAMPLE}"))),
        };
        for table in tables {
            let entry = AclEntry::parse(table)?;
            let permission = if entry.is_denial { AclPermissionType::Deny } else { AclPermissionType::Allow };
            for resource in &entry.resources {
                let operations = entry.operations_on(resource.kind).map_err(|problem| table.fault(problem))?;
                if self.acls.len() + operations.len() * entry.hosts.len() > ACLS_MAX {
                    return Err(table.fault(format!("the file has more than {ACLS_MAX} ACLs; use prefixes, or split it")));
                }
                for (operation, host) in operations.iter().flat_map(|operation| entry.hosts.iter().map(move |host| (operation, host))) {
                    let mut acl = Acl::allow(principal, *operation, resource.clone()).host(host);
                    acl.permission = permission;
                    self.acls.entry(acl).or_insert_with(|| origin(table.position));
                }
            }
        }
        Ok(())
    }
}

impl AclEntry {
    fn parse(table: &Entry) -> Result<Self, Fault> {
        let mut parsed = Self { hosts: vec!["*".to_owned()], ..Self::default() };
        for entry in members(table, ACL_EXAMPLE)? {
            match (entry.key.as_str(), RESOURCES.iter().find(|(key, _)| *key == entry.key)) {
                (_, Some((_, kind))) => parsed.resources.extend(resources(*kind, entry)?),
                ("cluster", _) => parsed.resources.extend(flag(entry)?.then(AclResource::cluster)),
                ("operations", _) => parsed.operations = each(entry, |text| acl_rules::operation(text).ok(), "an operation, such as Read")?,
                ("role", _) => parsed.roles = each(entry, role, "producer or consumer")?,
                ("host", _) => parsed.hosts = hosts(entry)?,
                ("deny", _) => parsed.is_denial = flag(entry)?,
                (other, _) => {
                    let keys = "topic, group, transactional_id, cluster, delegation_token, user, operations, role, host or deny";
                    return Err(entry.fault(format!("unknown key `{other}` in an ACL; expected {keys}")));
                }
            }
        }
        if parsed.resources.is_empty() || parsed.operations.is_empty() == parsed.roles.is_empty() {
            return Err(table.fault(format!("an ACL needs a resource, and either `operations` or `role`, as in {ACL_EXAMPLE}")));
        }
        Ok(parsed)
    }

    fn operations_on(&self, kind: AclResourceType) -> Result<Vec<AclOperation>, String> {
        self.operations.iter().try_for_each(|operation| acl_rules::check_operation(kind, *operation))?;
        let operations: Vec<AclOperation> =
            self.roles.iter().flat_map(|role| role.operations(kind)).chain(&self.operations).copied().collect();
        if operations.is_empty() {
            return Err(format!("this role has no operations on the resource type {kind:?}; use `operations` in an ACL of its own"));
        }
        Ok(operations)
    }
}

impl Password {
    fn parse(entry: &Entry) -> Result<Self, Fault> {
        let problem = r#"a password must not be in the file; write password.file = "PATH" or password.env = "VARIABLE""#;
        let Node::Table(sources) = &entry.value else { return Err(entry.fault(problem.to_owned())) };
        match &sources[..] {
            [Entry { key, value: Node::Text(path), .. }] if key == "file" && !path.is_empty() => Ok(Self::File(path.into())),
            [Entry { key, value: Node::Text(name), .. }] if key == "env" && !name.is_empty() => Ok(Self::Variable(name.clone())),
            _ => Err(entry.fault(problem.to_owned())),
        }
    }

    pub(super) fn read(&self) -> Result<String, String> {
        let password = match self {
            Self::File(path) => {
                let place = format!("in {}", path.display());
                let file = std::fs::File::open(path).map_err(|error| format!("cannot read the password {place}: {error}"))?;
                crate::password::read(file, &place)?
            }
            Self::Variable(name) => {
                let value = std::env::var_os(name).ok_or_else(|| format!("the variable {name} is not set"))?;
                crate::password::read(value.as_encoded_bytes(), &format!("in the variable {name}"))?
            }
        };
        let placeholder = "the password has the form of a placeholder; config providers do not apply to credentials";
        milena_config::providers::require_resolved(&password).map_err(|_| placeholder)?;
        Ok(password)
    }
}

pub(super) fn members<'a>(entry: &'a Entry, example: &str) -> Result<&'a [Entry], Fault> {
    entry.table().map_err(|_| entry.fault(format!("`{}` must be a table, as in {example}", entry.key)))
}

/// Names end up in plans and logs, and a stray space would make an ACL match nobody.
pub(super) fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && name.trim() == name && !name.contains(char::is_control) && name.len() <= NAME_BYTES_MAX
}

pub(super) fn checked_name<'a>(entry: &Entry, name: &'a str) -> Result<&'a str, Fault> {
    let problem = || format!("a name must have 1 to {NAME_BYTES_MAX} bytes, no control character, and no space at either end");
    is_valid_name(name).then_some(name).ok_or_else(|| entry.fault(problem()))
}

fn each<T>(entry: &Entry, parse: impl Fn(&str) -> Option<T>, expected: &str) -> Result<Vec<T>, Fault> {
    let texts = entry.texts()?;
    if texts.is_empty() {
        return Err(entry.fault(format!("`{}` is empty; expected {expected}", entry.key)));
    }
    texts.iter().map(|text| parse(text).ok_or_else(|| entry.fault(format!("{} {text:?}: expected {expected}", entry.key)))).collect()
}

fn flag(entry: &Entry) -> Result<bool, Fault> {
    milena_config::property::boolean(&entry.joined()?).map_err(|_| entry.fault(format!("`{}` must be true or false", entry.key)))
}

fn role(text: &str) -> Option<Role> {
    let roles = [("producer", Role::Producer), ("consumer", Role::Consumer)];
    roles.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(text.trim())).map(|(_, role)| role)
}

pub(super) fn is_valid_host(host: &str) -> bool {
    AclSupport { subnets: true, groups: true }.lacks_effect(ALL_USERS, host, None).is_none()
}

fn hosts(entry: &Entry) -> Result<Vec<String>, Fault> {
    let host = |text: &str| is_valid_host(text.trim()).then(|| text.trim().to_owned());
    each(entry, host, "an IP address, a subnet such as 10.0.0.0/8 or fd00::/64, or *")
}

fn mechanisms(entry: &Entry) -> Result<BTreeSet<String>, Fault> {
    let mechanism = |text: &str| MECHANISMS.into_iter().find(|name| name.eq_ignore_ascii_case(text.trim())).map(str::to_owned);
    Ok(each(entry, mechanism, "SCRAM-SHA-256 or SCRAM-SHA-512")?.into_iter().collect_by_insert())
}

/// `topic = NAMES` or `topic.prefix = NAMES`.
fn resources(kind: AclResourceType, entry: &Entry) -> Result<Vec<AclResource>, Fault> {
    let (names, is_prefix) = match &entry.value {
        Node::Table(inner) if matches!(&inner[..], [only] if only.key == "prefix") => (&inner[0], true),
        Node::Table(_) => return Err(entry.fault(format!(r#"write {0} = "NAME" or {0}.prefix = "PREFIX""#, entry.key))),
        _ => (entry, false),
    };
    let mut resources = Vec::new();
    for name in each(names, |text| Some(text.to_owned()), "a name")? {
        checked_name(entry, &name)?;
        if name.ends_with('*') && (is_prefix || name != "*") {
            let remedy = format!(r#"write {0} = "*" for all, or {0}.prefix without the star"#, entry.key);
            return Err(entry.fault(format!("the star in {name:?} is no wildcard; {remedy}")));
        }
        resources.push(if is_prefix { AclResource::prefixed(kind, name) } else { AclResource::literal(kind, name) });
    }
    Ok(resources)
}

fn quotas(table: &Entry) -> Result<BTreeMap<String, f64>, Fault> {
    let mut quotas = BTreeMap::new();
    for entry in members(table, "quotas.producer_byte_rate = 1048576")? {
        let name = entry.key.as_str();
        if !CLIENT_QUOTAS.contains(&name) {
            return Err(entry.fault(format!("unknown quota `{name}`; expected one of {}", CLIENT_QUOTAS.join(", "))));
        }
        let is_bytes = name.ends_with("_byte_rate");
        let text = entry.joined()?;
        let number = crate::units::expand(name, &text);
        // The controller takes a byte rate up to the largest `i64`.
        let is_valid = |value: &f64| *value > 0.0 && *value < 9e18 && (!is_bytes || value.fract() == 0.0);
        let expected = if is_bytes { "bytes per second above 0, such as 1048576 or \"1MiB\"" } else { "a number above 0" };
        let value =
            number.trim().parse().ok().filter(is_valid).ok_or_else(|| entry.fault(format!("{name}={text}: expected {expected}")))?;
        quotas.insert(name.to_owned(), value);
    }
    Ok(quotas)
}
