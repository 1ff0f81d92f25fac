//! Compares the SCRAM users of both clusters. Kafka's API does not reveal their secrets, so an operator creates and deletes them here.

use std::collections::BTreeSet;

use milena_protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use milena_reports::link::{Finding, FindingKind};
use milena_support::CollectByInsert;

use super::driver::Driver;
use super::source::{SourceError, check};

impl Driver {
    /// Returns the users that this cluster lacks, and remembers those of the source.
    pub(crate) async fn compare_users(&mut self) -> Result<Vec<Finding>, SourceError> {
        let request = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
        let response = self.source().any().await?.call(&request, 0..=0).await?;
        check(response.error_code)?;
        let image = self.node.image();
        let own: BTreeSet<(&str, i8)> =
            image.scram_credentials().map(|(user, _)| (user.name.as_str(), user.mechanism as i8)).collect_by_insert();
        let theirs = response.results.iter().flat_map(|user| user.credential_infos.iter().map(|info| (user.user.as_str(), info.mechanism)));
        self.memory.source_users = Some(theirs.clone().map(|(user, _)| user.to_owned()).collect_by_insert());
        let finding = |(user, mechanism): (&str, i8)| {
            let bits = if mechanism == 1 { 256 } else { 512 };
            Finding::new(FindingKind::Users, format!("user {user:?} has a SCRAM-SHA-{bits} password in the source, but none here"))
        };
        Ok(theirs.filter(|user| !own.contains(user)).map(finding).collect())
    }

    /// The users that can log in only here. An ACL for `User:*` admits even one that no ACL names.
    pub(crate) fn surplus_users(&self) -> BTreeSet<String> {
        let Some(in_source) = &self.memory.source_users else { return BTreeSet::new() };
        let image = self.node.image();
        let own = image.scram_credentials().map(|(user, _)| &user.name);
        own.filter(|user| !in_source.contains(*user)).cloned().collect_by_insert()
    }
}
