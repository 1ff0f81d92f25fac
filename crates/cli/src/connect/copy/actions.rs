//! What `milena copy` does: it runs, verifies, removes or prints a copy.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, ensure};
use milena_connect::copy::{Comparison, Discards, Ending, Finding, Plan, Running, Verdict, wall_clock_ms};
use milena_connect::{Error, Json, json};
use milena_os::clock::Clock;

use super::Arguments;
use super::options::{SOURCE_PASSWORD, Setup, TARGET_PASSWORD};
use super::progress::{Reporter, counted, up_to_date};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// With `--to-end`, how long a problem may last. An outage gets the time of a restart, and another failure that of its first retries.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);
const FAILURE_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a worker has ended without an error.
enum Stop {
    Signal,
    /// The target has lost rows of these topics.
    Loss(Vec<String>),
    /// With `--to-end`.
    Reached,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let filter = arguments.log.start()?;
    // The progress names each failure once. The log would repeat it at each retry.
    if arguments.log.log_level == "warn" {
        filter("warn,milena_connect::runtime::halts=off,milena_connect::runtime::job=off");
    }
    let setup = Setup::new(arguments)?;
    if arguments.print_config {
        return writeln!(std::io::stdout(), "{:#}", configuration(&setup.plan)).context("cannot write the configuration");
    }
    if !arguments.verify && !arguments.remove {
        return keep_current(&setup, arguments);
    }
    let runtime = runtime()?;
    if arguments.verify {
        return runtime.block_on(Box::pin(verify(&setup)));
    }
    let parts = runtime.block_on(setup.plan.remove(&setup.databases, |part| say(&format!("Removed {part}."))))?;
    ensure!(parts > 0, "there is no copy {}; give the same SOURCE, TARGET and --name as when it ran", setup.plan.name);
    if let Some(publication) = setup.databases.foreign_publication() {
        say(&format!("The publication {publication} stays, because others may read it."));
    }
    say("The copied tables stay as they are.");
    Ok(())
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")
}

fn keep_current(setup: &Setup, arguments: &Arguments) -> anyhow::Result<()> {
    let goal_ms = arguments.to_end.then(wall_clock_ms);
    let mut lost = Vec::new();
    loop {
        match run_worker(setup, arguments, lost, goal_ms)? {
            Stop::Signal if arguments.to_end => anyhow::bail!("the copy was stopped before it had reached the end"),
            Stop::Signal => return Ok(()),
            Stop::Reached => break,
            Stop::Loss(topics) => lost = topics,
        }
        say("A table was dropped in the target, or restored from a backup. It is copied again if the source has it.");
    }
    if setup.databases.has_slot() {
        say(&format!(
            "The replication slot {} remains, and keeps the source's log until you resume the copy or --remove it.",
            setup.plan.name
        ));
    }
    Ok(())
}

/// `lost` are the topics that have ended the previous call.
fn run_worker(setup: &Setup, arguments: &Arguments, lost: Vec<String>, goal_ms: Option<i64>) -> anyhow::Result<Stop> {
    let Setup { plan, databases, route, directory } = setup;
    let is_first = lost.is_empty();
    let start = async {
        let notes = if is_first { databases.check().await? } else { Vec::new() };
        if let Some(directory) = directory.as_ref().filter(|directory| !directory.is_dir()) {
            std::fs::create_dir(directory).map_err(|error| Error::file(directory, error))?;
        }
        let discards = Discards { patterns: if is_first { arguments.again.clone() } else { Vec::new() }, topics: lost };
        let listener = arguments.metrics_listener.as_ref().map(|address| format!("http://{address}"));
        let running = plan.clone().start(databases, discards, listener).await?;
        if is_first {
            say(&format!("Copying {route} under the name {}. Ctrl-C stops it, and the same command resumes.", plan.name));
            say("It copies rows and primary keys, but no other indexes, constraints, defaults, sequences or views.");
            running.admission.warnings.iter().for_each(|warning| warn(warning));
        }
        notes.iter().for_each(|note| say(note));
        Ok(running)
    };
    let mut stop = Stop::Signal;
    let watch = async |running: &Running| Box::pin(report(running, setup, goal_ms)).await.map(|reason| stop = reason);
    crate::connect::worker::serve(Box::pin(start), watch, Running::stop)?;
    Ok(stop)
}

/// Prints the progress until the worker has to stop.
async fn report(running: &Running, setup: &Setup, goal_ms: Option<i64>) -> milena_connect::Result<Stop> {
    let mut watch = running.watch(&setup.databases)?;
    let mut reporter = Reporter::new(setup.databases.has_slot() && running.admission.is_new);
    let mut blocked_since = None;
    let started = Clock::Real.monotonic();
    loop {
        if let Ok(error) = tokio::time::timeout(PROGRESS_INTERVAL, running.failure()).await {
            let flags = "--source-option sets an option of capture for all tables, and --exclude leaves a table out.";
            return Err(Error::failed(format_args!("{error}\n{flags}")));
        }
        let status = match watch.measure().await {
            Finding::Lost(topics) => return Ok(Stop::Loss(topics)),
            Finding::Status(status) => status,
        };
        let elapsed = Clock::Real.monotonic().saturating_sub(started);
        match goal_ms.map_or(Ending::Pending, |goal_ms| status.ending(goal_ms)) {
            Ending::Reached => {
                say(&up_to_date(&status));
                return Ok(Stop::Reached);
            }
            Ending::Pending => blocked_since = None,
            Ending::Blocked { tables, is_outage } => {
                let limit = if is_outage { OUTAGE_TIMEOUT } else { FAILURE_TIMEOUT };
                if elapsed >= *blocked_since.get_or_insert(elapsed) + limit {
                    let names = if tables.is_empty() { "all tables".to_owned() } else { tables.join(", ") };
                    return Err(Error::failed(format_args!("the problems above need an operator; not up to date: {}", escaped(&names))));
                }
            }
        }
        // With a goal, "Up to date" is the last line.
        reporter.lines(&status, elapsed, goal_ms.is_some()).iter().for_each(|line| say(line));
    }
}

async fn verify(setup: &Setup) -> anyhow::Result<()> {
    let mut verdicts = Vec::new();
    let mut report = |Comparison { table, verdict, rows, details }| {
        say(&match verdict {
            Verdict::Equal => format!("{table}: equal, {}", counted(rows, "row")),
            Verdict::Unknown => format!("{table}: not fully compared"),
            Verdict::Different => format!("{table}: DIFFERENT"),
            Verdict::OnlyInCopy => format!("{table}: not compared, because the source no longer has it or it is not selected"),
        });
        details.iter().for_each(|detail| say(&format!("  {detail}")));
        verdicts.push(verdict);
    };
    setup.databases.verify(&mut report).await?;
    let [equal, unknown, different] =
        [Verdict::Equal, Verdict::Unknown, Verdict::Different].map(|it| verdicts.iter().filter(|verdict| **verdict == it).count());
    say(&format!("Tables: {equal} equal, {different} different, {unknown} not fully compared."));
    ensure!(different == 0, "the copy differs; if it is up to date, stop it and start it with --again TABLE");
    ensure!(unknown == 0, "no difference was found, but the comparison is incomplete");
    Ok(())
}

/// The bodies of two requests to `POST /connectors`.
fn configuration(plan: &Plan) -> Json {
    let connectors = [(&plan.capture, "database.password", SOURCE_PASSWORD), (&plan.sink, "connection.password", TARGET_PASSWORD)];
    let bodies = connectors.map(|(options, password, variable)| {
        let mut config = json!(options);
        milena_admin::connectors::hide_secrets(&mut config, &Json::Null);
        if options.contains_key(password) {
            config[password] = format!("${{env:{variable}}}").into();
        }
        json!({ "name": options["name"], "config": config })
    });
    json!(bodies)
}

/// A closed output must not stop the copy.
fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{}", escaped(line));
}

fn warn(text: &str) {
    let _ = writeln!(std::io::stderr(), "Warning: {}.", escaped(text));
}

/// Names and values must not reach the terminal as control sequences.
fn escaped(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { it.escape_debug().to_string() } else { it.to_string() }).collect()
}
