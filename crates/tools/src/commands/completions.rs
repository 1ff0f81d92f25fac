//! `milena completions`.

use crate::catalog;
use crate::context::Context;
use crate::failure::Result;

/// Print a script that makes a shell complete milena's commands and flags.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Example:\n  source <(milena completions bash)")]
pub(crate) struct Arguments {
    /// The shell.
    shell: clap_complete::Shell,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    // The generator panics on a write error, so it does not get standard output.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut catalog::with_tools((context.builtin)()), "milena", &mut script);
    context.write(&script);
    Ok(())
}
