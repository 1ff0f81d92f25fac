//! `--profile` and `-X` of the commands that serve: `console`, `registry` and `http-proxy`. A service ignores the selected profile and the
//! environment, so that what it serves does not change with a user's shell.

use std::collections::BTreeMap;

use anyhow::Context;
use milena_tools::Target;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct ServiceOptions {
    /// Connect with this saved profile.
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// One option of those that --command-config takes. May be repeated.
    #[arg(short = 'X', value_name = "NAME=VALUE")]
    pairs: Vec<String>,
}

#[cfg_attr(
    not(all(feature = "console", feature = "registry")),
    allow(dead_code, reason = "a build without a service still parses its flags")
)]
impl ServiceOptions {
    /// The profile's options, which the command's file overrides.
    pub(crate) fn of_profile(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let Some(profile) = &self.profile else { return Ok(BTreeMap::new()) };
        Ok(Target::new(Some(profile), None, None).options()?.0)
    }

    /// The values of `-X`, which override the file.
    pub(crate) fn pairs(&self) -> anyhow::Result<Vec<(&str, &str)>> {
        self.pairs.iter().map(|pair| pair.split_once('=').context("-X expects NAME=VALUE")).collect()
    }
}
