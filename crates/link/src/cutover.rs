//! Ends a link: promotion, which needs a quiet source and loses nothing, and failover, which needs no source.
//!
//! Both freeze the link first, so that the reports of the copies are final. A driver that finds a link frozen undoes that, and one
//! that finds a failover begun completes it.
//!
//! A command takes effect only while its caller may still be waiting, and only if the link has not changed since it arrived.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_coordinator::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use milena_engine::metadata::links::{CopiedState, Link, LinkError, LinkState, LinkStep};
use milena_engine::types::{Monotonic, ProducerId};
use milena_protocol::ErrorCode;
use milena_reports::link::losses::Losses;
use milena_reports::link::{Finding, FindingKind};

use super::driver::{Depth, Driver, Overview};
use super::nodes::Action;
use super::observations::{CopyReport, Problem};
use super::overdue::Overdue;
use super::source::{SourceError, View};
use super::survey::Survey;

/// An attempt that has not passed its checks by then is abandoned. Clients give up a request after 30 s by default.
const ATTEMPT_MAX: Duration = Duration::from_secs(25);
/// How long the source's ends must stand still.
const QUIET_TIME: Duration = Duration::from_secs(1);
const NAMES_LISTED_MAX: usize = 20;

#[derive(Debug)]
pub(crate) enum Cutover {
    Promote { dry_run: bool, fence_source: bool, accepted: BTreeSet<FindingKind> },
    Failover { dry_run: bool },
}

#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) cutover: Cutover,
    pub(crate) received_at: Monotonic,
    /// The link's generation at that time.
    pub(crate) generation: u64,
}

/// The result of the checks.
struct Checked {
    overview: Overview,
    /// The frozen link and its copies, if nothing stands in the way.
    ready: Option<(Link, CopiedState)>,
}

impl Driver {
    pub(crate) async fn cut_over(&mut self, Command { cutover, received_at, generation }: Command) -> Result<Overview, Problem> {
        let is_current = self.link()?.generation == generation;
        let link = self.resume_interrupted(self.link()?).await?;
        let deadline = received_at + ATTEMPT_MAX;
        match (cutover, link.state) {
            (_, LinkState::Active | LinkState::Paused) if !is_current => Err(Problem::temporary(LinkError::Stale)),
            (Cutover::Promote { dry_run, fence_source, accepted }, LinkState::Active) => {
                let node = Arc::clone(&self.node);
                let checked = before(&node, deadline, Box::pin(self.check_promotion(link, dry_run, fence_source, &accepted))).await?;
                let Some((link, copied)) = checked.ready else { return Ok(checked.overview) };
                self.step(&link, LinkStep::Promote(copied)).await?;
                tracing::info!(link = link.name, partitions = checked.overview.partitions.len(), "link_promoted");
                self.confirm_promotion(checked.overview.findings).await
            }
            (Cutover::Promote { .. }, LinkState::Promoted) => self.confirm_promotion(Vec::new()).await,
            (Cutover::Failover { dry_run }, LinkState::Active | LinkState::Paused) => {
                Box::pin(self.fail_over(link, dry_run, deadline)).await
            }
            (Cutover::Failover { .. }, LinkState::FailedOver) => {
                let survey = self.survey(&link, Err(&SourceError::NotAsked), Depth::Usual).await;
                let losses = self.failover_report(&link);
                let findings = self.failover_notes(&link, losses.as_ref()).await;
                Ok(Overview { partitions: survey.statuses(&link), findings, losses, ..Overview::default() })
            }
            (_, state) => Err(Problem::lasting(LinkError::State(state))),
        }
    }

    /// Deals with a cut-over that an earlier driver, or an error, has left unfinished.
    pub(crate) async fn resume_interrupted(&mut self, link: Link) -> Result<Link, Problem> {
        match link.state {
            LinkState::Frozen => drop(self.step(&link, LinkStep::Resume).await?),
            LinkState::FailingOver => self.complete_failover(&link).await?,
            LinkState::Active | LinkState::Paused | LinkState::Promoted | LinkState::FailedOver => return Ok(link),
        }
        self.link()
    }

    /// Leaves the link frozen if it is ready, and also after an error or a cancellation. The next round then resumes it.
    async fn check_promotion(
        &mut self,
        link: Link,
        dry_run: bool,
        fence_source: bool,
        accepted: &BTreeSet<FindingKind>,
    ) -> Result<Checked, Problem> {
        let is_clear = |overview: &Overview| overview.findings.iter().all(|finding| !finding.kind.is_obstacle(accepted));
        let view = self.view(&link).await;
        let earlier = self.survey(&link, view.as_ref(), Depth::Usual).await;
        let quiet_at = self.node.monotonic() + QUIET_TIME;
        let (survey, mut findings) = self.round(&link, Depth::Full).await;
        let Ok(view) = view else { return Ok(Checked { overview: self.overview(&link, &survey, findings), ready: None }) };
        let mut trial = self.read_transactional_ids(&link, (&view, &survey)).await.1;
        if fence_source {
            trial.extend(self.probe_fence().await);
        }
        // The fence stops production, so it waits until only time can be missing.
        let may_pass = |finding: &Finding| finding.kind.is_temporary() || !finding.kind.is_obstacle(accepted);
        let is_fenced = fence_source && !dry_run && survey.findings(&link).iter().chain(&findings).chain(&trial).all(may_pass);
        if is_fenced {
            self.fence_source(&link).await?;
        } else if fence_source && !dry_run {
            trial.push(Finding::new(FindingKind::Pending, "the source will be fenced when the other obstacles are removed"));
        }
        if is_fenced || link.is_source_fenced {
            findings.push(self.check_fence(&link, is_fenced).await);
        }
        if fence_source || link.is_source_fenced {
            findings.extend(self.doubt_fence(&link).await);
        }
        findings.extend(self.notes(&link, &view).await);
        self.node.os.clock.sleep_until(quiet_at.0).await;
        let (survey, obstacles) = self.compare(&link, &earlier).await?;
        trial.extend(findings.iter().cloned().chain(obstacles).chain(Overdue::of(&survey).note()));
        let overview = self.overview(&link, &survey, trial);
        if dry_run || !is_clear(&overview) {
            return Ok(Checked { overview, ready: None });
        }

        self.step(&link, LinkStep::Freeze).await?;
        let link = self.frozen(&link)?;
        let view = self.view(&link).await?;
        findings.extend(self.copy_groups(&link, (&view, &survey), Depth::Usual).await);
        let (ids, open) = self.read_transactional_ids(&link, (&view, &survey)).await;
        findings.extend(open.into_iter().chain(self.import_transactional_ids(&link, ids).await));
        // Last, so that the offsets and IDs above belong to these ends.
        let (survey, obstacles) = self.compare(&link, &earlier).await?;
        findings.extend(obstacles);
        let overview = self.overview(&link, &survey, findings);
        let Some(copied) = survey.copied_state().filter(|_| is_clear(&overview)) else {
            return self.step(&link, LinkStep::Resume).await.map(|_| Checked { overview, ready: None });
        };
        self.ensure_transactions_topic(&link, &survey).await?;
        self.memory.overdue = Overdue::of(&survey);
        let retention_pauses = self.memory.overdue.pauses();
        Ok(Checked { overview, ready: Some((link, CopiedState { retention_pauses, ..copied })) })
    }

    /// The link after this driver's own freeze of `before`.
    fn frozen(&self, before: &Link) -> Result<Link, Problem> {
        let link = self.link()?;
        (link.generation == before.generation + 1).then_some(link).ok_or_else(|| Problem::temporary(LinkError::Stale))
    }

    async fn compare(&mut self, link: &Link, earlier: &Survey) -> Result<(Survey, Vec<Finding>), Problem> {
        let view: View = self.view(link).await?;
        let survey = self.survey(link, Ok(&view), Depth::Full).await;
        let mut obstacles = [survey.obstacles(earlier), self.missing_copies(link, &view)?].concat();
        let image = self.node.image();
        if let Some(((topic, partition), id)) =
            survey.lowest_producer(|id| link.had_producers && image.is_ambiguous_producer(ProducerId(id)))
        {
            let message = format!(
                "{topic}-{partition} has records of producer {id}, an ID that this cluster may have given to another producer before the \
                 link, whose records would be taken for duplicates; restart every producer that used this cluster before"
            );
            obstacles.push(Finding::new(FindingKind::Producers, message));
        }
        Ok((survey, obstacles))
    }

    async fn notes(&mut self, link: &Link, view: &View) -> Vec<Finding> {
        let active: Vec<String> = self.groups.active.iter().map(|group| format!("{group:?}")).collect();
        let mut notes = match &active[..] {
            [] => Vec::new(),
            [group] => vec![format!("group {group} has members in the source; move them here or stop them")],
            groups => vec![format!("{} groups have members in the source; move them here or stop them: {}", groups.len(), some_of(groups))],
        };
        let is_later_wave = |other: &Link| {
            other.name != link.name && !other.state.is_finished() && other.spec.source_cluster_id == link.spec.source_cluster_id
        };
        let left = self.topics_left(link, view);
        if !left.is_empty() && !self.node.image().links().iter().any(is_later_wave) {
            notes.push(format!("no link has copied these topics of the source: {}", some_of(&left)));
        }
        // A list of all topics leaves out those that the link may not describe.
        let internal = self.source().view(Some(vec![OFFSETS_TOPIC.to_owned(), TRANSACTIONS_TOPIC.to_owned()])).await;
        for (name, topic) in internal.iter().flat_map(|view| &view.topics) {
            if topic.error_code == ErrorCode::TopicAuthorizationFailed.code() {
                notes.push(format!(
                    "the link may not describe {name} in the source, so it cannot notice an offline coordinator, whose groups or \
                    transactional IDs would be missed"
                ));
            }
        }
        notes.into_iter().map(|message| Finding::new(FindingKind::Note, message)).chain(restart_note(link)).collect()
    }

    /// Waits until every broker accepts writes, and checks that the source has received nothing meanwhile.
    async fn confirm_promotion(&mut self, mut findings: Vec<Finding>) -> Result<Overview, Problem> {
        let link = self.link()?;
        findings.extend(self.memory.overdue.note());
        findings.extend(self.await_brokers(&link).await);
        let view = self.view(&link).await;
        let survey = self.survey(&link, view.as_ref(), Depth::Usual).await;
        Ok(self.overview(&link, &survey, findings))
    }

    /// Returns the brokers that have not confirmed the link's state.
    async fn await_brokers(&mut self, link: &Link) -> Vec<Finding> {
        let responses = self.nodes.call_all(link, &Action::Report { with_producers: false, options_age_ms: None }).await;
        let silent = responses.into_values().filter_map(Result::err);
        silent.map(|error| Finding::new(FindingKind::Note, format!("a broker may not accept writes yet: {error}"))).collect()
    }

    async fn ensure_transactions_topic(&mut self, link: &Link, survey: &Survey) -> Result<(), Problem> {
        if survey.max_coordinator_epoch() < 0 {
            return Ok(());
        }
        self.nodes.ensure_topic(link, TRANSACTIONS_TOPIC).await.map_err(Problem::temporary)
    }

    async fn fail_over(&mut self, mut link: Link, dry_run: bool, deadline: Monotonic) -> Result<Overview, Problem> {
        let was_paused = link.state == LinkState::Paused;
        if !dry_run {
            self.step(&link, LinkStep::Freeze).await?;
            link = self.frozen(&link)?;
        }
        // The report's ages are measured later, so counting them back from here errs on the safe side.
        let began_at = self.node.now().wall;
        let survey = self.survey(&link, Err(&SourceError::NotAsked), Depth::Full).await;
        let partitions = survey.statuses(&link);
        let mut losses = self.present_losses(&link, &survey, &partitions, &self.memory.findings());
        if dry_run {
            losses = self.last_losses(losses);
        }
        let overdue = Overdue::of(&survey);
        let mut obstacles = unready_copies(&survey, &link);
        if !dry_run && obstacles.is_empty() {
            self.ensure_transactions_topic(&link, &survey).await?;
        }
        if !dry_run && self.node.monotonic() > deadline {
            obstacles.push(Finding::new(FindingKind::Pending, too_slow()));
        }
        let Some(copied) = survey.copied_state().filter(|_| !dry_run && obstacles.is_empty()) else {
            if !dry_run {
                self.step(&link, if was_paused { LinkStep::Pause } else { LinkStep::Resume }).await?;
            }
            let findings = notes_of(&losses).chain(restart_note(&link)).chain(overdue.note()).chain(obstacles).collect();
            return Ok(Overview { ended_at: self.node.monotonic(), partitions, findings, losses: Some(losses), ..Overview::default() });
        };
        losses.failed_over_at_ms = Some(began_at.get());
        // Before the step, whose response may be lost although it takes effect.
        self.memory.failover = Some(losses.clone());
        let retention_pauses = overdue.pauses();
        self.memory.overdue = overdue;
        self.step(&link, LinkStep::BeginFailover(CopiedState { report: losses.encode(), retention_pauses, ..copied })).await?;
        notes_of(&losses).for_each(|note| tracing::warn!(link = link.name, finding = ?note.message, "link_failover_loss"));
        self.complete_failover(&self.link()?).await?;
        let findings = self.failover_notes(&self.link()?, Some(&losses)).await;
        Ok(Overview { partitions, findings, losses: Some(losses), ..Overview::default() })
    }

    /// The response to a failover that has taken effect. It waits until every broker accepts writes.
    async fn failover_notes(&mut self, link: &Link, losses: Option<&Losses>) -> Vec<Finding> {
        let mut notes: Vec<Finding> = losses.into_iter().flat_map(notes_of).chain(restart_note(link)).collect();
        if self.node.image().link_report(&link.name).is_empty() {
            let consequence = if losses.is_some() { "so save this output" } else { "and is only in the log, as link_failover_loss" };
            let cause = "it is too large or the failover was interrupted";
            notes.push(Finding::new(FindingKind::Note, format!("the report of losses was not stored, because {cause}, {consequence}")));
        }
        notes.extend(self.memory.overdue.note());
        notes.extend(self.await_brokers(link).await);
        notes
    }

    async fn complete_failover(&mut self, link: &Link) -> Result<(), Problem> {
        self.nodes.call_all(link, &Action::AbortTransactions).await;
        let survey = self.survey(link, Err(&SourceError::NotAsked), Depth::Full).await;
        for ((topic, partition), compared) in &survey.partitions {
            if !compared.copy.as_ref().is_some_and(|copy| copy.open.is_empty() && copy.is_replicated) {
                return Err(Problem::temporary(format!("the failover waits for {topic}-{partition} to abort its open transactions")));
            }
        }
        self.step(link, LinkStep::CompleteFailover).await?;
        tracing::info!(link = link.name, partitions = survey.partitions.len(), "link_failed_over");
        Ok(())
    }
}

fn notes_of(losses: &Losses) -> impl Iterator<Item = Finding> + use<> {
    losses.summary().into_iter().chain(losses.details()).map(|line| Finding::new(FindingKind::Note, line))
}

/// The copies that prevent a failover. Until the link is frozen, the followers of a busy copy are always a moment behind.
fn unready_copies(survey: &Survey, link: &Link) -> Vec<Finding> {
    let is_ready = |copy: &CopyReport| copy.is_replicated || link.state == LinkState::Active;
    let unready = survey.partitions.iter().filter(|(_, compared)| !compared.copy.as_ref().is_some_and(is_ready));
    let cause = "the copy has no leader that responds, or is not on all in-sync replicas yet";
    unready.map(|((topic, partition), _)| Finding::new(FindingKind::Pending, format!("{topic}-{partition}: {cause}"))).collect()
}

/// Cancels `checks` at `deadline`.
async fn before(
    node: &NodeContext,
    deadline: Monotonic,
    checks: impl Future<Output = Result<Checked, Problem>>,
) -> Result<Checked, Problem> {
    tokio::select! {
        biased;
        () = node.os.clock.sleep_until(deadline.0) => Err(Problem::temporary(too_slow())),
        checked = checks => checked,
    }
}

/// The first names, and the number of the others.
pub(crate) fn some_of(names: &[impl AsRef<str>]) -> String {
    let listed = names.iter().take(NAMES_LISTED_MAX).map(AsRef::as_ref).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMES_LISTED_MAX) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

fn too_slow() -> String {
    format!("the checks did not finish within {} s, because the source or a broker here responds slowly", ATTEMPT_MAX.as_secs())
}

fn restart_note(link: &Link) -> Option<Finding> {
    let message = "restart any producer that used this cluster before its first link, or came from another link's source, before it writes \
        to a linked topic: this source may have used its ID, and its records would be taken for duplicates";
    link.had_producers.then(|| Finding::new(FindingKind::Note, message))
}
