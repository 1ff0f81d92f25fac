//! Child processes that cannot outlive this one. There is no simulated version.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Output, Stdio};

use rustix::process::{Pid, Signal, getpid, getppid, kill_process};

/// Another process of the running program. It is killed when this is dropped, or on Linux when the thread that spawned it ends.
#[derive(Debug)]
pub struct Child(std::process::Child);

impl Child {
    /// Starts the program in `directory` and appends its output to `log`.
    ///
    /// The child has its own process group, so Ctrl-C at the terminal reaches only the parent.
    pub fn spawn(arguments: &[&str], directory: &Path, log: &Path) -> io::Result<Self> {
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        let mut command = this_program(arguments, directory)?;
        command.stdout(log.try_clone()?).stderr(log).process_group(0);
        let parent = getpid();
        let die_with_parent = move || {
            crate::sys::die_with_parent()?;
            // The signal is not sent for a parent that ended before it was requested.
            if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
        };
        // SAFETY: the closure makes two async-signal-safe system calls and does not allocate.
        unsafe { command.pre_exec(die_with_parent) };
        command.spawn().map(Self)
    }

    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// `None` while the child runs.
    pub fn exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.0.try_wait()
    }

    /// Sends SIGTERM, unless the child has exited: its process id may then belong to another process.
    pub fn terminate(&mut self) -> io::Result<()> {
        if self.exit_status()?.is_none() {
            kill_process(Pid::from_child(&self.0), Signal::TERM)?;
        }
        Ok(())
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // These fail only if the child is already gone.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs another process of the running program in `directory` to its end.
pub fn run(arguments: &[&str], directory: &Path) -> io::Result<Output> {
    this_program(arguments, directory)?.output()
}

fn this_program(arguments: &[&str], directory: &Path) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(arguments).current_dir(directory).stdin(Stdio::null());
    Ok(command)
}
