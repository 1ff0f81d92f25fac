//! Adds the ACLs that deny writes to the linked topics of the source, and reports them as far as the source shows them.

use std::collections::BTreeSet;

use milena_config::transfer::Platform;
use milena_engine::metadata::links::{Link, LinkStep, SourceAcl};
use milena_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use milena_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_reports::link::{Finding, FindingKind};
use milena_support::CollectByInsert;

use super::driver::Driver;
use super::observations::Problem;
use super::source::{SourceError, check, platform_of};

const ACLS_PER_REQUEST: usize = 1000;
/// No topic has spaces in its name, so no ACL that means anything matches it.
const PROBE: &str = "milena link probe";

impl Driver {
    /// Why the fence would fail. Deleting an ACL that does not exist needs the same authorizer and permission, and changes nothing.
    pub(crate) async fn probe_fence(&mut self) -> Option<Finding> {
        let SourceAcl { resource_type, resource_name, pattern_type, principal, host, operation, permission_type } = SourceAcl::fence(PROBE);
        let filter = DeleteAclsFilter {
            resource_type_filter: resource_type,
            resource_name_filter: Some(resource_name),
            pattern_type_filter: pattern_type,
            principal_filter: Some(principal),
            host_filter: Some(host),
            operation,
            permission_type,
            ..Default::default()
        };
        let probed = async {
            let response =
                self.source().any().await?.call(&DeleteAclsRequest { filters: vec![filter], ..Default::default() }, 1..=3).await?;
            response.filter_results.iter().try_for_each(|result| check(result.error_code))
        };
        let subject = "cannot fence the source, which needs an authorizer there and Alter on its cluster";
        probed.await.err().map(|error: SourceError| Problem::from(error).finding(FindingKind::Stopped, subject))
    }

    /// Kafka refuses ACLs without an authorizer, but Redpanda stores them and ignores them. Only a denial proves that it authorizes.
    pub(crate) async fn doubt_fence(&mut self, link: &Link) -> Option<Finding> {
        if platform_of(link) != Platform::Redpanda {
            return None;
        }
        let topic = self.node.image().linked_topics(&link.name).first()?.topic.name.to_string();
        let reason = match self.may_write(&topic).await {
            Ok(Some(false)) => return None,
            Ok(Some(true)) => format!("it lets the link's own user write to {topic}"),
            Ok(None) => "it does not report permissions".to_owned(),
            Err(error) => format!("its permissions cannot be read: {error}"),
        };
        let message = format!(
            "it is unknown whether the source enforces the fence, because {reason}. Without authorization, which is its default, Redpanda \
             stores ACLs and stops nobody; stop its producers yourself"
        );
        Some(Finding::new(FindingKind::Note, message))
    }

    /// `None` if the source does not say.
    async fn may_write(&mut self, topic: &str) -> Result<Option<bool>, SourceError> {
        let topics = Some(vec![MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() }]);
        let request =
            MetadataRequest { topics, allow_auto_topic_creation: false, include_topic_authorized_operations: true, ..Default::default() };
        let response = self.source().any().await?.call(&request, 8..=12).await?;
        let described = response.topics.first().filter(|described| described.error_code == 0);
        // The link reads the topic, so an empty set is no answer either.
        let operations = described.map(|described| described.topic_authorized_operations).filter(|operations| *operations > 0);
        Ok(operations.map(|operations| operations & (1 << SourceAcl::fence(topic).operation) != 0))
    }

    /// Denies everyone Write on the linked topics of the source.
    pub(crate) async fn fence_source(&mut self, link: &Link) -> Result<(), Problem> {
        // First, so that the link never copies the fence.
        self.step(link, LinkStep::NoteSourceFenced).await?;
        self.view(link).await?;
        let creations: Vec<_> = self.node.image().linked_topics(&link.name).iter().map(|linked| creation(&linked.topic.name)).collect();
        for creations in creations.chunks(ACLS_PER_REQUEST).map(<[_]>::to_vec) {
            let response = self.source().any().await?.call(&CreateAclsRequest { creations, ..Default::default() }, 1..=3).await?;
            let fenced = response.results.iter().try_for_each(|result| check(result.error_code)).map_err(Problem::from);
            fenced.map_err(|problem| Problem { message: format!("cannot fence the source: {}", problem.message), ..problem })?;
        }
        Ok(())
    }

    /// Reads the fence back. If it `is_required`, a topic without it is an obstacle.
    pub(crate) async fn check_fence(&mut self, link: &Link, is_required: bool) -> Finding {
        let acls = match super::settings::read_acls(self.source()).await {
            Ok(acls) => acls.unwrap_or_default(),
            Err(error) => return Finding::new(FindingKind::Note, format!("the fence ACLs of the source cannot be checked: {error}")),
        };
        let fences = acls.iter().filter(|acl| **acl == SourceAcl::fence(&acl.resource_name));
        let fenced: BTreeSet<&str> = fences.map(|acl| acl.resource_name.as_str()).collect_by_insert();
        let topics = self.node.image().linked_topics(&link.name);
        let count = topics.iter().filter(|linked| fenced.contains(&*linked.topic.name)).count();
        let found = format!("the source has a fence ACL for {count} of the {} linked topics", topics.len());
        if count < topics.len() {
            return Finding::new(if is_required { FindingKind::Pending } else { FindingKind::Note }, found);
        }
        Finding::new(FindingKind::Note, format!("{found}; ACLs do not stop its super users, or clients that it authorizes by other means"))
    }
}

fn creation(topic: &str) -> AclCreation {
    let SourceAcl { resource_type, resource_name, pattern_type, principal, host, operation, permission_type } = SourceAcl::fence(topic);
    let resource_pattern_type = pattern_type;
    AclCreation { resource_type, resource_name, resource_pattern_type, principal, host, operation, permission_type, ..Default::default() }
}
