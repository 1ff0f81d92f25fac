//! `milena install-links`.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::arguments::{join, plural};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::{catalog, files};

/// Create links such as kafka-topics and kafka-topics.sh, under which this binary behaves as Kafka's tools.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    /// Where to create them. It is created if necessary.
    directory: PathBuf,
    /// Replace files and links that have those names.
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(Arguments { directory, force }: Arguments, context: &mut Context) -> Result<()> {
    let binary = this_binary()?;
    fs::create_dir_all(&directory).map_err(|error| files::invalid(&directory, error))?;
    let links: Vec<PathBuf> =
        catalog::kafka_names().flat_map(|name| [directory.join(name), directory.join(format!("{name}.sh"))]).collect();
    let missing: Vec<&PathBuf> = links.iter().filter(|link| fs::canonicalize(link).ok().as_ref() != Some(&binary)).collect();
    // Checked before the first change, so that a directory with Kafka's own scripts is left as it is.
    let taken: Vec<_> = missing.iter().filter(|link| link.symlink_metadata().is_ok()).filter_map(|link| link.file_name()).collect();
    if !taken.is_empty() && !force {
        let names = join(taken.iter().map(|name| name.display()), ", ");
        return rejected(format!("{} already has {names}; choose another directory, or add --force to replace them", directory.display()));
    }
    for link in &missing {
        replace(link, &binary).map_err(|error| files::invalid(link, error))?;
    }
    outln!(context, "Created {} link{} to {} in {}.", missing.len(), plural(missing.len()), binary.display(), directory.display());
    Ok(())
}

pub(super) fn this_binary() -> Result<PathBuf> {
    std::env::current_exe().map_err(|error| Failure::Setup(format!("cannot find the path of this program: {error}")))
}

fn replace(link: &Path, target: &Path) -> io::Result<()> {
    match fs::remove_file(link) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => symlink(target, link),
    }
}
