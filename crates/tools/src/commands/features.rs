//! `milena features`, `kafka-features`.

use std::collections::BTreeMap;

use milena_client::admin::{Admin, FeatureUpdate, FeatureUpgradeType};
use milena_config::releases::{self, NotKnown};
use milena_protocol::ErrorCode;
use milena_support::CollectByInsert;
use serde_json::json;

use crate::arguments::Output;
use crate::connect::ControllerConnection;
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result, rejected, usage};

const METADATA_VERSION: &str = "metadata.version";
const KRAFT_VERSION: &str = "kraft.version";

type Levels = BTreeMap<String, i16>;

/// Describe, upgrade or downgrade the cluster's feature levels.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ControllerConnection,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Print the supported and finalized level of each feature.
    Describe {
        /// Query this node instead of an arbitrary one.
        #[arg(long, value_name = "ID")]
        node_id: Option<i32>,
        #[command(flatten)]
        output: Output,
    },
    /// Raise feature levels. Without a target, `milena features` raises them to those of the newest release.
    Upgrade(Targets),
    /// Lower feature levels.
    Downgrade {
        #[command(flatten)]
        targets: Targets,
        /// Allow a downgrade that may lose metadata.
        #[arg(long = "unsafe")]
        lossy: bool,
    },
    /// Set features to level 0.
    Disable {
        /// A feature. May be repeated.
        #[arg(long, value_name = "NAME", required = true)]
        feature: Vec<String>,
        /// Allow it even if metadata may be lost.
        #[arg(long = "unsafe")]
        lossy: bool,
        /// Only check whether it would succeed.
        #[arg(long)]
        dry_run: bool,
    },
    /// Print the feature levels of a Kafka release.
    VersionMapping {
        /// The release, such as 4.2 or 4.2-IV1 [default: the newest].
        #[arg(long, value_name = "VERSION")]
        release_version: Option<String>,
    },
    /// Print what feature levels depend on.
    FeatureDependencies {
        /// A level of a feature. May be repeated.
        #[arg(long, value_name = "NAME=LEVEL", required = true, value_parser = feature_level)]
        feature: Vec<(String, i16)>,
    },
}

#[derive(Debug, clap::Args)]
struct Targets {
    /// Take the levels of all features from this release, such as 4.2 or 4.2-IV1.
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["metadata", "feature"])]
    release_version: Option<String>,
    /// A level of a feature. May be repeated.
    #[arg(long, value_name = "NAME=LEVEL", value_parser = feature_level)]
    feature: Vec<(String, i16)>,
    #[arg(long, hide = true)]
    metadata: Option<String>,
    /// Only check whether it would succeed.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Verb {
    Upgrade,
    Downgrade,
    Disable,
}

impl From<NotKnown> for Failure {
    fn from(error: NotKnown) -> Self {
        Self::Rejected(error.to_string())
    }
}

pub(crate) async fn run(Arguments { connection, command }: Arguments, context: &mut Context) -> Result<()> {
    let downgrade = |lossy| if lossy { FeatureUpgradeType::UnsafeDowngrade } else { FeatureUpgradeType::SafeDowngrade };
    if matches!(command, Command::VersionMapping { .. } | Command::FeatureDependencies { .. })
        && (connection.brokers.bootstrap_server.is_some() || connection.bootstrap_controller.is_some())
    {
        context.warn("this subcommand prints a built-in table of Kafka's releases, and does not contact the cluster");
    }
    let is_release_upgrade = matches!(&command, Command::Upgrade(targets) if targets.feature.is_empty() && targets.metadata.is_none());
    let (verb, kind, mut levels, dry_run) = match command {
        Command::Describe { node_id, output } => return describe(&connection.admin(context).await?, node_id, &output, context).await,
        Command::VersionMapping { release_version } => return version_mapping(release_version.as_deref(), context),
        Command::FeatureDependencies { feature } => {
            return feature.iter().try_for_each(|(name, level)| dependencies(name, *level, context));
        }
        Command::Upgrade(targets) => (Verb::Upgrade, FeatureUpgradeType::Upgrade, targets.levels(Verb::Upgrade, context)?, targets.dry_run),
        Command::Downgrade { targets, lossy } => {
            (Verb::Downgrade, downgrade(lossy), targets.levels(Verb::Downgrade, context)?, targets.dry_run)
        }
        Command::Disable { feature, lossy, dry_run } => {
            (Verb::Disable, downgrade(lossy), feature.into_iter().map(|name| (name, 0)).collect_by_insert(), dry_run)
        }
    };
    let admin = connection.admin(context).await?;
    // A static quorum refuses this feature. That must not hold back the others.
    if let Some(&level) = levels.get(KRAFT_VERSION).filter(|_| is_release_upgrade)
        && let Err(error) = admin.validate_features(&[FeatureUpdate::new(KRAFT_VERSION, level, kind)]).await
        && matches!(error.code(), Some(ErrorCode::InvalidUpdateVersion | ErrorCode::FeatureUpdateFailed))
    {
        context.warn(format!("leaving {KRAFT_VERSION} as it is: {error}"));
        levels.remove(KRAFT_VERSION);
    }
    let updates: Vec<FeatureUpdate> = levels.iter().map(|(name, level)| FeatureUpdate::new(name, *level, kind)).collect();
    let result = if dry_run { admin.validate_features(&updates).await } else { admin.update_features(&updates).await };
    let word = match verb {
        Verb::Upgrade => "upgrade",
        Verb::Downgrade => "downgrade",
        Verb::Disable => "disable",
    };
    for (name, level) in &levels {
        let to = if verb == Verb::Disable { String::new() } else { format!(" to {level}") };
        match &result {
            Ok(()) => outln!(context, "{name} {} {word}d{to}.", if dry_run { "can be" } else { "was" }),
            Err(error) => context.problem(format!("{} not {word} {name}{to}. {error}", if dry_run { "Can" } else { "Could" })),
        }
    }
    result.or_else(|_| rejected("the update failed"))
}

impl Targets {
    fn levels(&self, verb: Verb, context: &mut Context) -> Result<Levels> {
        let mut levels = Levels::new();
        let has_no_target = verb == Verb::Upgrade && context.mode == Mode::Milena && self.feature.is_empty() && self.metadata.is_none();
        if let Some(release) = self.release_version.as_deref().or(releases::names().last().filter(|_| has_no_target)) {
            let metadata = releases::level_of(release)?;
            let features = releases::feature_levels(metadata).filter(|(_, level)| *level > 0 || verb == Verb::Downgrade);
            levels.extend(features.chain([(METADATA_VERSION, metadata)]).map(|(name, level)| (name.to_owned(), level)));
        }
        if let Some(release) = &self.metadata {
            context.warn("--metadata is deprecated; use --release-version, or --feature metadata.version=LEVEL");
            levels.insert(METADATA_VERSION.to_owned(), releases::level_of(release)?);
        }
        for (name, level) in &self.feature {
            if levels.insert(name.clone(), *level).is_some() {
                return usage(format!("{name} is given more than once"));
            }
        }
        if levels.is_empty() { usage("--feature or --release-version is required") } else { Ok(levels) }
    }
}

fn feature_level(text: &str) -> std::result::Result<(String, i16), String> {
    let (name, level) = crate::arguments::pair(text)?;
    Ok((name, level.trim().parse().map_err(|_| format!("'{level}' is not a 16-bit integer"))?))
}

async fn describe(admin: &Admin, node: Option<i32>, output: &Output, context: &mut Context) -> Result<()> {
    let features = admin.describe_features(node).await?;
    let rows = features
        .supported
        .iter()
        .map(|(name, range)| (name, [*range.start(), *range.end(), features.finalized.get(name).copied().unwrap_or(0)]));
    if output.is_json() {
        context.json(
            &rows
                .map(|(name, [min, max, level])| json!({"feature": name, "min": min, "max": max, "level": level, "epoch": features.epoch}))
                .collect(),
        );
        return Ok(());
    }
    let epoch = crate::table::or_dash(features.epoch);
    for (name, levels) in rows {
        let [min, max, level] = levels.map(|level| match name.as_str() {
            METADATA_VERSION => releases::name_of(level).map_or_else(|_| format!("UNKNOWN {level}"), str::to_owned),
            _ => level.to_string(),
        });
        outln!(
            context,
            "Feature: {name:40}  SupportedMinVersion: {min:15}  SupportedMaxVersion: {max:15}  FinalizedVersionLevel: {level:15}  Epoch: {epoch}"
        );
    }
    Ok(())
}

fn version_mapping(release: Option<&str>, context: &mut Context) -> Result<()> {
    let release = release.or(releases::names().last()).expect("the table of releases is not empty");
    let metadata = releases::level_of(release)?;
    outln!(context, "{METADATA_VERSION}={metadata} ({release})");
    releases::feature_levels(metadata).for_each(|(name, level)| outln!(context, "{name}={level}"));
    Ok(())
}

fn dependencies(name: &str, level: i16, context: &mut Context) -> Result<()> {
    if name == METADATA_VERSION {
        outln!(context, "{name}={level} ({}) has no dependencies.", releases::name_of(level)?);
        return Ok(());
    }
    match releases::needed_by(name, level)? {
        None => outln!(context, "{name}={level} has no dependencies."),
        Some(needed) => outln!(context, "{name}={level} requires:\n    {METADATA_VERSION}={needed} ({})", releases::name_of(needed)?),
    }
    Ok(())
}
