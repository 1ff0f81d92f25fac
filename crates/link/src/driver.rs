//! The task that drives one link: about once a second it compares the copies with the source and copies what is not records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_engine::journal::Key;
use milena_engine::link::checkpoint::Progress;
use milena_engine::metadata::links::{Link, LinkChange, LinkConnection, LinkError, LinkNotice, LinkState, LinkStep};
use milena_engine::types::{Monotonic, TopicId};
use milena_node::runtime::watch;
use milena_reports::link::losses::Losses;
use milena_reports::link::{Finding, FindingKind, PartitionStatus};
use milena_security::tls::Expiry;
use tokio::sync::{Notify, mpsc, oneshot};

use super::Environment;
use super::cutover::Command;
use super::groups::Groups;
use super::losses::Memory;
use super::nodes::Nodes;
use super::observations::Problem;
use super::source::{Source, SourceError, View, settings_of};
use super::survey::{History, Survey};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How often options, ACLs and quotas are read, and how often the source of a promoted link is checked for new records.
const FULL_ROUND_INTERVAL: Duration = Duration::from_secs(30);
/// How often the source is checked after a failover. Only two readings of a source that has returned show that it is written.
const FAILED_OVER_INTERVAL: Duration = Duration::from_secs(5);
/// The health of the cluster includes a link that has been waiting for this long.
const PENDING_MAX: Duration = Duration::from_secs(10);
/// How many findings of one kind a report lists.
const FINDINGS_PER_KIND_MAX: usize = 50;

type Queued = (Command, oneshot::Sender<Result<Overview, Problem>>);

/// The request handlers' end of a driver.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) commands: mpsc::Sender<Queued>,
    pub(crate) overview: watch::Sender<Option<Arc<Overview>>>,
    /// Ends the pause between two rounds.
    pub(crate) wake: Notify,
}

/// The result of a round.
#[derive(Debug, Clone, Default)]
pub(crate) struct Overview {
    pub(crate) began_at: Monotonic,
    /// When `losses` was true.
    pub(crate) ended_at: Monotonic,
    pub(crate) partitions: Vec<PartitionStatus>,
    pub(crate) groups: usize,
    pub(crate) findings: Vec<Finding>,
    pub(crate) losses: Option<Losses>,
    /// The first finding that needs an operator, or that has been pending for long.
    pub(crate) trouble: Option<String>,
    /// Of the link's certificates, until it has ended.
    pub(crate) expiries: Vec<Expiry>,
}

/// How much a round reads from the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Topics, partitions, ends and group offsets.
    Usual,
    /// Options, ACLs, quotas and users too.
    Full,
}

pub(crate) struct Driver {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) has_authorizer: bool,
    pub(crate) allows_without_acl: bool,
    pub(crate) nodes: Nodes,
    pub(crate) source: Option<Source>,
    /// What `source` was made from.
    connection: (LinkConnection, String),
    pub(crate) groups: Groups,
    /// What was left out of each topic when it was last copied.
    pub(crate) topic_findings: BTreeMap<String, Vec<Finding>>,
    /// What the last full round left out of the ACLs, quotas and users.
    pub(crate) access_findings: Vec<Finding>,
    pub(crate) histories: BTreeMap<Key, History>,
    pub(crate) memory: Memory,
    /// When the stops may be sent again, after the controller has refused them.
    pub(crate) note_stops_at: Monotonic,
    /// Each topic's `min.insync.replicas` in the source.
    pub(crate) min_insync_replicas: BTreeMap<String, usize>,
    pub(crate) progress: BTreeMap<TopicId, Progress>,
    /// Since when every round has found something pending.
    pending_since: Option<Monotonic>,
    full_at: Monotonic,
    /// The link's generation in the last round.
    generation: u64,
    /// When the options that all copies now have were read, until the brokers are told.
    pub(crate) options_read_at: Option<Monotonic>,
    /// The lasting findings of the last round.
    logged: Vec<Finding>,
    name: String,
    pub(crate) handle: Arc<Handle>,
    commands: Option<mpsc::Receiver<Queued>>,
}

impl Driver {
    pub(crate) fn new(environment: Environment, name: &str) -> (Self, Arc<Handle>) {
        let (commands, received) = mpsc::channel(4);
        let handle = Arc::new(Handle { commands, overview: watch::Sender::new(None), wake: Notify::new() });
        let driver = Self {
            node: Arc::clone(&environment.replicas.node),
            has_authorizer: environment.has_authorizer,
            allows_without_acl: environment.allows_without_acl,
            nodes: Nodes::new(&environment),
            source: None,
            connection: Default::default(),
            groups: Groups::default(),
            topic_findings: BTreeMap::new(),
            access_findings: Vec::new(),
            histories: BTreeMap::new(),
            memory: Memory::default(),
            note_stops_at: Monotonic::default(),
            min_insync_replicas: BTreeMap::new(),
            progress: BTreeMap::new(),
            pending_since: None,
            full_at: Monotonic::default(),
            generation: 0,
            options_read_at: None,
            logged: Vec::new(),
            name: name.to_owned(),
            handle: Arc::clone(&handle),
            commands: Some(received),
        };
        (driver, handle)
    }

    pub(crate) async fn run(mut self) {
        let mut commands = self.commands.take().expect("a driver runs once");
        loop {
            // A command cancels the round, which may be waiting for a source that is gone.
            let command = tokio::select! {
                biased;
                command = commands.recv() => command,
                () = Box::pin(self.round_and_pause()) => None,
            };
            if let Some((command, reply)) = command.filter(|(_, reply)| !reply.is_closed()) {
                let _ = reply.send(Box::pin(self.cut_over(command)).await);
            }
        }
    }

    async fn round_and_pause(&mut self) {
        let (began_at, mut pause) = (self.node.monotonic(), ROUND_INTERVAL);
        if let Ok(link) = self.link() {
            // After a pause or an update, the options and ACLs of the last full round are outdated.
            if std::mem::replace(&mut self.generation, link.generation) != link.generation {
                self.full_at = began_at;
            }
            let depth = if began_at >= self.full_at { Depth::Full } else { Depth::Usual };
            let overview = match self.resume_interrupted(link).await {
                Ok(link) => {
                    pause = match link.state {
                        LinkState::Promoted => FULL_ROUND_INTERVAL,
                        LinkState::FailedOver => FAILED_OVER_INTERVAL,
                        LinkState::Active | LinkState::Paused | LinkState::Frozen | LinkState::FailingOver => ROUND_INTERVAL,
                    };
                    let (survey, findings) = self.round(&link, depth).await;
                    self.overview(&link, &survey, findings)
                }
                Err(problem) => Overview { findings: vec![problem.finding(FindingKind::Stopped, "the link")], ..Overview::default() },
            };
            self.log(&overview.findings);
            let trouble = self.trouble(began_at, &overview.findings);
            self.handle.overview.send_replace(Some(Arc::new(Overview { began_at, trouble, ..overview })));
        }
        self.node.os.clock.timeout(pause, self.handle.wake.notified()).await;
    }

    /// Copies what the link's state allows. Returns the state of the copies, and what was left out.
    pub(crate) async fn round(&mut self, link: &Link, depth: Depth) -> (Survey, Vec<Finding>) {
        let asked_at = self.node.monotonic();
        let view = self.view(link).await;
        let mut findings = Vec::new();
        let mut reads_access = depth == Depth::Full;
        let copied = view.as_ref().ok().filter(|_| link.state == LinkState::Active);
        if let Some(view) = copied {
            let began_at = self.node.monotonic();
            let copies = self.node.image().linked_topics(&link.name).len();
            findings.extend(self.copy_topics(link, view, depth).await);
            // An ACL is left out while it covers a topic of this cluster, such as the `_schemas` that a copy has just replaced.
            let has_acl_findings = self.access_findings.iter().any(|finding| finding.kind == FindingKind::Acls);
            reads_access |= has_acl_findings && self.node.image().linked_topics(&link.name).len() > copies;
            self.options_read_at = (depth == Depth::Full && findings.is_empty() && self.has_all_options(link)).then_some(began_at);
        } else if let Ok(view) = &view {
            findings.extend(self.uncopied(link, view));
        }
        let has_current_options = self.options_read_at.is_some() && depth == Depth::Full && copied.is_some();
        let survey = self.survey(link, view.as_ref(), depth).await;
        if let Some(view) = copied {
            findings.extend(self.copy_groups(link, (view, &survey), depth).await);
            if reads_access {
                self.access_findings = self.copy_access(link, &survey).await;
            }
            if depth == Depth::Full {
                let is_complete = findings.iter().chain(&self.access_findings).all(|finding| !finding.kind.is_temporary());
                self.full_at = self.node.monotonic() + if is_complete { FULL_ROUND_INTERVAL } else { ROUND_INTERVAL * 2 };
            }
        }
        if link.state == LinkState::Promoted && view.is_ok() {
            findings.extend(Box::pin(self.groups_left_behind(link, &survey)).await);
        }
        if !link.state.is_finished() {
            findings.extend(self.check_integrity(link, &survey, has_current_options).await);
            findings.extend(self.unselected_copies(link));
            findings.extend(self.standby_notes().into_iter().map(|note| Finding::new(FindingKind::Note, note)));
            findings.extend(self.topic_findings.values().flatten().chain(&self.access_findings).cloned());
            self.memory.exchange_findings(&mut findings, view.is_ok());
            if let Ok(view) = &view {
                self.memory.listed_at = Some(asked_at);
                self.store_stops(link, view).await;
            }
        }
        (survey, findings)
    }

    pub(crate) fn overview(&self, link: &Link, survey: &Survey, findings: Vec<Finding>) -> Overview {
        let mut by_kind: BTreeMap<FindingKind, Vec<Finding>> = BTreeMap::new();
        survey.findings(link).into_iter().chain(findings).for_each(|finding| by_kind.entry(finding.kind).or_default().push(finding));
        for (kind, findings) in &mut by_kind {
            findings.dedup();
            if let Some(more) = findings.len().checked_sub(FINDINGS_PER_KIND_MAX).filter(|more| *more > 0) {
                findings.truncate(FINDINGS_PER_KIND_MAX);
                findings.push(Finding::new(*kind, format!("and {more} more")));
            }
        }
        let findings: Vec<Finding> = by_kind.into_values().flatten().collect();
        let partitions = survey.statuses(link);
        let losses = self.losses(link, survey, &partitions, &findings);
        let now = self.node.monotonic();
        let expiries = self.source.iter().filter(|_| !link.state.is_finished()).flat_map(Source::expiries).collect();
        Overview { began_at: now, ended_at: now, partitions, groups: self.groups.count(), findings, losses, trouble: None, expiries }
    }

    fn trouble(&mut self, now: Monotonic, findings: &[Finding]) -> Option<String> {
        let has_pending = findings.iter().any(|finding| finding.kind == FindingKind::Pending);
        self.pending_since = has_pending.then(|| self.pending_since.unwrap_or(now));
        let is_overdue = self.pending_since.is_some_and(|since| now >= since + PENDING_MAX);
        let is_trouble = |kind: FindingKind| kind != FindingKind::Note && (kind != FindingKind::Pending || is_overdue);
        findings.iter().find(|finding| is_trouble(finding.kind)).map(|finding| finding.message.clone())
    }

    fn log(&mut self, findings: &[Finding]) {
        let lasting: Vec<Finding> = findings.iter().filter(|it| !it.kind.is_temporary() && it.kind != FindingKind::Note).cloned().collect();
        for finding in lasting.iter().filter(|finding| !self.logged.contains(finding)) {
            tracing::warn!(link = self.name, kind = finding.kind.name(), finding = ?finding.message, "link_needs_attention");
        }
        self.logged = lasting;
    }

    pub(crate) fn link(&self) -> Result<Link, Problem> {
        self.node.image().link(&self.name).ok_or_else(|| Problem::lasting(LinkError::Unknown(self.name.clone())))
    }

    pub(crate) async fn view(&mut self, link: &Link) -> Result<View, SourceError> {
        let connection = (self.node.image().link_connection(&link.name), link.spec.source_cluster_id.clone());
        if self.source.is_none() || connection != self.connection {
            self.source = None;
            self.source = Some(Source::new(&self.node, settings_of(&connection.0), Some(&connection.1)).await?);
            self.connection = connection;
        }
        self.source().view(None).await
    }

    pub(crate) fn source(&mut self) -> &mut Source {
        self.source.as_mut().expect("a view was taken first")
    }

    /// Applies `step` unless the link has changed since `link` was read.
    pub(crate) async fn step(&self, link: &Link, step: LinkStep) -> Result<Vec<LinkNotice>, Problem> {
        change(&self.node, &link.name, Some(link.generation), step).await
    }
}

/// Returns when this broker's metadata includes the change.
pub(crate) async fn change(node: &NodeContext, name: &str, generation: Option<u64>, step: LinkStep) -> Result<Vec<LinkNotice>, Problem> {
    let change = LinkChange { name: name.to_owned(), generation, random: node.os.entropy.next_u64(), step };
    match node.cluster.call_extension(change).await {
        Ok(Ok(notices)) => Ok(notices),
        Ok(Err(error @ LinkError::Stale)) => Err(Problem::temporary(error)),
        Ok(Err(error)) => Err(Problem::lasting(error)),
        Err(error) => Err(Problem { message: error.to_string(), is_temporary: error.is_temporary() }),
    }
}

impl Problem {
    /// A finding of `kind`, or a pending one if the problem is temporary.
    pub(crate) fn finding(&self, kind: FindingKind, subject: impl std::fmt::Display) -> Finding {
        Finding::new(if self.is_temporary { FindingKind::Pending } else { kind }, format!("{subject}: {}", self.message))
    }
}
