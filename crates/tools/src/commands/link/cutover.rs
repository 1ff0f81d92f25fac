//! `milena link promote` and `failover`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use milena_admin::link::{self, FindingKind, LinkError, LinkRequest, LinkStatus};
use milena_client::ErrorCode;
use milena_client::admin::Admin;
use milena_support::CollectByInsert;

use super::source::{self, SourceArguments};
use super::{report, status_of, verify};
use crate::arguments::{Output, join};
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::signals::StopSignals;
use crate::units;

const RETRY_PAUSE: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(20);
/// Java's clients ignore metadata with a lower leader epoch than they have seen, and a copy's epochs are above the source's.
const CALLING_OFF: &str = "If you point the clients back at the source, restart the Java consumers and Streams applications among them.";

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Cutover {
    name: String,
    /// Only report what stands in the way, and what would be lost.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for obstacles that may pass.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration)]
    timeout: Duration,
    /// Do not compare the last records of the partitions with the source's.
    #[arg(long, conflicts_with_all = ["source_bootstrap_server", "source_config", "source_profile"])]
    no_verify: bool,
    #[command(flatten)]
    source: SourceArguments,
    #[command(flatten)]
    output: Output,
}

pub(super) enum Ending {
    Promote { fence_source: bool, accepted: BTreeSet<FindingKind> },
    Failover,
}

/// One request, and how long it is repeated.
struct Attempts {
    request: LinkRequest,
    accepted: BTreeSet<FindingKind>,
    timeout: Duration,
}

fn duration(text: &str) -> std::result::Result<Duration, &'static str> {
    units::millis(text).map(|ms| Duration::from_millis(ms.unsigned_abs())).ok_or("expected a duration with a unit, such as 90s")
}

impl Cutover {
    pub(super) async fn run(self, settings: Settings, ending: Ending, context: &mut Context) -> Result<()> {
        let mut given = self.source.for_client(context)?;
        let admin = settings.clone().admin(context).await?;
        let is_promotion = matches!(ending, Ending::Promote { .. });
        let mut sampled = Vec::new();
        if is_promotion && !self.no_verify {
            match status_of(&admin, &self.name).await {
                Ok(link) if link.is_finished() => {}
                Ok(link) => {
                    given = source::or_saved(given, &link, context)?;
                    sampled = verify::sample(&settings, &link, given.as_ref()).await;
                }
                // The attempts below wait for the cluster, or report why they cannot.
                Err(failure) => sampled.push(link::Finding::new(FindingKind::Note, format!("the records were not compared: {failure}"))),
            }
        }
        let dry_run = self.dry_run || sampled.iter().any(|finding| finding.kind != FindingKind::Note);
        let name = self.name.clone();
        let (request, accepted) = match ending {
            Ending::Promote { fence_source, accepted } => {
                (LinkRequest::Promote { name, dry_run, fence_source, accepted: accepted.clone() }, accepted)
            }
            Ending::Failover => (LinkRequest::Failover { name, dry_run }, BTreeSet::new()),
        };
        let attempts = Attempts { request, accepted, timeout: if dry_run { Duration::ZERO } else { self.timeout } };
        let mut link = match dry_run {
            true => attempts.run(&admin, context).await?,
            false => attempts.run_or_cancel(&admin, &self.name, context).await?,
        };
        if !is_promotion && !self.no_verify && link.is_finished() {
            given = source::or_saved(given, &link, context)?;
            sampled = verify::sample(&settings, &link, given.as_ref()).await;
        }
        link.findings.extend(sampled);
        let concluded = conclude(context, &link, &attempts.accepted, self.dry_run && is_promotion, &self.output);
        if concluded.is_err() && !self.dry_run && !link.is_finished() {
            context.note(CALLING_OFF);
        }
        concluded
    }
}

/// One line for each kind of obstacle that passes by itself, because a busy source has one for each partition.
fn summarized(findings: &[link::Finding]) -> Vec<link::Finding> {
    let (passing, mut lines): (Vec<_>, Vec<_>) = findings.iter().cloned().partition(|finding| finding.kind.is_temporary());
    for kind in [FindingKind::Writes, FindingKind::Pending] {
        let mut of_kind = passing.iter().filter(|finding| finding.kind == kind);
        let Some(first) = of_kind.next() else { continue };
        let more = if of_kind.next().is_some() { "; --output json lists more of this kind" } else { "" };
        lines.push(link::Finding::new(kind, format!("{}{more}", first.message)));
    }
    lines
}

/// A failover has no obstacles but unready copies, and reports everything else as notes.
fn has_problems_after_failover(link: &LinkStatus) -> bool {
    link.losses.as_ref().is_some_and(|losses| !losses.problems.is_empty() || !losses.stopped.is_empty())
}

/// A `rehearsal` succeeds despite the obstacles that end when the clients have switched, if every copy is in contact with the source.
fn conclude(context: &mut Context, link: &LinkStatus, accepted: &BTreeSet<FindingKind>, rehearsal: bool, output: &Output) -> Result<()> {
    let is_copying = link.partitions.iter().all(|partition| partition.lag().is_some() && partition.problem.is_none());
    let passes = |kind: FindingKind| rehearsal && is_copying && !link.partitions.is_empty() && kind.is_temporary();
    let count = link.findings.iter().filter(|finding| finding.kind.is_obstacle(accepted) && !passes(finding.kind)).count();
    if output.is_json() {
        context.json(&report::to_json(link));
    } else if link.is_finished() {
        report::findings(context, &link.findings);
        outln!(context, "Link {} is {}. Clients can now write to its {}.", link.name, link.state, report::size(link));
    } else {
        report::findings(context, &summarized(&link.findings));
        let (name, size) = (&link.name, report::size(link));
        if count == 0 && link.findings.iter().any(|finding| passes(finding.kind)) {
            let lag: i64 = link.partitions.iter().filter_map(link::PartitionStatus::lag).sum();
            outln!(context, "Nothing lasting stands in the way for the {size} of link {name}.");
            outln!(context, "`promote` will wait until the source is quiet and the copies have caught up; their lag is {lag}.");
        } else if count == 0 && !rehearsal && has_problems_after_failover(link) {
            outln!(context, "A failover can make the {size} of link {name} writable, but it solves none of the problems above.");
        } else if count == 0 {
            outln!(context, "Nothing stands in the way for the {size} of link {name}.");
        }
    }
    let obstacles = link.findings.iter().map(|finding| finding.kind).filter(|kind| kind.is_obstacle(accepted));
    let acceptable: BTreeSet<_> =
        obstacles.clone().filter(|kind| FindingKind::ACCEPTABLE.contains(kind)).map(FindingKind::name).collect_by_insert();
    if link.is_finished() && obstacles.clone().any(|kind| kind == FindingKind::Writes) {
        return rejected("the source has received records since the promotion; stop its producers and produce those records again");
    }
    match (link.is_finished() || count == 0, acceptable.is_empty()) {
        (true, _) => Ok(()),
        (false, true) => rejected("the topics are still read-only, because of the obstacles above"),
        (false, false) => {
            rejected(format!("the topics are still read-only; remove the obstacles above, or add --accept {}", join(acceptable, ",")))
        }
    }
}

impl Attempts {
    /// An attempt without a response may still be running in the broker. It is cancelled, so that a failed command has no later effect.
    async fn run_or_cancel(&self, admin: &Admin, name: &str, context: &mut Context) -> Result<LinkStatus> {
        let mut signals = StopSignals::listen().map_err(|error| Failure::Setup(format!("cannot handle signals: {error}")))?;
        let failure = tokio::select! {
            result = self.run(admin, context) => match result {
                Ok(link) => return Ok(link),
                Err(error @ (LinkError::Refused { is_temporary: false, .. } | LinkError::Unsupported)) => return Err(error.into()),
                Err(LinkError::Client(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => return Err(error.into()),
                Err(error) => Failure::from(error),
            },
            signal = signals.next() => Failure::Signal(signal as u8),
        };
        let cancel = LinkRequest::Update { name: name.to_owned(), source: None, bytes_per_second: None };
        match tokio::time::timeout(CANCEL_TIMEOUT, link::call(admin, &cancel)).await.ok().and_then(|links| links.ok()?.pop()) {
            Some(link) if link.is_finished() => return Ok(link),
            Some(link) if link.state == "failing-over" => context.warn("the failover has begun, and the cluster will complete it"),
            Some(_) => context.note("The attempt is cancelled, and the topics stay read-only."),
            None => context.warn("the attempt could not be cancelled, so it may still take effect; run `milena link status` in a minute"),
        }
        Err(failure)
    }

    /// Repeats the request while all its obstacles may pass.
    async fn run(&self, admin: &Admin, context: &mut Context) -> std::result::Result<LinkStatus, LinkError> {
        let Self { request, accepted, .. } = self;
        let (began, mut told_at) = (Instant::now(), None::<Instant>);
        loop {
            let result = link::call(admin, request).await.map(|mut links| links.pop().unwrap_or_default());
            let reason = match &result {
                Ok(link) if !link.is_finished() => {
                    let mut obstacles = link.findings.iter().filter(|finding| finding.kind.is_obstacle(accepted));
                    let may_pass = obstacles.clone().all(|finding| finding.kind.is_temporary());
                    obstacles.next().filter(|_| may_pass).map(|finding| finding.message.clone())
                }
                Err(LinkError::Refused { message, is_temporary: true }) => Some(message.clone()),
                Err(LinkError::Client(error)) if error.is_retriable() => Some(error.to_string()),
                Ok(_) | Err(_) => None,
            };
            let Some(reason) = reason.filter(|_| began.elapsed() < self.timeout) else { return result };
            if told_at.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                context.note(format_args!("Waiting: {}", report::printable(&reason)));
                told_at = Some(Instant::now());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
