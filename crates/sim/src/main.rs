//! `milena-sim`: runs worlds, prints what failed and the command that runs it again.

use std::io;
use std::ops::Range;
use std::process::ExitCode;

use milena_os::clock::Clock;
use milena_sim::check::Violation;
use milena_sim::jobs;
use milena_sim::outcome::Outcome;
use milena_sim::planted::{Bug, SEEDS_MAX};
use milena_sim::table::Table;
use milena_sim::world::World;

const USAGE: &str =
    "milena-sim [--jobs N] [--world log|broker|cluster|link|damage|cuts|tier|restore|leave|majority] [--plant BUG] (--seed N [--log] | --seeds A..B | --fresh COUNT) [--table [--at-least N]]
milena-sim [--jobs N] [--world WORLD] --planted-all      plants every bug, each until a seed finds it

Without --world, seeds run the log and broker worlds. --log prints each node's log, filtered by MILENA_TEST_LOG if that is set.";

const LOG_FILTER: &str = "info,milena_storage::maintenance::cleaner=debug,milena_sim=debug,openraft=warn";

struct Ask {
    worlds: Vec<World>,
    seeds: Range<u64>,
    planted: Option<Bug>,
    planted_all: bool,
    /// What `planted_all` plants.
    bugs: Vec<Bug>,
    /// Threads, each with a world of its own.
    jobs: usize,
    /// Say which faults led through which ways of recovery, and fail where one was met that cannot be.
    table: bool,
    /// Fail too where one was met in fewer lives than that.
    at_least: u64,
    /// Say what each run did, not only what failed.
    verbose: bool,
    /// Print what the brokers of the world log.
    log: bool,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some(ask) = parse(&arguments) else {
        eprintln!("{USAGE}\nbugs:");
        for bug in Bug::of_all_worlds() {
            eprintln!("  {:28} {}", bug.name, bug.what);
        }
        return ExitCode::from(2);
    };
    let needs_feature = ask.planted_all || ask.planted.is_some_and(|bug| !bug.is_compiled_in());
    if needs_feature && !milena_engine::planted::COMPILED_IN {
        eprintln!("bugs that need a line in the engine are not in this build: cargo build -p milena-sim --features planted");
        return ExitCode::from(2);
    }
    if ask.log {
        milena_testkit::logs::to_stderr(std::env::var("MILENA_TEST_LOG").as_deref().unwrap_or(LOG_FILTER));
    }
    match if ask.planted_all { plant_all(ask.jobs, ask.bugs) } else { run_seeds(ask) } {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Whether nothing was found.
fn run_seeds(ask: Ask) -> io::Result<bool> {
    let (mut passed, mut failed, mut operations, mut crashes) = (0_u64, 0_u64, 0, 0);
    let Ask { worlds, seeds, planted, jobs, table: print_table, at_least, verbose, .. } = ask;
    let mut table = Table::default();
    println!("seeds {}..{}", seeds.start, seeds.end);
    let runs: Vec<(World, u64)> = seeds.flat_map(|seed| worlds.iter().map(move |world| (*world, seed)).collect::<Vec<_>>()).collect();
    let count = runs.len() as u64;
    let run = move |at: u64| {
        let (world, seed) = runs[usize::try_from(at).expect("one of them")];
        (world, seed, world.run_with(seed, planted))
    };
    jobs::run(jobs, count, run, |(world, seed, outcome)| {
        operations += outcome.operations;
        table.add(&outcome.table);
        crashes += outcome.crashes;
        if outcome.violations.is_empty() {
            passed += 1;
        } else {
            failed += 1;
        }
        report(world, seed, &outcome, planted, verbose);
    })?;
    println!("{passed} passed, {failed} failed ({operations} operations, {crashes} crashes)");
    let holes = if print_table { table.faults(at_least) } else { Vec::new() };
    if print_table {
        println!("{table}");
    }
    holes.iter().for_each(|hole| println!("hole: {hole}"));
    Ok(failed == 0 && holes.is_empty())
}

/// Whether every bug was found.
fn plant_all(jobs: usize, bugs: Vec<Bug>) -> io::Result<bool> {
    // Some are found by an assertion, which needs no backtrace.
    std::panic::set_hook(Box::new(|_| {}));
    let mut found = vec![None; bugs.len()];
    let searched = bugs.clone();
    jobs::run(jobs, bugs.len() as u64, move |at| find(&searched, at), |(at, by)| found[at] = by)?;
    println!("{:28} {:7} {:>10}  found by", "bug", "world", "seeds");
    for (bug, found) in bugs.iter().zip(&found) {
        let (seeds, by) = found.as_ref().map_or((SEEDS_MAX, "NOTHING"), |(seed, violation)| (seed + 1, violation.invariant));
        println!("{:28} {:7} {seeds:>10}  {by}", bug.name, bug.world.name());
    }
    Ok(found.iter().all(Option::is_some))
}

/// The first seed that finds a bug, and what it finds.
fn find(bugs: &[Bug], at: u64) -> (usize, Option<(u64, Violation)>) {
    let at = usize::try_from(at).expect("one of them");
    let bug = bugs[at];
    // A seed that also fails without the bug proves nothing.
    let first_violation = |seed, bug: Option<Bug>| bugs[at].world.run_with(seed, bug).violations.into_iter().next();
    let found =
        (0..SEEDS_MAX).find_map(|seed| Some((seed, first_violation(seed, Some(bug)).filter(|_| first_violation(seed, None).is_none())?)));
    (at, found)
}

fn report(world: World, seed: u64, outcome: &Outcome, planted: Option<Bug>, verbose: bool) {
    for violation in &outcome.violations {
        println!("seed {seed}: {violation}");
    }
    if !outcome.violations.is_empty() {
        let (features, plant) = match planted {
            Some(bug) => (" --features planted", format!(" --plant {}", bug.name)),
            None => ("", String::new()),
        };
        println!("  again: cargo run -p milena-sim{features} -- --world {}{plant} --seed {seed} --log", world.name());
    }
    if verbose {
        println!(
            "{} seed {seed}: {} operations, {} crashes, trace {:016x}",
            world.name(),
            outcome.operations,
            outcome.crashes,
            outcome.trace
        );
    }
}

fn parse(arguments: &[String]) -> Option<Ask> {
    let mut ask = Ask {
        worlds: World::ALL.to_vec(),
        seeds: 0..0,
        planted: None,
        planted_all: false,
        bugs: Bug::of_all_worlds(),
        jobs: 1,
        table: false,
        at_least: 0,
        verbose: false,
        log: false,
    };
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--log" => ask.log = true,
            "--table" => ask.table = true,
            "--at-least" => ask.at_least = words.next()?.parse().ok()?,
            "--planted-all" => ask.planted_all = true,
            "--plant" => {
                let bug = Bug::named(words.next()?)?;
                ask.worlds = vec![bug.world];
                ask.planted = Some(bug);
            }
            "--jobs" => ask.jobs = words.next()?.parse().ok()?,
            "--world" => {
                let world = World::named(words.next()?)?;
                ask.worlds = vec![world];
                ask.bugs.retain(|bug| bug.world == world);
            }
            "--seed" => {
                let seed = words.next()?.parse().ok()?;
                ask.seeds = seed..seed + 1;
                ask.verbose = true;
            }
            "--seeds" => {
                let (from, to) = words.next()?.split_once("..")?;
                ask.seeds = from.parse().ok()?..to.parse().ok()?;
            }
            // By the clock: other ones each time, named when they run.
            "--fresh" => {
                let first = u64::try_from(Clock::Real.now().0).ok()?;
                ask.seeds = first..first + words.next()?.parse::<u64>().ok()?;
            }
            _ => return None,
        }
    }
    ((ask.planted_all || !ask.seeds.is_empty()) && (ask.table || ask.at_least == 0)).then_some(ask)
}
