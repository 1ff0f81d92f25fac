//! The entry points of one tool.

use std::pin::Pin;

use clap::{ArgMatches, Command};

use crate::context::Context;
use crate::failure::Result;

pub type Running<'a> = Pin<Box<dyn Future<Output = Result<()>> + 'a>>;

/// A tool's parser, and the function that runs it. The crate that creates it compiles the tool, at its own optimization level.
pub struct Program {
    pub command: fn() -> Command,
    pub run: for<'a> fn(&'a ArgMatches, &'a mut Context) -> Running<'a>,
}

/// The [`Program`] of a module that has `Arguments` and `run`.
#[macro_export]
macro_rules! program {
    ($($module:ident)::+) => {
        $crate::program::Program {
            command: <$($module)::+::Arguments as clap::CommandFactory>::command,
            run: |matches, context| {
                Box::pin(async move {
                    let arguments = clap::FromArgMatches::from_arg_matches(matches);
                    $($module)::+::run(arguments.map_err(|error| $crate::failure::Failure::Usage(error.to_string()))?, context).await
                })
            },
        }
    };
}
