//! What every tool receives: its mode and its standard output.

use std::fmt::{self, Display};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::time::Duration;

use clap::{ArgMatches, FromArgMatches};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::failure::{Failure, Result};

/// Prints a line to standard output. A write error is reported by the next [`Context::flush`].
macro_rules! outln {
    ($context:expr) => { $context.write(b"\n") };
    ($context:expr, $($format:tt)*) => { $context.line(format_args!($($format)*)) };
}

const OUTPUT_BUFFER_BYTES: usize = 64 << 10;
const READER_CHECK_INTERVAL: Duration = Duration::from_millis(200);
const SIGPIPE: u8 = 13;

/// The name that the tool was called by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Kafka,
    Milena,
}

pub(crate) struct Context {
    pub(crate) mode: Mode,
    /// The command as it was typed, such as `kafka-topics` or `milena topics create`.
    pub(crate) program: String,
    /// The action, if it was typed as a verb and not as Kafka's flag.
    pub(crate) verb: Option<&'static str>,
    /// Creates the binary's own commands, such as `server`.
    pub(crate) builtin: fn() -> clap::Command,
    /// The value of `--profile`.
    pub(crate) profile: Option<String>,
    /// The values of `-X`, in the tools that have no `--command-property`.
    pub(crate) client_options: Vec<String>,
    /// Whether the command destroys something, and has yet to name the cluster.
    pub(crate) announces_target: bool,
    /// Whether warnings are dropped.
    pub(crate) is_quiet: bool,
    pub(crate) matches: ArgMatches,
    /// Why the tool may have missed something. It continues with the rest, and then fails.
    pub(crate) gaps: Vec<String>,
    out: BufWriter<io::Stdout>,
    write_error: Option<io::Error>,
}

impl Context {
    pub(crate) fn new(mode: Mode, program: String, builtin: fn() -> clap::Command) -> Self {
        let out = BufWriter::with_capacity(OUTPUT_BUFFER_BYTES, io::stdout());
        Self {
            mode,
            program,
            verb: None,
            builtin,
            profile: None,
            client_options: Vec::new(),
            announces_target: false,
            is_quiet: false,
            matches: ArgMatches::default(),
            gaps: Vec::new(),
            out,
            write_error: None,
        }
    }

    /// The flags that `syntax::extend` has added. Under Kafka's names they have their defaults.
    pub(crate) fn extension<T: FromArgMatches + Default>(&self) -> Result<T> {
        match self.mode {
            Mode::Kafka => Ok(T::default()),
            Mode::Milena => T::from_arg_matches(&self.matches).map_err(|error| Failure::Usage(error.to_string())),
        }
    }

    /// Whether a person reads the output, so that it need not have Kafka's layout: a verb was typed, and the output is not redirected.
    pub(crate) fn is_for_person(&self) -> bool {
        self.verb.is_some() && io::stdout().is_terminal()
    }

    /// The value of the option `name`, with a unit such as `7d` converted unless the tool runs under Kafka's name.
    pub(crate) fn option_value(&self, name: &str, value: &str) -> String {
        if self.mode == Mode::Milena { crate::units::expand(name, value) } else { value.to_owned() }
    }

    /// Runs `wait` unless the reader of standard output exits first, as `head` does. An idle tool has no write that could fail.
    pub(crate) async fn unless_unread<T>(&self, wait: impl Future<Output = T>) -> Result<T> {
        let closed = async {
            loop {
                tokio::time::sleep(READER_CHECK_INTERVAL).await;
                if self.check_reader().is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            done = wait => Ok(done),
            () = closed, if self.mode == Mode::Milena => Err(Failure::Signal(SIGPIPE)),
        }
    }

    /// Fails if the reader of standard output has exited.
    pub(crate) fn check_reader(&self) -> Result<()> {
        let mut polled = [PollFd::new(self.out.get_ref(), PollFlags::OUT)];
        let is_polled = poll(&mut polled, Some(&Timespec::default())).is_ok();
        if is_polled && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) { Err(Failure::Signal(SIGPIPE)) } else { Ok(()) }
    }

    pub(crate) fn line(&mut self, text: fmt::Arguments<'_>) {
        if self.write_error.is_none() {
            self.write_error = writeln!(self.out, "{text}").err();
        }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) {
        if self.write_error.is_none() {
            self.write_error = self.out.write_all(bytes).err();
        }
    }

    pub(crate) fn json(&mut self, value: &serde_json::Value) {
        outln!(self, "{value:#}");
    }

    /// Fails if anything printed so far did not reach standard output.
    pub(crate) fn flush(&mut self) -> Result<()> {
        if self.write_error.is_none() {
            self.write_error = self.out.flush().err();
        }
        self.check_output()
    }

    /// Like [`Context::flush`], but ignores what is still buffered.
    pub(crate) fn check_output(&self) -> Result<()> {
        self.write_error.as_ref().map_or(Ok(()), |error| Err(Failure::Output(error.kind(), error.to_string())))
    }

    /// Prints a line to standard error, after everything printed so far.
    pub(crate) fn note(&mut self, text: impl Display) {
        // An error is kept for the next flush. If standard error fails too, there is nowhere to report it.
        let _ = self.flush();
        let _ = writeln!(io::stderr(), "{text}");
    }

    /// Asks on standard error. `None` unless a person can both see the question and answer it.
    pub(crate) fn confirm(&mut self, question: impl Display) -> Option<bool> {
        if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return None;
        }
        self.note(format!("{question} (y/n)"));
        let mut answer = String::new();
        Some(io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
    }

    pub(crate) fn warn(&mut self, text: impl Display) {
        if !self.is_quiet {
            self.note(format!("{}: warning: {text}", self.program));
        }
    }

    pub(crate) fn error(&mut self, text: impl Display) {
        self.note(format!("{}: {text}", self.program));
    }

    /// Reports a problem that does not end the tool, and that Kafka's tool prints to standard output.
    pub(crate) fn problem(&mut self, text: impl Display) {
        match self.mode {
            Mode::Kafka => outln!(self, "{text}"),
            Mode::Milena => self.note(text.to_string().trim_start()),
        }
    }

    /// The text of a client error. Under Kafka's names it starts with the Java exception, which scripts search for.
    pub(crate) fn explain(&self, error: &milena_client::Error) -> String {
        match crate::failure::exception(error).filter(|_| self.mode == Mode::Kafka) {
            Some(exception) => format!("org.apache.kafka.common.errors.{exception}: {error}"),
            None => error.to_string(),
        }
    }
}
