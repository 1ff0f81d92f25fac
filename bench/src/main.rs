//! `cargo xtask bench`: what the broker costs, beside a bare loop that receives, checks and appends the same bytes.
//!
//!     milena-bench --milena FILE [--pairs N] [--seconds S] [--warm-up S] [--split] [--calls] [--power-safe [--bare-floor]]
//!                  [--floor-threads N] [--set NAME=VALUE]... [--against HOST:PORT [--topic-option NAME=VALUE]...] [--gib N] [--mib N] [--client FILE]
//!                  [WORKLOAD...]
//!     milena-bench floor append|durable|bare|read PORT DIRECTORY THREADS
//!     milena-bench produce|steady|end-to-end|replica|delay ...      (for `tests/system/cluster/bench`; see `cluster`)
//!     milena-bench application ...                                  (for `tests/system/cluster/everyday`; see `application`)
//!
//! With `--power-safe` both answer what is on stable storage; with `--bare-floor` the floor's answer would not outlive a power cut, because its
//! journal is written over what no segment holds safely. `--against` measures a broker that somebody has started on this machine as a third in
//! every round, with those options on its topics. `--calls` counts system calls. `--gib` is what `compaction` and `cold` fill their topics with,
//! `--mib` what `crowded` fills each partition with (0: one record), `--client` an ordinary producer for `million`. The second form is the bare
//! loop itself (`floor`), which the first one starts as a process of its own. `--set` adds a line to the properties of our broker.
//! Broker and floor are measured in turn in one session (A B, B A, A B …), because the same case drifts by a fifth within
//! twenty minutes: only the ratio of a pair carries over to another day or machine. Every table is printed with its pairs.
//!
//! Without a workload all are measured but `million`, which needs a client.
//!
//! Not here: allocations per request (a test of the broker).

mod application;
mod calls;
mod cluster;
mod cold;
mod compaction;
mod crowded;
mod disk;
mod fetch;
mod floor;
mod load;
mod measure;
mod million;
mod party;
mod placement;
mod probe;
mod rebalance;
mod standstill;
mod workload;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use milena_system::server::Program;

use crate::floor::Kind;
use crate::placement::Placement;

/// What was asked for on the command line.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) program: Program,
    pub(crate) pairs: usize,
    pub(crate) seconds: u64,
    /// Before the first pair; a JVM wants minutes.
    pub(crate) warm_up_seconds: u64,
    pub(crate) placement: Placement,
    /// What is acknowledged is on stable storage, here and in the floor.
    pub(crate) power_safe: bool,
    /// The durable floor writes its journal over whatever the segments hold, as it did until December 2026.
    pub(crate) bare_floor: bool,
    /// Of the bare loop, for connections.
    pub(crate) floor_threads: usize,
    /// A broker on this machine that is measured too.
    pub(crate) against: Option<SocketAddr>,
    /// Of the other broker's topics.
    pub(crate) against_options: Vec<(String, String)>,
    /// Lines for our broker's properties.
    pub(crate) settings: Vec<String>,
    /// Of values, before they are compacted.
    pub(crate) gib: f64,
    pub(crate) mib: u32,
    /// System calls are counted.
    pub(crate) calls: bool,
    /// An ordinary producer, for `million`.
    pub(crate) client: Option<PathBuf>,
}

impl Plan {
    /// A line of the broker's properties.
    pub(crate) fn durability(&self) -> &'static str {
        if self.power_safe { "durability=power-safe\n" } else { "durability=page-cache\n" }
    }

    /// The bare loop that keeps the same promise.
    pub(crate) fn floor(&self) -> Kind {
        match (self.power_safe, self.bare_floor) {
            (false, _) => Kind::Append,
            (true, false) => Kind::Durable,
            (true, true) => Kind::Bare,
        }
    }

    /// For a title.
    pub(crate) fn durability_words(&self) -> &'static str {
        if self.power_safe { ", power-safe" } else { ", page-cache" }
    }
}

const USAGE: &str = "usage: milena-bench --milena FILE [--pairs N] [--seconds S] [--warm-up S] [--split] [--calls] [--power-safe [--bare-floor]] \
                     [--floor-threads N] [--set NAME=VALUE]... [--against HOST:PORT [--topic-option NAME=VALUE]...] [--gib N] [--mib N] [--client FILE] [disk] [w1] [w1-1k] [w2] [w2-lz4] \
                     [w2-zstd] [rate] [w4] [w11] [w12] [rebalance] [crowded] [compaction] [cold] [million]";

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("milena-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if let [first, kind, port, directory, threads] = words.as_slice()
        && first == "floor"
    {
        return floor::serve(kind.parse()?, port.parse()?, directory.as_ref(), threads.parse()?);
    }
    if let Some(arguments) = words.strip_prefix(&["application".to_owned()]) {
        return application::run(arguments);
    }
    if cluster::run(&words)? {
        return Ok(());
    }
    let (plan, chosen) = planned(words)?;
    println!("{} pairs of {} s, broker {}", plan.pairs, plan.seconds, plan.program.0.display());
    warn_of_pacing();
    for (name, workload) in workload::ALL {
        let named = chosen.iter().any(|wanted| wanted == name);
        if named || chosen.is_empty() {
            workload.run(&plan, named).with_context(|| name.to_owned())?;
        }
    }
    Ok(())
}

/// BBR lets a timer send what a socket holds, which costs more than the bytes do where no network is (docs/decisions/0018).
fn warn_of_pacing() {
    const CONTROL: &str = "/proc/sys/net/ipv4/tcp_congestion_control";
    if std::fs::read_to_string(CONTROL).is_ok_and(|control| control.trim() == "bbr") {
        println!("this machine paces its sockets (bbr), which makes fetches dearer: sysctl -w net.ipv4.tcp_congestion_control=cubic");
    }
}

fn planned(words: Vec<String>) -> Result<(Plan, Vec<String>)> {
    let (mut program, mut chosen) = (None, Vec::new());
    let mut plan = Plan {
        program: Program(PathBuf::new()),
        pairs: 3,
        seconds: 4,
        warm_up_seconds: 1,
        placement: Placement::Free,
        power_safe: false,
        bare_floor: false,
        floor_threads: 1,
        against: None,
        against_options: Vec::new(),
        settings: Vec::new(),
        gib: 10.0,
        mib: 0,
        calls: false,
        client: None,
    };
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let mut value = || words.next().with_context(|| format!("{word} wants a value"));
        match word.as_str() {
            "--milena" => program = Some(Program(PathBuf::from(value()?))),
            "--pairs" => plan.pairs = value()?.parse()?,
            "--seconds" => plan.seconds = value()?.parse()?,
            "--warm-up" => plan.warm_up_seconds = value()?.parse()?,
            "--split" => plan.placement = Placement::Split,
            "--power-safe" => plan.power_safe = true,
            "--bare-floor" => plan.bare_floor = true,
            "--floor-threads" => plan.floor_threads = value()?.parse()?,
            "--against" => plan.against = Some(value()?.parse().context("--against wants an address and a port")?),
            "--gib" => plan.gib = value()?.parse()?,
            "--mib" => plan.mib = value()?.parse()?,
            "--set" => plan.settings.push(value()?),
            "--calls" => plan.calls = true,
            "--client" => plan.client = Some(PathBuf::from(value()?)),
            "--topic-option" => {
                let option = value()?;
                let (name, value) = option.split_once('=').with_context(|| format!("--topic-option {option}: NAME=VALUE"))?;
                plan.against_options.push((name.to_owned(), value.to_owned()));
            }
            name if workload::ALL.iter().any(|(known, _)| *known == name) => chosen.push(word),
            _ => bail!("{word}: {USAGE}"),
        }
    }
    plan.program = program.context(USAGE)?;
    Ok((plan, chosen))
}
