//! The load generator.
//!
//!     milena-bench application ...   sends the loads of `tests/system/cluster/everyday`; see `application`
//!     milena-bench train FILE        exercises a broker for profile-guided optimization; see `train`

mod application;
mod train;

use std::process::ExitCode;

use anyhow::{Result, bail};

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("milena-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["application", arguments @ ..] => application::run(arguments),
        ["train", milena] => train::run(milena.as_ref()),
        _ => bail!("usage: milena-bench application ... | milena-bench train FILE"),
    }
}
