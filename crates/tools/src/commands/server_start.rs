//! `-daemon` of `kafka-server-start` and the Connect scripts. Without that flag, `dispatch` continues with the binary's own command.

use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::install_links::this_binary;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::files;

/// Starts `words`, a `milena` command line, in the background. Its log goes to the file `log` in `$LOG_DIR`, as Kafka's does.
pub(crate) fn daemon(context: &mut Context, words: &[OsString], log: &str) -> Result<()> {
    let directory = std::env::var_os("LOG_DIR").map_or_else(|| PathBuf::from("logs"), PathBuf::from);
    let path = directory.join(log);
    let open = || File::options().create(true).append(true).open(&path).map_err(|error| files::invalid(&path, error));
    fs::create_dir_all(&directory).map_err(|error| files::invalid(&directory, error))?;
    let mut command = Command::new(this_binary()?);
    // In a process group of its own, the terminal's signals do not reach it.
    command.args(&words[1..]).stdin(Stdio::null()).stdout(open()?).stderr(open()?).process_group(0);
    let process = command.spawn().map_err(|error| Failure::Setup(format!("cannot start the process: {error}")))?;
    context.note(format!("started process {}; its log is {}", process.id(), path.display()));
    Ok(())
}
