//! `milena link verify`, and the sample that `promote` and `failover` take.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use milena_admin::link::verify::{self, Depth, Item, Report, Side, Subject, Verdict, VerifyError};
use milena_admin::link::{Finding, FindingKind, LinkStatus, SourceSettings};

use super::report::{count, printable};
use crate::arguments::Output;
use crate::connect::Settings;
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result, rejected};
use crate::table::Table;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Writes are usually paused while a sample is taken, so it gives up soon.
const SAMPLE_CONNECT_MS: u32 = 2000;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many items of one subject the text output lists.
const ITEMS_LISTED_MAX: usize = 50;

impl From<VerifyError> for Failure {
    fn from(error: VerifyError) -> Self {
        match error {
            VerifyError::Client(error) => Self::Client(error),
            other => Self::Rejected(other.to_string()),
        }
    }
}

/// The client options for the source of `link`. `given` is from the flags, because the cluster never shows the link's own.
pub(super) fn source_settings(link: &LinkStatus, given: Option<&SourceSettings>) -> Result<Settings> {
    if link.has_source_options && given.is_none() {
        return Err(Failure::Setup(
            "the link uses security options for its source; give this command its own with --source-config or --source-profile".to_owned(),
        ));
    }
    let servers = given.map(|given| &given.bootstrap_servers).filter(|servers| !servers.is_empty());
    let mut settings = Settings::of(given.map(|given| given.options.clone()).unwrap_or_default());
    settings.set(crate::profile::SERVERS, Some(servers.unwrap_or(&link.source_bootstrap_servers)));
    Ok(settings)
}

/// Fails at once if no broker responds.
pub(super) async fn connect_source(settings: &Settings) -> Result<Side> {
    match settings.unreachable(Mode::Milena).await? {
        Some(unreachable) => Err(Failure::Setup(format!("cannot reach the source from here: {unreachable}"))),
        None => side(settings),
    }
}

pub(super) fn side(settings: &Settings) -> Result<Side> {
    let mut settings = settings.clone();
    settings.remove("group.id");
    Ok(Side::new(settings.quiet_admin(Mode::Milena)?, settings.configure_quietly(Mode::Milena)?.0))
}

/// Compares both clusters, and prints the progress now and then.
pub(super) async fn compare(source: &Side, copy: &Side, link: &LinkStatus, depth: Depth, context: &mut Context) -> Result<Report> {
    let shown = Mutex::new((Instant::now(), context));
    let progress = |done: u64, total: u64| {
        if let Ok(mut shown) = shown.lock()
            && shown.0.elapsed() >= PROGRESS_INTERVAL
        {
            shown.0 = Instant::now();
            shown.1.note(format_args!("Read {done} of {total} offsets in this pass."));
        }
    };
    Ok(verify::verify(source, copy, link, depth, &progress).await?)
}

pub(super) fn print(context: &mut Context, report: &Report, depth: Depth, output: &Output) -> Result<()> {
    if output.is_json() {
        context.json(&serde_json::to_value(report).expect("a report has no maps"));
    } else {
        print_text(context, report);
    }
    match (report.count(Verdict::Different), report.count(Verdict::Unchecked)) {
        (0, 0) if report.items.iter().all(|item| item.subject != Subject::Topics) => {
            Err(Failure::Unchecked("the link selects no topic that may be described in the source, so no record was compared".to_owned()))
        }
        (0, 0) => {
            if !output.is_json() {
                let scope = if depth == Depth::Full { "" } else { ", the last ones of each partition" };
                outln!(context, "\nEverything that was compared is equal, including {} records{scope}.", report.records);
            }
            Ok(())
        }
        (0, unchecked) => Err(Failure::Unchecked(format!("no difference is known, but {} could not be checked", count(unchecked, "item")))),
        (different, _) => rejected(format!("the clusters differ in {}", count(different, "item"))),
    }
}

pub(super) fn print_text(context: &mut Context, report: &Report) {
    let mut by_subject: BTreeMap<Subject, Vec<&Item>> = BTreeMap::new();
    report.items.iter().for_each(|item| by_subject.entry(item.subject).or_default().push(item));
    let mut table = Table::new(&[("SUBJECT", 0), ("EQUAL", 0), ("DIFFERENT", 0), ("UNCHECKED", 0)]);
    for (subject, items) in &by_subject {
        let with = |verdict| items.iter().filter(|item| item.verdict == verdict).count();
        table.row(&[&subject.name(), &with(Verdict::Equal), &with(Verdict::Different), &with(Verdict::Unchecked)]);
    }
    table.print(context);
    for (subject, mut items) in by_subject {
        items.retain(|item| item.verdict != Verdict::Equal);
        items.sort_by_key(|item| item.verdict);
        items.iter().take(ITEMS_LISTED_MAX).for_each(|item| outln!(context, "{}", printable(&describe(item))));
        if let Some(more) = items.len().checked_sub(ITEMS_LISTED_MAX).filter(|more| *more > 0) {
            outln!(context, "[{}] and {more} more; --output json lists all", subject.name());
        }
    }
}

fn describe(item: &Item) -> String {
    let verdict = if item.verdict == Verdict::Different { "different" } else { "unchecked" };
    format!("[{verdict}] {} of {}: {}", item.subject.name(), item.name, item.detail)
}

/// Compares the last records of the partitions. Before the link has ended, only their contents count, and a difference is an obstacle.
pub(super) async fn sample(target: &Settings, link: &LinkStatus, given: Option<&SourceSettings>) -> Vec<Finding> {
    let taken = async {
        let mut settings = source_settings(link, given)?;
        let patient = settings.clone();
        settings.set("request.timeout.ms", Some(SAMPLE_CONNECT_MS));
        connect_source(&settings).await?;
        Ok(verify::verify(&side(&patient)?, &side(target)?, link, Depth::Sample, &|_, _| {}).await?)
    };
    let timed_out = |_| rejected(format!("it took more than {} s", SAMPLE_TIMEOUT.as_secs()));
    let report = match tokio::time::timeout(SAMPLE_TIMEOUT, taken).await.unwrap_or_else(timed_out) {
        Ok(report) => report,
        Err(failure) => {
            return vec![Finding::new(FindingKind::Note, format!("the records were not compared with the source's: {failure}"))];
        }
    };
    let counts = |item: &&Item| match item.verdict {
        Verdict::Equal => false,
        Verdict::Different => link.is_finished() || item.subject.is_contents(),
        Verdict::Unchecked => true,
    };
    let mut items: Vec<&Item> = report.items.iter().filter(counts).collect();
    items.sort_by_key(|item| item.verdict);
    let finding = |item: &&Item| match item.verdict == Verdict::Different && !link.is_finished() {
        true => Finding::new(
            FindingKind::Stopped,
            format!("{}; save the records that only this copy has, and delete the topic here to copy it again", describe(item)),
        ),
        false => Finding::new(FindingKind::Note, describe(item)),
    };
    let more = (items.len() > ITEMS_LISTED_MAX).then(|| Finding::new(FindingKind::Note, "`milena link verify` lists more"));
    items.iter().take(ITEMS_LISTED_MAX).map(finding).chain(more).collect()
}
