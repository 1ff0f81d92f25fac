//! Ends a link: promotion, which needs a quiet source and loses nothing, and failover, which needs no source.
//!
//! Both freeze the link first, so that the reports of the copies are final. A driver that finds a link frozen undoes that, and one
//! that finds a failover begun completes it.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_admin::link::{Finding, FindingKind};
use milena_engine::metadata::links::{Link, LinkError, LinkState, LinkStep, SourceAcl};
use milena_engine::types::ProducerId;
use milena_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};

use super::driver::{Depth, Driver, Overview};
use super::nodes::Action;
use super::observations::Problem;
use super::source::{SourceError, View, check};
use super::survey::Survey;
use crate::coordinator::TRANSACTIONS_TOPIC;

/// How long the source's ends must stand still.
const QUIET_TIME: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) enum Cutover {
    Promote { dry_run: bool, fence_source: bool, accepted: BTreeSet<FindingKind> },
    Failover { dry_run: bool },
}

impl Driver {
    pub(super) async fn cut_over(&mut self, cutover: Cutover) -> Result<Overview, Problem> {
        let link = self.resume_interrupted(self.link()?).await?;
        match (cutover, link.state) {
            (Cutover::Promote { dry_run, fence_source, accepted }, LinkState::Active) => {
                Box::pin(self.promote(link, (dry_run, fence_source), &accepted)).await
            }
            (Cutover::Promote { .. }, LinkState::Promoted) => self.confirm_promotion(Vec::new()).await,
            (Cutover::Failover { dry_run }, LinkState::Active | LinkState::Paused) => Box::pin(self.fail_over(link, dry_run)).await,
            (Cutover::Failover { .. }, LinkState::FailedOver) => {
                let survey = self.survey(&link, Err(&SourceError::NotAsked), Depth::Usual).await;
                Ok(Overview { partitions: survey.statuses(&link), ..Overview::default() })
            }
            (_, state) => Err(Problem::lasting(LinkError::State(state))),
        }
    }

    /// Deals with a cut-over that an earlier driver, or an error, has left unfinished.
    pub(super) async fn resume_interrupted(&mut self, link: Link) -> Result<Link, Problem> {
        match link.state {
            LinkState::Frozen => drop(self.step(&link, LinkStep::Resume).await?),
            LinkState::FailingOver => self.complete_failover(&link).await?,
            LinkState::Active | LinkState::Paused | LinkState::Promoted | LinkState::FailedOver => return Ok(link),
        }
        self.link()
    }

    async fn promote(
        &mut self,
        link: Link,
        (dry_run, fence_source): (bool, bool),
        accepted: &BTreeSet<FindingKind>,
    ) -> Result<Overview, Problem> {
        let is_clear = |overview: &Overview| overview.findings.iter().all(|finding| !finding.kind.is_obstacle(accepted));
        let view = self.view(&link).await;
        let earlier = self.survey(&link, view.as_ref(), Depth::Usual).await;
        let quiet_at = self.node.monotonic() + QUIET_TIME;
        let (survey, mut findings) = self.round(&link, Depth::Full).await;
        let Ok(view) = view else { return Ok(self.overview(&link, &survey, findings)) };
        let mut trial = self.read_transactional_ids(&link, (&view, &survey)).await.1;
        // The fence stops production, so it waits until only time can be missing.
        let may_pass = |finding: &Finding| finding.kind.is_temporary() || !finding.kind.is_obstacle(accepted);
        let is_fenced = fence_source && !dry_run && survey.findings(&link).iter().chain(&findings).chain(&trial).all(may_pass);
        if is_fenced {
            self.fence_source(&link).await?;
        } else if fence_source && !dry_run {
            trial.push(Finding::new(FindingKind::Pending, "the source will be fenced when the other obstacles are removed"));
        }
        findings.extend(self.notes(&self.link()?));
        self.node.os.clock.sleep_until(quiet_at.0).await;
        let (survey, obstacles) = self.compare(&link, &earlier).await?;
        trial.extend(findings.iter().cloned().chain(obstacles));
        let overview = self.overview(&link, &survey, trial);
        if dry_run || !is_clear(&overview) {
            return Ok(overview);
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
            return self.step(&link, LinkStep::Resume).await.map(|_| overview);
        };
        self.ensure_transactions_topic(&link, &survey).await?;
        self.step(&link, LinkStep::Promote(copied)).await?;
        tracing::info!(link = link.name, partitions = survey.partitions.len(), "link_promoted");
        self.confirm_promotion(overview.findings).await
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

    fn notes(&self, link: &Link) -> Vec<Finding> {
        let active =
            self.groups.active.iter().map(|group| format!("group {group:?} has members in the source; move them here or stop them"));
        let fenced = link.is_source_fenced.then(|| "the source denies writes to the linked topics, by one ACL for each".to_owned());
        active.chain(fenced).map(|message| Finding::new(FindingKind::Note, message)).chain(restart_note(link)).collect()
    }

    /// Waits until every broker accepts writes, and checks that the source has received nothing meanwhile.
    async fn confirm_promotion(&mut self, mut findings: Vec<Finding>) -> Result<Overview, Problem> {
        let link = self.link()?;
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

    /// Denies everyone Write on the linked topics of the source.
    async fn fence_source(&mut self, link: &Link) -> Result<(), Problem> {
        // First, so that the link never copies the fence.
        self.step(link, LinkStep::NoteSourceFenced).await?;
        self.view(link).await?;
        let creation = |topic: &str| {
            let SourceAcl { resource_type, resource_name, pattern_type, principal, host, operation, permission_type } =
                SourceAcl::fence(topic);
            let resource_pattern_type = pattern_type;
            AclCreation {
                resource_type,
                resource_name,
                resource_pattern_type,
                principal,
                host,
                operation,
                permission_type,
                ..Default::default()
            }
        };
        let creations: Vec<_> = self.node.image().linked_topics(&link.name).iter().map(|linked| creation(&linked.topic.name)).collect();
        for creations in creations.chunks(1000).map(<[_]>::to_vec) {
            let response = self.source().any().await?.call(&CreateAclsRequest { creations, ..Default::default() }, 1..=3).await?;
            let fenced = response.results.iter().try_for_each(|result| check(result.error_code)).map_err(Problem::from);
            fenced.map_err(|problem| Problem { message: format!("cannot fence the source: {}", problem.message), ..problem })?;
        }
        Ok(())
    }

    async fn fail_over(&mut self, mut link: Link, dry_run: bool) -> Result<Overview, Problem> {
        let was_paused = link.state == LinkState::Paused;
        if !dry_run {
            self.step(&link, LinkStep::Freeze).await?;
            link = self.frozen(&link)?;
        }
        let survey = self.survey(&link, Err(&SourceError::NotAsked), Depth::Full).await;
        let (partitions, mut findings) = (survey.statuses(&link), self.losses(&survey));
        findings.extend(self.logged.iter().map(|finding| Finding::new(FindingKind::Note, &finding.message)).chain(restart_note(&link)));
        if !dry_run {
            let Some(copied) = survey.copied_state().filter(|_| findings.iter().all(|finding| finding.kind == FindingKind::Note)) else {
                self.step(&link, if was_paused { LinkStep::Pause } else { LinkStep::Resume }).await?;
                return Ok(Overview { partitions, findings, ..Overview::default() });
            };
            self.ensure_transactions_topic(&link, &survey).await?;
            self.step(&link, LinkStep::BeginFailover(copied)).await?;
            findings.iter().for_each(|finding| tracing::warn!(link = link.name, finding = ?finding.message, "link_failover_loss"));
            self.complete_failover(&self.link()?).await?;
            findings.extend(self.await_brokers(&self.link()?).await);
        }
        Ok(Overview { partitions, findings, ..Overview::default() })
    }

    /// What a failover loses, as far as it is known, and the copies that prevent it.
    fn losses(&self, survey: &Survey) -> Vec<Finding> {
        let (mut findings, note) = (Vec::new(), |message: String| Finding::new(FindingKind::Note, message));
        let oldest = survey.partitions.keys().map(|key| self.known_ends.get(key).map(|(_, at)| *at)).min().flatten();
        findings.push(note(match oldest.map(|at| (self.node.monotonic() - at).as_secs() + 1) {
            Some(seconds) => format!("records that the source received in the last {seconds} s may be missing"),
            None => "the source's ends are unknown, so any number of records may be missing".to_owned(),
        }));
        for (key @ (topic, partition), compared) in &survey.partitions {
            let Some(copy) = compared.copy.as_ref().filter(|copy| copy.is_replicated) else {
                let message = format!("{topic}-{partition}: the copy has no leader that responds, or is not on all in-sync replicas yet");
                findings.push(Finding::new(FindingKind::Pending, message));
                continue;
            };
            let missing = self.known_ends.get(key).filter(|(end, _)| *end > copy.end);
            findings.extend(missing.map(|(end, _)| note(format!("{topic}-{partition}: offsets {} to {} are missing", copy.end, end - 1))));
            findings.extend(copy.open.iter().map(|(producer, offset)| {
                let aborted = format!("the transaction of producer {producer} from offset {offset} is aborted");
                note(format!("{topic}-{partition}: {aborted}, although it may be committed in the source or in other partitions"))
            }));
        }
        findings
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

fn restart_note(link: &Link) -> Option<Finding> {
    let message = "restart any producer that used this cluster before its first link, or came from another link's source, before it writes \
        to a linked topic: this source may have used its ID, and its records would be taken for duplicates";
    link.had_producers.then(|| Finding::new(FindingKind::Note, message))
}
