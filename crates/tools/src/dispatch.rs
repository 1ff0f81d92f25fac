//! Chooses a tool by the program's name or by the subcommand, and runs it.

use std::ffi::OsString;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::ExitCode;

use clap::Command;
use clap::error::ErrorKind;

use crate::catalog::{self, CONNECT, Help, SERVER_START, STORAGE, TOOLS, Tool};
use crate::commands::server_start;
use crate::context::{Context, Mode};
use crate::failure::{Failure, Report, Result};
use crate::syntax::words::Rewritten;
use crate::{syntax, time};

/// Scripts read the first word to learn which flags exist.
const KAFKA_VERSION: &str = concat!("4.3.1 (Milena ", env!("CARGO_PKG_VERSION"), ")");

const HELP_ALL: &str = "--help-all";

/// A command line for one of the binary's own commands.
#[derive(Debug)]
pub struct Builtin {
    pub words: Vec<OsString>,
    mode: Mode,
}

impl Builtin {
    /// Reports a failed write to standard output as the tools do.
    pub fn report_output_error(&self, error: &std::io::Error) -> ExitCode {
        // A reader that has seen enough, such as `head`, needs no message. Standard error may be closed too.
        if error.kind() != std::io::ErrorKind::BrokenPipe {
            let _ = writeln!(std::io::stderr(), "milena: {}", Failure::Output(error.kind(), error.to_string()));
        }
        ExitCode::from(crate::failure::output_exit_code(error.kind(), self.mode))
    }
}

/// Runs the tool that `words`, the whole command line, names. `builtin` creates the parser of the binary's own commands.
///
/// Returns `Break` with the exit code if the command line has been handled, and otherwise `Continue` with a command line for `builtin`.
pub fn dispatch(words: Vec<OsString>, builtin: fn() -> Command) -> ControlFlow<ExitCode, Builtin> {
    if let Some((name, rest)) = kafka_invocation(&words) {
        let context = Context::new(Mode::Kafka, name.to_owned(), builtin);
        return match TOOLS.iter().find(|tool| tool.kafka_name == Some(name)) {
            Some(tool) => {
                let parser = tool.parser(name).infer_long_args(true);
                let arguments = syntax::words::with_double_dashes(&parser, rest);
                ControlFlow::Break(run(tool, parser, &arguments, context))
            }
            None => to_builtin(name, rest, context),
        };
    }
    let words = syntax::words::with_help_flag(words);
    let typed = syntax::words::typed_command(&words);
    let mut words = syntax::words::route(words);
    let help_all = words.iter_mut().take_while(|word| *word != "--").find(|word| *word == HELP_ALL).map(|word| *word = "--help".into());
    if let Some(advice) = syntax::foreign::advice(&words) {
        let context = Context::new(Mode::Milena, "milena".to_owned(), builtin);
        return ControlFlow::Break(finish(Err(Failure::Usage(advice.to_owned())), Report::Stderr, context));
    }
    let subcommand = words.get(1).and_then(|word| word.to_str()).unwrap_or_default();
    // A broker's startup does not pay for building the tools' parsers.
    if subcommand == "server" {
        return ControlFlow::Continue(Builtin { words, mode: Mode::Milena });
    }
    if let Some(tool) = TOOLS.iter().find(|tool| tool.name == subcommand || tool.alias() == Some(subcommand)) {
        let parser = tool.milena_parser().version(catalog::version_of(&builtin()));
        let shared = builtin().find_subcommand(tool.name).is_some();
        if !shared || words.get(2).is_some_and(|word| parser.find_subcommand(word).is_some()) {
            let mut context = Context::new(Mode::Milena, format!("milena {}", tool.name), builtin);
            let Rewritten { words, verb } = match syntax::words::rewrite(tool.name, &parser, &words[2..]) {
                Ok(rewritten) => rewritten,
                Err(error) => return ControlFlow::Break(parse_failure(&error, tool.help, context)),
            };
            context.verb = if typed[1] == "seek" && tool.name == "consumer-groups" { Some("seek") } else { verb };
            context.program = program_name(tool, &parser, &typed, context.verb);
            let parser =
                if help_all.is_some() { parser } else { syntax::pages::shorten(tool.name, context.verb, &context.program, parser) };
            return ControlFlow::Break(run(tool, parser, &words, context));
        }
    }
    syntax::words::convert_builtin_units(builtin(), &mut words);
    let root = catalog::with_tools(builtin());
    match (if help_all.is_some() { syntax::help::grouped(root) } else { root }).try_get_matches_from(&words) {
        Ok(_) => ControlFlow::Continue(Builtin { words, mode: Mode::Milena }),
        Err(error) => ControlFlow::Break(parse_failure(&error, Help::Succeeds, Context::new(Mode::Milena, "milena".to_owned(), builtin))),
    }
}

/// The command as it was typed, for help and errors. The parser adds the name of a subcommand.
fn program_name(tool: &Tool, parser: &Command, [first, second]: &[String; 2], verb: Option<&str>) -> String {
    match verb {
        Some(verb) if second.starts_with('-') => format!("milena {first} {verb}"),
        Some(_) => format!("milena {first} {second}"),
        None if second == tool.name && first.starts_with("topic") => format!("milena {first} {second}"),
        // `topics deleted` stands for a subcommand of another name.
        None if parser.has_subcommands() && parser.find_subcommand(second).is_none() => format!("milena {}", tool.name),
        None => format!("milena {first}"),
    }
}

/// The Kafka name in the program's name or in the first argument, and the arguments after it.
pub(crate) fn kafka_invocation(words: &[OsString]) -> Option<(&'static str, &[OsString])> {
    words.iter().take(2).enumerate().find_map(|(index, word)| {
        let word = if index == 0 { Path::new(word).file_name()? } else { word }.to_str()?;
        let name = catalog::kafka_names().find(|name| *name == word.strip_suffix(".sh").unwrap_or(word))?;
        // `milena connect-standalone` is a subcommand, with a subcommand's exit codes.
        (index == 0 || !CONNECT.contains(&word)).then(|| (name, &words[index + 1..]))
    })
}

fn run(tool: &Tool, parser: Command, arguments: &[OsString], mut context: Context) -> ExitCode {
    let mut parser = parser.bin_name(&context.program).no_binary_name(true);
    let matches = match parser.try_get_matches_from_mut(arguments) {
        Ok(matches) => matches,
        Err(error) => return parse_failure(&error, tool.help, context),
    };
    if context.mode == Mode::Milena {
        if let Some(subcommand) = matches.subcommand_name() {
            context.program = format!("{} {subcommand}", context.program);
        }
        if let Some(ambiguity) = syntax::times(&parser, &matches).iter().find_map(|text| time::ambiguity(text)) {
            return finish(crate::failure::usage(ambiguity), tool.report, context);
        }
    }
    (context.profile, context.matches) = (syntax::profile(&matches), matches.clone());
    context.client_options = syntax::client_options(&matches);
    context.announces_target = context.mode == Mode::Milena && syntax::destroys(tool.name, &matches);
    // The worker keeps heartbeats and signals going while the tool blocks on standard output.
    let result = match tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build() {
        Ok(runtime) => {
            let result = runtime.block_on((tool.run)(&matches, &mut context));
            // A DNS lookup cannot be cancelled, and must not delay the exit.
            runtime.shutdown_background();
            result
        }
        Err(error) => Err(Failure::Setup(format!("cannot start a thread: {error}"))),
    };
    finish(result, tool.report, context)
}

fn finish(result: Result<()>, report: Report, mut context: Context) -> ExitCode {
    let gaps = std::mem::take(&mut context.gaps);
    gaps.iter().for_each(|gap| context.error(gap));
    let result = result.and_then(|()| if gaps.is_empty() { Ok(()) } else { Err(Failure::Partial("the result is incomplete".to_owned())) });
    let result = match (result, context.flush()) {
        (Ok(()) | Err(Failure::Partial(_)), Err(unwritten)) => Err(unwritten),
        (result, _) => result,
    };
    result.map_or_else(|failure| ExitCode::from(failure.report(&mut context, report)), |()| ExitCode::SUCCESS)
}

/// Prints the help, the version or a usage error.
fn parse_failure(error: &clap::Error, help: Help, mut context: Context) -> ExitCode {
    let as_kafka = context.mode == Mode::Kafka;
    match error.kind() {
        ErrorKind::DisplayVersion if as_kafka => outln!(context, "{KAFKA_VERSION}"),
        ErrorKind::DisplayVersion | ErrorKind::DisplayHelp if !as_kafka || help == Help::Succeeds => {
            context.write(error.to_string().as_bytes())
        }
        _ => {
            let text = error.to_string();
            // The parser knows a verb only as the flag that it stands for.
            let text = context.verb.map_or_else(|| text.clone(), |verb| text.replace(&format!("'--{verb}'"), &format!("'{verb}'")));
            context.note(text.trim_end());
            return ExitCode::from(if as_kafka { 1 } else { 2 });
        }
    }
    finish(Ok(()), Report::Stderr, context)
}

/// Translates `kafka-server-start`, `kafka-storage` and the Connect scripts to the binary's own commands.
fn to_builtin(name: &str, arguments: &[OsString], mut context: Context) -> ControlFlow<ExitCode, Builtin> {
    assert!(name == SERVER_START || name == STORAGE || CONNECT.contains(&name), "every other Kafka name is a tool");
    let daemon = name != STORAGE && arguments.first().is_some_and(|word| word == "-daemon");
    let arguments = &arguments[usize::from(daemon)..];
    let subcommand = match name {
        SERVER_START => "server",
        STORAGE => "storage",
        connect => connect,
    };
    let words: Vec<OsString> = ["milena".into(), subcommand.into()].into_iter().chain(arguments.iter().cloned()).collect();
    let matches = match (context.builtin)().try_get_matches_from(&words) {
        Ok(matches) => matches,
        Err(error) => return ControlFlow::Break(parse_failure(&error, Help::Succeeds, context)),
    };
    let result = match matches.subcommand_matches("server") {
        Some(server) if !server.contains_id("file") => Err(Failure::Usage("the path of a server.properties file is required".to_owned())),
        Some(server) if server.contains_id("port") => Err(Failure::Usage("--port is a flag of 'milena server'; set listeners".to_owned())),
        Some(_) if daemon => server_start::daemon(&mut context, &words, "kafkaServer.out"),
        None if daemon => server_start::daemon(&mut context, &words, &format!("{name}.out")),
        _ => return ControlFlow::Continue(Builtin { words, mode: Mode::Kafka }),
    };
    ControlFlow::Break(finish(result, Report::Stderr, context))
}
