//! Performs an operator's link commands on the broker that coordinates links.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_control::cluster::NodeContext;
use milena_engine::metadata::links::{LINK_FEATURE, Link, LinkConnection, LinkError, LinkSpec, LinkStep, Wave};
use milena_reports::health::SCHEMAS_TOPIC;
use milena_reports::link::losses::Losses;
use milena_reports::link::{Finding, FindingKind, LinkRequest, LinkResponse, LinkStatus, Selection, SourceSettings, TopicFilter};
use milena_security::tls::Expiry;
use milena_support::CollectByInsert;
use tokio::sync::oneshot;

use super::cutover::{Command, Cutover};
use super::driver::{Handle, Overview, change};
use super::losses::{STALE_AFTER, millis};
use super::observations::Problem;
use super::settings::{filter_of, pattern, topics_of};
use super::source::{Source, SourceError, settings_of};
use super::{Links, coordinator};

/// How long a status waits for a new round before it shows the last one.
const ROUND_WAIT: Duration = Duration::from_secs(8);
/// Several times the interval between the rounds of an ended link.
const STALLED_AFTER: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How many clashing names an error lists.
const CLASHES_LISTED_MAX: usize = 10;

impl Links {
    pub async fn perform(&self, node: &NodeContext, has_authorizer: bool, request: LinkRequest) -> LinkResponse {
        let result = match coordinator(&node.image()) {
            Some(id) if id == node.id() => self.decide(node, has_authorizer, request).await,
            Some(id) => return LinkResponse::Coordinator(id.get()),
            None => Err(Problem::temporary("no broker is live")),
        };
        result.map_or_else(|Problem { message, is_temporary }| LinkResponse::Refused { message, is_temporary }, LinkResponse::Links)
    }

    /// The links that this broker drives, as of their last rounds.
    pub fn latest(&self, node: &NodeContext) -> Vec<LinkStatus> {
        let latest = |link: &Link| {
            let overview = self.drivers().get(&link.name)?.overview.borrow().clone();
            Some(status(node, link, &overview.unwrap_or_default()))
        };
        node.image().links().iter().filter_map(latest).collect()
    }

    /// The first expiry in each store of the links that this broker drives, with the label that stands for the listener.
    pub fn expiries(&self) -> Vec<(String, Expiry)> {
        let mut all = Vec::new();
        for (name, handle) in self.drivers().iter() {
            let overview = handle.overview.borrow().clone();
            all.extend(overview.iter().flat_map(|overview| &overview.expiries).map(|expiry| (format!("link:{name}"), expiry.clone())));
        }
        all
    }

    /// The first finding of each link that this broker drives and that needs attention.
    pub fn troubled(&self, node: &NodeContext) -> BTreeMap<String, String> {
        let trouble = |(name, handle): (&String, &Arc<Handle>)| {
            let overview = handle.overview.borrow().clone()?;
            let age = node.monotonic() - overview.began_at;
            let stalled = (age > STALLED_AFTER).then(|| format!("it has not completed a round for {} s", age.as_secs()));
            Some((name.clone(), stalled.or_else(|| overview.trouble.clone())?))
        };
        self.drivers().iter().filter_map(trouble).collect_by_insert()
    }

    async fn decide(&self, node: &NodeContext, has_authorizer: bool, request: LinkRequest) -> Result<Vec<LinkStatus>, Problem> {
        let tolerated = matches!(request, LinkRequest::CreateBesideSchemas { .. }).then_some(SCHEMAS_TOPIC);
        let (name, step) = match request {
            LinkRequest::Status { name: None } => {
                let links = node.image().links();
                return join_all(links.iter().map(|link| self.fresh_status(node, &link.name))).await.into_iter().collect();
            }
            LinkRequest::Status { name: Some(name) } => return Ok(vec![self.fresh_status(node, &name).await?]),
            LinkRequest::Promote { name, dry_run, fence_source, accepted } => {
                return self.cut_over(node, &name, Cutover::Promote { dry_run, fence_source, accepted }).await;
            }
            LinkRequest::Failover { name, dry_run } => return self.cut_over(node, &name, Cutover::Failover { dry_run }).await,
            LinkRequest::Delete { name, with_topics } => {
                change(node, &name, None, LinkStep::Delete { with_topics }).await?;
                tracing::info!(link = name, with_topics, "link_deleted");
                return Ok(Vec::new());
            }
            LinkRequest::Select { name, topics, exclude, groups } => {
                let link = find(node, &name)?;
                let LinkSpec { topics: old_topics, exclude: old_exclude, groups: old_groups, .. } = link.spec;
                let topics = topics.unwrap_or(old_topics);
                let exclude = exclude.unwrap_or(old_exclude);
                let groups = groups.unwrap_or(old_groups);
                TopicFilter::new(&topics, &exclude).map_err(Problem::lasting)?;
                pattern(&groups)?;
                (name, LinkStep::Select { topics, exclude, groups })
            }
            LinkRequest::Split { name, wave, topics } => {
                let link = find(node, &name)?;
                change(node, &name, Some(link.generation), splitting(node, &link, wave.clone(), topics)?).await?;
                tracing::info!(link = name, wave, "link_split");
                return Ok(vec![self.fresh_status(node, &wave).await?]);
            }
            LinkRequest::Create { name, source, selection, bytes_per_second }
            | LinkRequest::CreateBesideSchemas { name, source, selection, bytes_per_second } => {
                if node.image().link(&name).is_some() {
                    return Err(Problem::lasting(LinkError::Exists(name)));
                }
                (name, creation((node, has_authorizer), source, selection, bytes_per_second, tolerated).await?)
            }
            LinkRequest::Update { name, source, bytes_per_second } => {
                if let Some(source) = &source {
                    Source::new(node, source.clone(), Some(&find(node, &name)?.spec.source_cluster_id)).await?.any().await?;
                }
                (name, LinkStep::Update { connection: source.as_ref().map(encode), bytes_per_second })
            }
            LinkRequest::Pause { name } => (name, LinkStep::Pause),
            LinkRequest::Resume { name } => (name, LinkStep::Resume),
        };
        change(node, &name, None, step).await?;
        tracing::info!(link = name, state = find(node, &name)?.state.name(), "link_changed");
        Ok(vec![self.fresh_status(node, &name).await?])
    }

    async fn cut_over(&self, node: &NodeContext, name: &str, cutover: Cutover) -> Result<Vec<LinkStatus>, Problem> {
        let command = Command { cutover, received_at: node.monotonic(), generation: find(node, name)?.generation };
        let (handle, (reply, replied)) = (self.driver(node, name).await?, oneshot::channel());
        handle.commands.try_send((command, reply)).map_err(|_| Problem::temporary("the link is busy with other commands"))?;
        let overview = replied.await.map_err(|_| Problem::temporary("another broker coordinates the link now"))??;
        Ok(vec![status(node, &find(node, name)?, &overview)])
    }

    async fn fresh_status(&self, node: &NodeContext, name: &str) -> Result<LinkStatus, Problem> {
        let (asked_at, handle) = (node.monotonic(), self.driver(node, name).await?);
        let mut rounds = handle.overview.subscribe();
        handle.wake.notify_one();
        let is_fresh = |overview: &Option<Arc<Overview>>| overview.as_ref().is_some_and(|overview| overview.began_at >= asked_at);
        node.os.clock.timeout(ROUND_WAIT, async { drop(rounds.wait_for(is_fresh).await) }).await;
        let latest = handle.overview.borrow().clone();
        let mut status = status(node, &find(node, name)?, &latest.clone().unwrap_or_default());
        if !is_fresh(&latest) {
            let age = latest
                .map_or("nothing is known yet".to_owned(), |it| format!("this is {} s old", (node.monotonic() - it.began_at).as_secs()));
            status.findings.insert(0, Finding::new(FindingKind::Pending, format!("the source or a broker here responds slowly, so {age}")));
        }
        Ok(status)
    }

    /// A driver starts shortly after the metadata that calls for it.
    async fn driver(&self, node: &NodeContext, name: &str) -> Result<Arc<Handle>, Problem> {
        let deadline = node.monotonic() + ROUND_WAIT;
        while node.monotonic() < deadline && coordinator(&node.image()) == Some(node.id()) {
            find(node, name)?;
            if let Some(handle) = self.drivers().get(name).cloned() {
                return Ok(handle);
            }
            node.os.clock.sleep(POLL_INTERVAL).await;
        }
        Err(Problem::temporary("another broker coordinates the link now"))
    }
}

/// Checks the source and the selection. `tolerated` names a topic that both clusters may have.
async fn creation(
    (node, has_authorizer): (&NodeContext, bool),
    settings: SourceSettings,
    selection: Selection,
    bytes_per_second: u64,
    tolerated: Option<&str>,
) -> Result<LinkStep, Problem> {
    let filter = TopicFilter::new(&selection.topics, &selection.exclude).map_err(Problem::lasting)?;
    pattern(&selection.groups)?;
    let (connection, mut source) = (encode(&settings), Source::new(node, settings, None).await?);
    let (view, image) = (source.view(None).await?, node.image());
    if view.cluster_id == node.cluster.id {
        let remedy = "check the source's address, or create this cluster again with another ID, which is `clusterId` in the Helm chart";
        return Err(Problem::lasting(format!("the source has this cluster's own ID, {}; {remedy}", view.cluster_id)));
    }
    let clashes: Vec<&str> = topics_of(&view, |name| filter.selects(name) && Some(name) != tolerated)
        .into_iter()
        .filter_map(|(name, _)| image.topic_like(name))
        .collect();
    if !clashes.is_empty() {
        let (count, listed) = (clashes.len(), clashes[..clashes.len().min(CLASHES_LISTED_MAX)].join(", "));
        return Err(Problem::lasting(format!(
            "{count} of the source's topics exist here ({listed}); delete them, or leave them out with --exclude"
        )));
    }
    // A source that does not show its ACLs to the link's user enforces some.
    let is_closed =
        |acls: &Result<Option<Vec<_>>, SourceError>| acls.as_ref().map_or(true, |acls| acls.as_ref().is_some_and(|acls| !acls.is_empty()));
    if selection.acls && !has_authorizer {
        let acls = super::settings::read_acls(&mut source).await;
        if let Err(error) = &acls
            && error.is_temporary()
        {
            return Err(error.clone().into());
        } else if is_closed(&acls) {
            let remedy = "set authorizer.class.name here, or add --no-acls to let every client of this cluster read the copies";
            return Err(Problem::lasting(format!("the source enforces ACLs, and this cluster does not; {remedy}")));
        }
    }
    // The topics of a former target may have IDs that this cluster has used and deleted.
    let keeps_topic_ids = source.feature_level(LINK_FEATURE).await? == 0;
    let Selection { topics, exclude, groups, acls: copies_acls, quotas: copies_quotas, .. } = selection;
    let source_cluster_id = view.cluster_id;
    let spec = LinkSpec { source_cluster_id, topics, exclude, groups, bytes_per_second, copies_acls, copies_quotas, keeps_topic_ids };
    let spec = Box::new(spec);
    Ok(LinkStep::Create { spec, connection })
}

fn splitting(node: &NodeContext, link: &Link, name: String, topics: String) -> Result<LinkStep, Problem> {
    let filter = filter_of(&LinkSpec { topics: topics.clone(), ..link.spec.clone() })?;
    // The controller stores the two expressions as one.
    pattern(&format!("(?:{})|(?:{topics})", link.spec.exclude))?;
    let copies = node.image().linked_topics(&link.name);
    let moved: Vec<String> = copies.iter().map(|linked| linked.topic.name.to_string()).filter(|name| filter.admits(name)).collect();
    if moved.is_empty() {
        return Err(Problem::lasting(format!("no topic of link {} matches {topics:?}", link.name)));
    }
    Ok(LinkStep::Split(Wave { name, topics, moved }))
}

fn encode(settings: &SourceSettings) -> LinkConnection {
    LinkConnection(serde_json::to_string(settings).expect("the settings have only string keys"))
}

fn find(node: &NodeContext, name: &str) -> Result<Link, Problem> {
    node.image().link(name).ok_or_else(|| Problem::lasting(LinkError::Unknown(name.to_owned())))
}

fn status(node: &NodeContext, link: &Link, overview: &Overview) -> LinkStatus {
    let (image, spec, mut status) = (node.image(), &link.spec, LinkStatus::default());
    (status.name, status.state) = (link.name.clone(), link.state.name().to_owned());
    let source = settings_of(&image.link_connection(&link.name));
    status.has_source_options = !source.options.is_empty();
    status.source_bootstrap_servers = source.bootstrap_servers;
    status.may_have_fenced_source = link.is_source_fenced;
    status.selection.exclude.clone_from(&spec.exclude);
    (status.source_cluster_id, status.bytes_per_second) = (spec.source_cluster_id.clone(), spec.bytes_per_second);
    (status.selection.topics, status.selection.groups) = (spec.topics.clone(), spec.groups.clone());
    (status.selection.acls, status.selection.quotas) = (spec.copies_acls, spec.copies_quotas);
    (status.partitions, status.findings) = (overview.partitions.clone(), overview.findings.clone());
    (status.groups, status.held_groups) = (overview.groups, image.held_groups(&link.name));
    status.losses = overview.losses.clone().filter(|losses| !link.state.is_finished() || losses.failed_over_at_ms.is_some());
    if !link.state.is_finished() {
        let losses: &mut Losses = status.losses.get_or_insert_default();
        let age = node.monotonic() - overview.ended_at;
        if age > STALE_AFTER && losses.failed_over_at_ms.is_none() {
            losses.age_by(millis(age));
        }
    }
    status
}
