//! `milena server-stop`, `kafka-server-stop`.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use milena_config::sources::parse_file;
use milena_support::CollectByInsert;
use rustix::process::{Pid, Signal, kill_process};

use super::install_links::this_binary;
use crate::catalog::SERVER_START;
use crate::context::Context;
use crate::dispatch::kafka_invocation;
use crate::failure::{Failure, Result, rejected};

/// Send SIGTERM to the servers on this machine that run this binary. It does not wait for them to exit.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    /// Only the server whose node.id is set to this.
    #[arg(long, value_name = "ID")]
    node_id: Option<i32>,
    /// Only servers whose process.roles is set to exactly this, such as broker or broker,controller.
    #[arg(long, value_name = "ROLES")]
    process_role: Option<String>,
}

/// A running `milena server`.
struct Server {
    pid: Pid,
    /// Its directory in /proc.
    directory: PathBuf,
    arguments: clap::ArgMatches,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let binary = this_binary()?;
    let processes = fs::read_dir("/proc").map_err(|error| Failure::Setup(format!("cannot list processes: {error}")))?;
    let mut servers: Vec<Server> = processes.flatten().filter_map(|entry| Server::at(entry.path(), &binary, context.builtin)).collect();
    let roles = |text: &str| text.split(',').map(|role| role.trim().to_owned()).collect_by_insert::<std::collections::BTreeSet<_>>();
    servers.retain(|server| {
        arguments.node_id.is_none_or(|id| server.option("node.id").or_else(|| server.option("broker.id")) == Some(id.to_string()))
            && arguments
                .process_role
                .as_deref()
                .is_none_or(|wanted| server.option("process.roles").is_some_and(|it| roles(&it) == roles(wanted)))
    });
    if servers.is_empty() {
        return rejected(format!("no matching server runs {}", binary.display()));
    }
    let stop =
        |Server { pid, .. }| Some(format!("cannot stop process {}: {}", pid.as_raw_nonzero(), kill_process(pid, Signal::TERM).err()?));
    let failures: Vec<String> = servers.into_iter().filter_map(stop).collect();
    if failures.is_empty() { Ok(()) } else { rejected(failures.join("; ")) }
}

impl Server {
    fn at(directory: PathBuf, binary: &Path, builtin: fn() -> clap::Command) -> Option<Self> {
        let pid = Pid::from_raw(directory.file_name()?.to_str()?.parse().ok()?)?;
        let executable = fs::read_link(directory.join("exe")).ok()?.into_os_string();
        // The kernel adds the suffix once an upgrade has replaced the file.
        if executable.as_bytes().strip_suffix(b" (deleted)").unwrap_or(executable.as_bytes()) != binary.as_os_str().as_bytes() {
            return None;
        }
        // A container may have its own binary at the same path.
        let namespace = |process: &Path| fs::read_link(process.join("ns/pid")).ok();
        if namespace(&directory) != namespace(Path::new("/proc/self")) {
            return None;
        }
        let mut words = nul_separated(&directory.join("cmdline"));
        if let Some((name, rest)) = kafka_invocation(&words) {
            words = (name == SERVER_START).then(|| [&["milena".into(), "server".into()], rest].concat())?;
        }
        let (name, arguments) = builtin().try_get_matches_from(words).ok()?.remove_subcommand()?;
        (name == "server").then_some(Self { pid, directory, arguments })
    }

    /// An option's value, in the server's order of precedence. Defaults are not considered.
    fn option(&self, name: &str) -> Option<String> {
        let value_in = |pairs: Vec<&OsStr>, name: &str| {
            pairs.iter().rev().find_map(|pair| Some(pair.to_str()?.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        let environment = nul_separated(&self.directory.join("environ"));
        let variable = |prefix: &str| {
            value_in(environment.iter().map(OsString::as_os_str).collect(), &format!("{prefix}{}", name.to_uppercase().replace('.', "_")))
        };
        let in_file = || {
            // Only a regular file: reading the server's /dev/stdin or a named pipe could block.
            let path = Some(self.directory.join("cwd").join(self.arguments.get_raw("file")?.next()?)).filter(|path| path.is_file())?;
            Some(parse_file(&fs::read(path).ok()?, &mut Vec::new()).ok()?.get(name)?.to_owned())
        };
        let value = value_in(self.arguments.get_raw("overrides").into_iter().flatten().collect(), name);
        let value =
            value.or_else(|| variable("MILENA_")).or_else(in_file).or_else(|| variable("KAFKA_CFG_")).or_else(|| variable("KAFKA_"));
        value.map(|value| value.trim().to_owned())
    }
}

fn nul_separated(path: &Path) -> Vec<OsString> {
    let bytes = fs::read(path).unwrap_or_default();
    bytes.strip_suffix(b"\0").unwrap_or(&bytes).split(|byte| *byte == 0).map(|word| OsStr::from_bytes(word).to_owned()).collect()
}
