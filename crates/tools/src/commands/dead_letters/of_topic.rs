//! `milena dead-letters --topic` without a group: an application's own dead-letter topic.

use std::collections::BTreeMap;

use milena_admin::dead_letters::PRODUCER_DEFAULTS;
use milena_client::admin::Admin;
use milena_client::{ConsumerConfig, Producer, ProducerConfig};
use milena_operations::dead_letters::{Error, Omitted, Origin, Pending, Replay, Selection, Summary, Target};
use milena_support::CollectByInsert;
use serde_json::json;

use super::{Arguments, hash_note};
use crate::arguments::plural;
use crate::connect::{Settings, setup};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::signals::Signals;
use crate::table::printable;
use crate::table::{Table, or_dash};
use crate::{progress, time};

type Targets = BTreeMap<Origin, Target>;

struct Run<'a> {
    arguments: &'a Arguments,
    context: &'a mut Context,
    limit: u64,
    skipped: u64,
}

pub(super) async fn run(arguments: &Arguments, topic: &str, mut settings: Settings, context: &mut Context) -> Result<()> {
    let admin = settings.clone().admin(context).await?;
    settings.set_default("fetch.max.wait.ms", 20);
    let config = settings.configure_quietly::<ConsumerConfig>(context.mode)?.0;
    let selection = Selection { topic: topic.to_owned(), filter: arguments.filter.clone(), from_beginning: arguments.from_beginning };
    let mut pending = Pending::open(&admin, config, selection).await?;
    let limit = arguments.max_messages.unwrap_or(u64::MAX);
    let mut summary = Summary::default();
    summary.read(&mut pending, if arguments.list { limit } else { u64::MAX }).await?;
    if arguments.list {
        list(&summary, arguments, context);
    }
    report_omitted(pending.omitted, context);
    if arguments.list {
        return Ok(());
    }
    let mut run = Run { arguments, context, limit, skipped: 0 };
    let targets = run.choose_targets(&admin, topic, &summary).await?;
    let is_by_key = |origin: &Origin| targets.get(origin).is_some_and(|target| origin.as_deref() != Some(target.topic()));
    if summary.origins.keys().any(is_by_key) {
        run.context.note(hash_note(&settings));
    }
    if arguments.dry_run {
        run.preview(pending, &targets).await?;
    } else {
        PRODUCER_DEFAULTS.into_iter().for_each(|(name, value)| settings.set_default(name, value));
        let producer = Producer::new(settings.configure_quietly::<ProducerConfig>(run.context.mode)?.0).map_err(setup)?;
        let total = targets.keys().filter_map(|origin| summary.origins.get(origin)).sum();
        run.replay(Replay::start(pending, producer, targets).await?, total).await?;
    }
    if run.skipped == 0 { Ok(()) } else { Err(Failure::Partial(format!("skipped {}", letters(run.skipped)))) }
}

fn list(summary: &Summary, arguments: &Arguments, context: &mut Context) {
    if arguments.output.is_json() {
        return context.json(&json!(summary.rows()));
    }
    if summary.origins.is_empty() {
        return context.note("No dead letter is waiting.");
    }
    let mut table = Table::narrow(&["ORIGIN", "LETTERS", "CAUSE", "LATEST-MESSAGE"]);
    for row in summary.rows() {
        let text = |text: &Option<String>| or_dash(text.as_deref().map(printable));
        table.row(&[&text(&row.origin), &row.letters, &text(&row.cause), &text(&row.message)]);
    }
    table.print_spaced(context);
}

fn report_omitted(omitted: Omitted, context: &mut Context) {
    if omitted.done > 0 {
        context.note(format!("Earlier runs have handled {} of this topic, which --from-beginning includes.", letters(omitted.done)));
    }
    if omitted.not_json > 0 {
        context.warn(format!("--where finds no field in {} whose content is not JSON", letters(omitted.not_json)));
    }
    if omitted.of_share_groups > 0 {
        context.warn(format!("leaving out {} of share groups; use --group for those", letters(omitted.of_share_groups)));
    }
}

impl Run<'_> {
    /// A topic becomes a target only through a flag or the user's answer. A dry run may show the others too.
    async fn choose_targets(&mut self, admin: &Admin, topic: &str, summary: &Summary) -> Result<Targets> {
        let Arguments { source_topic: sources, to_topic, dry_run, .. } = self.arguments;
        let mut targets = Targets::new();
        for source in sources {
            targets.insert(Some(source.clone()), Target::find(admin, to_topic.as_ref().unwrap_or(source), topic).await?);
        }
        if let Some(to_topic) = to_topic.as_ref().filter(|_| sources.is_empty()) {
            let target = Target::find(admin, to_topic, topic).await?;
            return Ok(summary.origins.keys().map(|origin| (origin.clone(), target.clone())).collect_by_insert());
        }
        for (origin, count) in &summary.origins {
            let count = letters(*count);
            match origin {
                _ if targets.contains_key(origin) => {}
                Some(name)
                    if sources.is_empty() && (*dry_run || self.context.confirm(format!("Send {count} to {name}?")) == Some(true)) =>
                {
                    match Target::find(admin, name, topic).await {
                        Ok(target) => drop(targets.insert(origin.clone(), target)),
                        Err(error) if *dry_run => self.context.warn(format!("leaving {count} from {name}: {error}")),
                        Err(error) => return Err(error.into()),
                    }
                }
                Some(name) => {
                    self.context.warn(format!("leaving {count} from {name}; if you expect that origin, add --source-topic {name}"))
                }
                None => {
                    self.context.warn(format!("leaving {count} without an origin; when no others wait, send them with --to-topic alone"))
                }
            }
        }
        if targets.is_empty() && !summary.origins.is_empty() {
            return rejected("nothing was sent, because no target topic was named or confirmed");
        }
        Ok(targets)
    }

    async fn preview(&mut self, mut pending: Pending, targets: &Targets) -> Result<()> {
        pending.restart_with(targets.keys().cloned().collect_by_insert()).await?;
        let mut count = 0;
        while count < self.limit
            && let Some(letter) = pending.peek().await?
        {
            pending.advance();
            let target = &targets[&letter.origin()];
            let place = match target.partition_for(&letter) {
                Ok(Some(index)) => format!("{}-{index}", target.topic()),
                Ok(None) => format!("{}, by its key", target.topic()),
                Err(error) => {
                    self.skip(error)?;
                    continue;
                }
            };
            let record = &letter.record;
            let key = printable(record.key().map_or("null".into(), String::from_utf8_lossy));
            outln!(
                self.context,
                "{}\tOffset:{}\t{}\t{key}\t-> {place}",
                record.topic_partition(),
                record.offset(),
                time::utc(record.timestamp())
            );
            self.context.check_output()?;
            count += 1;
        }
        outln!(self.context, "Would replay {}.", letters(count));
        Ok(())
    }

    async fn replay(&mut self, mut replay: Replay, total: u64) -> Result<()> {
        let result = self.send_all(&mut replay, total).await;
        let recorded = replay.record_all().await;
        outln!(self.context, "Replayed {}.", letters(replay.sent));
        if replay.has_forgotten_filter() {
            self.context.warn("the progress has no room for the oldest filter or single letters, so another run can repeat those letters");
        }
        replay.release().await;
        if let (Err(_), Err(error)) = (&result, &recorded) {
            self.context.warn(format!("the next run can repeat letters: {error}"));
        }
        result.and(recorded.map_err(Failure::from))
    }

    async fn send_all(&mut self, replay: &mut Replay, total: u64) -> Result<()> {
        let mut signals = Signals::install()?;
        let bar = progress::bar(self.context, total.min(self.limit), "letters");
        while (replay.sent < self.limit || replay.is_ahead())
            && let Some(letter) = signals.unless_stopped(replay.peek()).await??
        {
            if let Err(error) = replay.send(&letter, self.limit).await {
                bar.suspend(|| self.skip(error))?;
                replay.mark_done(&letter).await?;
            }
            bar.inc(1);
        }
        Ok(())
    }

    /// Fails unless `error` concerns one letter, and that letter is empty or the user allows skipping it.
    fn skip(&mut self, error: Error) -> Result<()> {
        if !matches!(error, Error::Letter { .. } | Error::Empty { .. }) {
            return Err(error.into());
        }
        if matches!(error, Error::Letter { .. }) && !self.arguments.skip_message_on_error {
            return rejected(format!("{error}; use --skip-message-on-error to skip it"));
        }
        self.context.warn(format!("skipping {error}"));
        self.skipped += 1;
        Ok(())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Filter(problem) => Self::Usage(format!("--where: {problem}")),
            Error::Client(error) => Self::Client(error),
            error => Self::Rejected(error.to_string()),
        }
    }
}

fn letters(count: u64) -> String {
    format!("{count} dead letter{}", plural(count as usize))
}
