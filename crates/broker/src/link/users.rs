//! Compares the SCRAM users of both clusters. Kafka's API does not reveal their secrets, so an operator creates and deletes them here.

use std::collections::BTreeSet;

use milena_admin::link::{Finding, FindingKind};
use milena_engine::metadata::links::SourceAcl;
use milena_protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use milena_support::CollectByInsert;

use super::cutover::some_of;
use super::driver::Driver;
use super::source::{SourceError, check};

impl Driver {
    /// Returns the users that this cluster lacks, and remembers those that `acls` name and the source lacks.
    pub(super) async fn compare_users(&mut self, acls: Option<&[SourceAcl]>) -> Result<Vec<Finding>, SourceError> {
        let request = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
        let response = self.source().any().await?.call(&request, 0..=0).await?;
        check(response.error_code)?;
        let image = self.node.image();
        let own: BTreeSet<(&str, i8)> =
            image.scram_credentials().map(|(user, _)| (user.name.as_str(), user.mechanism as i8)).collect_by_insert();
        let theirs = response.results.iter().flat_map(|user| user.credential_infos.iter().map(|info| (user.user.as_str(), info.mechanism)));
        if let Some(acls) = acls {
            let in_source: BTreeSet<&str> = theirs.clone().map(|(user, _)| user).collect_by_insert();
            let named = acls.iter().filter_map(|acl| acl.principal.strip_prefix("User:"));
            self.memory.users_without_password = named.filter(|user| !in_source.contains(user)).map(str::to_owned).collect_by_insert();
        }
        let finding = |(user, mechanism): (&str, i8)| {
            let bits = if mechanism == 1 { 256 } else { 512 };
            Finding::new(FindingKind::Users, format!("user {user:?} has a SCRAM-SHA-{bits} password in the source, but none here"))
        };
        Ok(theirs.filter(|user| !own.contains(user)).map(finding).collect())
    }

    /// Names the users that can log in only here, and get access from the source's ACLs. That spares this cluster's own administrators.
    ///
    /// It is no obstacle, because a migration may give a password to a user that has had a certificate.
    pub(super) fn surplus_users(&self) -> Option<Finding> {
        let image = self.node.image();
        let own = image.scram_credentials().map(|(user, _)| &user.name);
        let surplus: BTreeSet<&String> = own.filter(|user| self.memory.users_without_password.contains(*user)).collect_by_insert();
        let quoted: Vec<String> = surplus.iter().map(|user| format!("{user:?}")).collect();
        let message = format!(
            "the copied ACLs name users that have a password only here: {}; if the source has deleted one, delete it here too",
            some_of(&quoted)
        );
        (!surplus.is_empty()).then(|| Finding::new(FindingKind::Note, message))
    }
}
