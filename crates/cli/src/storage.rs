//! `milena storage`: formats a node's directories, looks at them, and tells what Kafka's releases are made of. Commands and output
//! formats are those of `kafka-storage`.
//!
//! Not here: what formatting is (`milena_control::startup::format`).

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Subcommand;
use milena_config::broker::CONTROLLER_QUORUM_BOOTSTRAP_SERVERS;
use milena_config::releases;
use milena_config::{BrokerConfig, HostPort};
use milena_control::startup::format::{
    Format, Formatted, Info, InitialQuorum, InitialVoter, Levels, Report, allow_kafka, format_with_credentials, info,
};
use milena_engine::metadata::{METADATA_VERSION, ScramCredential, ScramUser};
use milena_os::Os;
use milena_os::disk::Disk;
use milena_protocol::Uuid;

/// Format or inspect the data directories of a node.
///
/// Every node of a cluster must be formatted with the same cluster ID. A standalone node formats empty directories itself.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    AllowDowngrade(DowngradeArguments),
    Format(FormatArguments),
    Info(InfoArguments),
    RecoverQuorum(crate::recover_quorum::Arguments),
    /// Print a random ID for a new cluster.
    RandomUuid,
    VersionMapping(MappingArguments),
    FeatureDependencies(DependenciesArguments),
}

/// Format the data directories of a node.
#[derive(Debug, clap::Args)]
struct FormatArguments {
    /// The node's properties file, as for `milena server`.
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    #[command(flatten)]
    flags: FormatFlags,
}

#[derive(Debug, clap::Args)]
struct FormatFlags {
    /// The cluster ID: the output of `milena storage random-uuid`, or any text.
    #[arg(short = 't', long, value_name = "ID")]
    cluster_id: String,
    /// Skip directories that are already formatted.
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// Start with the feature levels of this release, such as 4.2 or 4.2-IV1.
    #[arg(short, long, value_name = "VERSION")]
    release_version: Option<String>,
    /// Start with this level of a feature. May be repeated.
    #[arg(short, long, value_name = "NAME=LEVEL")]
    feature: Vec<String>,
    /// Create a dynamic quorum with this node as its only voter.
    #[arg(short, long, conflicts_with_all = ["no_initial_controllers", "initial_controllers"])]
    standalone: bool,
    /// Join an existing dynamic quorum.
    #[arg(short = 'N', long, conflicts_with = "initial_controllers")]
    no_initial_controllers: bool,
    /// Create a dynamic quorum of these voters. Pass the same list to each of them.
    #[arg(short = 'I', long, value_name = "ID@HOST:PORT:DIRECTORY_ID,...")]
    initial_controllers: Option<String>,
    /// Start with this SCRAM credential, such as SCRAM-SHA-512=[name=admin,password=secret]. May be repeated. Pass the same credentials to every controller.
    #[arg(short = 'S', long, value_name = "MECHANISM=[name=USER,password=PASSWORD]")]
    add_scram: Vec<String>,
}

/// Let Kafka start again on a stopped node that Milena has adopted, if Kafka would find all of its records.
#[derive(Debug, clap::Args)]
struct DowngradeArguments {
    /// The node's properties file, as for `milena server`.
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// The program that will start.
    #[arg(long, value_name = "PROGRAM", value_parser = ["kafka"])]
    to: String,
}

/// Describe the data directories of a node. For Kafka's directories, show what startup would adopt, or why it cannot.
#[derive(Debug, clap::Args)]
struct InfoArguments {
    /// The node's properties file, as for `milena server`.
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
}

/// Print the feature levels of a Kafka release.
#[derive(Debug, clap::Args)]
struct MappingArguments {
    /// The release, such as 4.2 or 4.2-IV1 [default: the newest].
    #[arg(short, long, value_name = "VERSION")]
    release_version: Option<String>,
}

/// Print the dependencies of feature levels.
#[derive(Debug, clap::Args)]
struct DependenciesArguments {
    /// A level of a feature. May be repeated.
    #[arg(short, long, value_name = "NAME=LEVEL", required = true)]
    feature: Vec<String>,
}

/// Does what the words ask for; a failure is told as an error.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let os = Os::real();
    match &arguments.command {
        Command::AllowDowngrade(arguments) => {
            if allow_kafka(&os, &load(&arguments.config)?)? {
                println!("Kafka now accepts this node's meta.properties. Restore its metadata log before you start it.");
            } else {
                println!("Kafka already accepts this node's meta.properties; nothing was changed.");
            }
            Ok(())
        }
        Command::Format(arguments) => format_directories(&os, arguments),
        Command::Info(arguments) => tell(&info(&os, &load(&arguments.config)?)),
        Command::RecoverQuorum(arguments) => crate::recover_quorum::run(&os, arguments),
        Command::RandomUuid => {
            println!("{}", random_uuid(&os));
            Ok(())
        }
        Command::VersionMapping(arguments) => version_mapping(arguments.release_version.as_deref()),
        Command::FeatureDependencies(arguments) => {
            arguments.feature.iter().try_for_each(|pair| parse_feature(pair).and_then(|(name, level)| feature_dependencies(&name, level)))
        }
    }
}

pub(crate) fn load(file: &Path) -> anyhow::Result<BrokerConfig> {
    crate::server::load(Some(file), &[], milena_os::process::environment()).map(|merged| merged.loaded.config)
}

/// Whether startup would format the node's directories itself.
pub(crate) fn is_new_standalone(config: &BrokerConfig) -> bool {
    let is_unformatted = |directory: &PathBuf| Disk::Real.exists(&directory.join("meta.properties")).is_ok_and(|exists| !exists);
    config.is_standalone() && config.log_dirs.iter().chain([&config.metadata_log_dir]).all(is_unformatted)
}

/// Formats the directories as startup would, but with `credentials`.
pub(crate) fn format_standalone(config: &BrokerConfig, credentials: &[(ScramUser, ScramCredential)]) -> anyhow::Result<()> {
    let os = Os::real();
    let ask = Format { cluster_id: random_uuid(&os), ignore_formatted: false, levels: Levels::new(METADATA_VERSION, &[])? };
    format_with_credentials(&os, config, &ask, &InitialQuorum::FromOptions, credentials)?;
    Ok(())
}

/// Formats the directories of a node whose options name the voters.
pub(crate) fn format_unless_formatted(config: &BrokerConfig, cluster_id: &str) -> anyhow::Result<()> {
    let ask = Format { cluster_id: cluster_id.to_owned(), ignore_formatted: true, levels: Levels::new(METADATA_VERSION, &[])? };
    format_with_credentials(&Os::real(), config, &ask, &InitialQuorum::FromOptions, &[])?;
    Ok(())
}

/// No id begins with a dash, or scripts would take it for an option.
pub(crate) fn random_uuid(os: &Os) -> String {
    loop {
        let text = Uuid(os.entropy.uuid()).to_string();
        if !text.starts_with('-') {
            return text;
        }
    }
}

/// Formats as `milena storage format` does with `flags`, and prints nothing.
pub(crate) fn format_with_flags(
    config: &BrokerConfig,
    flags: &[String],
    credentials: &[(ScramUser, ScramCredential)],
) -> anyhow::Result<Report> {
    let parser = <FormatFlags as clap::Args>::augment_args(clap::Command::new("milena storage format").no_binary_name(true));
    let flags = <FormatFlags as clap::FromArgMatches>::from_arg_matches(&parser.try_get_matches_from(flags)?)?;
    Ok(format_as_asked(&Os::real(), config, &flags, credentials)?.report)
}

/// What a format has done.
struct Outcome {
    report: Report,
    levels: Levels,
    quorum: InitialQuorum,
}

fn format_as_asked(
    os: &Os,
    config: &BrokerConfig,
    flags: &FormatFlags,
    credentials: &[(ScramUser, ScramCredential)],
) -> anyhow::Result<Outcome> {
    let added = flags.add_scram.iter().map(|argument| crate::add_scram::parse(os, argument));
    let added = added.collect::<anyhow::Result<Vec<_>>>().map_err(|error| anyhow::anyhow!("--add-scram: {error}"))?;
    let quorum = initial_quorum(config, flags)?;
    let version = flags.release_version.as_deref().map(releases::level_of).transpose()?.unwrap_or(METADATA_VERSION);
    let chosen = flags.feature.iter().map(|pair| parse_feature(pair)).collect::<anyhow::Result<Vec<_>>>()?;
    let levels = Levels::new(version, &chosen)?;
    let ask = Format { cluster_id: flags.cluster_id.clone(), ignore_formatted: flags.ignore_formatted, levels };
    let report = format_with_credentials(os, config, &ask, &quorum, &[credentials, &added].concat())?;
    Ok(Outcome { report, levels: ask.levels, quorum })
}

fn format_directories(os: &Os, arguments: &FormatArguments) -> anyhow::Result<()> {
    let merged = crate::server::load(Some(&arguments.config), &[], milena_os::process::environment())?;
    let credentials = crate::add_scram::of_environment(os, &merged.scram_users)?;
    let Outcome { report, levels, quorum } = format_as_asked(os, &merged.loaded.config, &arguments.flags, &credentials)?;
    let Report { formatted, ignored } = report;
    for path in ignored {
        println!("Skipping unreadable log directory {}.", path.display());
    }
    if formatted.is_empty() {
        println!("All of the log directories are already formatted.");
        return Ok(());
    }
    println!("{}", bootstrap(&levels));
    let version = releases::name_of(levels.metadata_version())?;
    for Formatted { path, holds_metadata } in formatted {
        let kind = match (holds_metadata, matches!(quorum, InitialQuorum::Standalone | InitialQuorum::Voters(_))) {
            (false, _) => "data",
            (true, false) => "metadata",
            (true, true) => "dynamic metadata voter",
        };
        println!("Formatting {kind} directory {} with metadata.version {version}.", path.display());
    }
    Ok(())
}

/// Checks the flags against the options: a static quorum is defined by `controller.quorum.voters` alone, a dynamic one needs a flag.
fn initial_quorum(config: &BrokerConfig, arguments: &FormatFlags) -> anyhow::Result<InitialQuorum> {
    let is_static = !config.raft().voters.is_empty();
    let has_servers = !config.settings.get(CONTROLLER_QUORUM_BOOTSTRAP_SERVERS).is_empty();
    let (flag, quorum) = match &arguments.initial_controllers {
        Some(list) => ("--initial-controllers", InitialQuorum::Voters(parse_voters(list)?)),
        None if arguments.standalone => ("--standalone", InitialQuorum::Standalone),
        None if arguments.no_initial_controllers && !is_static && !has_servers => {
            bail!("--no-initial-controllers: the node has no quorum to join; set controller.quorum.bootstrap.servers")
        }
        None if arguments.no_initial_controllers => return Ok(InitialQuorum::Join),
        None if !is_static && has_servers && config.roles().controller => bail!(
            "the quorum has no initial voter: set controller.quorum.voters, or pass --standalone, --initial-controllers or --no-initial-controllers"
        ),
        None => return Ok(InitialQuorum::FromOptions),
    };
    if is_static {
        bail!(
            "controller.quorum.voters defines a static quorum, but {flag} creates a dynamic one: drop the flag, or replace the option with controller.quorum.bootstrap.servers"
        );
    }
    if !config.roles().controller {
        bail!("{flag} is for controllers, but process.roles does not include controller");
    }
    if let InitialQuorum::Voters(voters) = &quorum {
        if !voters.iter().any(|voter| i32::try_from(voter.id) == Ok(config.node_id)) {
            bail!("{flag} does not name node.id={}; pass --no-initial-controllers for a node that joins later", config.node_id);
        }
        if !has_servers || config.controller_listener().is_none() {
            bail!("{flag} needs controller.quorum.bootstrap.servers and a controller listener");
        }
    }
    Ok(quorum)
}

fn parse_voters(list: &str) -> anyhow::Result<Vec<InitialVoter>> {
    let parse = |text: &str| {
        let (id, rest) = text.trim().split_once('@')?;
        let (address, directory) = rest.rsplit_once(':')?;
        let id = id.parse::<i32>().ok()?.try_into().ok()?;
        Some(InitialVoter { id, address: HostPort::parse(address).ok()?, directory_id: directory.parse::<Uuid>().ok()?.0 })
    };
    let mut voters: Vec<InitialVoter> = vec![];
    for text in list.split(',') {
        let voter = parse(text).with_context(|| format!("--initial-controllers: `{text}` is not ID@HOST:PORT:DIRECTORY_ID"))?;
        if voters.iter().any(|other| other.id == voter.id || other.address == voter.address || other.directory_id == voter.directory_id) {
            bail!("--initial-controllers: `{text}` repeats the id, address or directory id of another voter");
        }
        voters.push(voter);
    }
    Ok(voters)
}

/// The first facts, drawn as Kafka draws them.
fn bootstrap(levels: &Levels) -> String {
    let fact =
        |(name, level): (&str, i16)| format!("ApiMessageAndVersion(FeatureLevelRecord(name='{name}', featureLevel={level}) at version 0)");
    let facts: Vec<String> = levels.in_force().map(fact).collect();
    let version = levels.metadata_version();
    format!("Bootstrap metadata: BootstrapMetadata(records=[{}], metadataVersionLevel={version}, source=format command)", facts.join(", "))
}

fn tell(info: &Info) -> anyhow::Result<()> {
    print!("{}", drawn(info));
    if info.problems.is_empty() { Ok(()) } else { Err(crate::Told.into()) }
}

fn drawn(info: &Info) -> String {
    let list = |title: &str, lines: Vec<String>| match lines.as_slice() {
        [] => String::new(),
        lines => format!("{title}:\n{}\n", lines.iter().map(|line| format!("  {line}\n")).collect::<String>()),
    };
    let plural = |one: &str, many: &str, count: usize| if count == 1 { one.to_owned() } else { many.to_owned() };
    let directories: Vec<String> = info.directories.iter().map(|path| path.display().to_string()).collect();
    let mut text = list(&plural("Found log directory", "Found log directories", directories.len()), directories);
    if let Some(metadata) = &info.metadata {
        let pairs: Vec<String> = metadata.iter().map(|(name, value)| format!("{name}={value}")).collect();
        text.push_str(&format!("Found metadata: {{{}}}\n\n", pairs.join(", ")));
    }
    let carried = info.to_be_carried.as_ref().map(ToString::to_string).unwrap_or_default();
    text.push_str(&list("Found Kafka's data; `milena server` would adopt", carried.lines().map(str::to_owned).collect()));
    text.push_str(&list(&plural("Found problem", "Found problems", info.problems.len()), info.problems.clone()));
    text
}

fn version_mapping(release: Option<&str>) -> anyhow::Result<()> {
    let level = release.map_or(Ok(METADATA_VERSION), releases::level_of)?;
    println!("metadata.version={level} ({})", release.map_or_else(|| releases::name_of(level), Ok)?);
    for (name, level) in releases::feature_levels(level) {
        println!("{name}={level}");
    }
    Ok(())
}

fn feature_dependencies(name: &str, level: i16) -> anyhow::Result<()> {
    if name == "metadata.version" {
        println!("metadata.version={level} ({}) has no dependencies.", releases::name_of(level)?);
        return Ok(());
    }
    match releases::needed_by(name, level)? {
        None => println!("{name}={level} has no dependencies."),
        Some(needed) => println!("{name}={level} requires:\n    metadata.version={needed} ({})", releases::name_of(needed)?),
    }
    Ok(())
}

fn parse_feature(pair: &str) -> anyhow::Result<(String, i16)> {
    let (name, level) = pair.split_once('=').with_context(|| format!("--feature {pair}: expected NAME=LEVEL"))?;
    let level = level.trim().parse().with_context(|| format!("--feature {pair}: level `{level}` is not a 16-bit integer"))?;
    Ok((name.trim().to_owned(), level))
}
