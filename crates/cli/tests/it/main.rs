//! The binary as a person or a script meets it: words in, exit code and text out.

mod cluster;
mod configuration;
mod copy;
mod life;
mod refusals;
mod security;
mod storage;
mod tools;

use std::process::{Command, Output, Stdio};

/// A command that sees neither the developer's profiles nor variables such as `MILENA_LOG_DIRS`, which could lead it to real data.
fn isolated(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env("XDG_CONFIG_HOME", env!("CARGO_TARGET_TMPDIR")).current_dir(env!("CARGO_TARGET_TMPDIR"));
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("MILENA_") || name.starts_with("KAFKA_")) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs `milena` with these words until it ends by itself.
fn milena(words: &[&str]) -> Output {
    isolated(env!("CARGO_BIN_EXE_milena")).args(words).stdin(Stdio::null()).output().expect("the binary was built for this test")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
