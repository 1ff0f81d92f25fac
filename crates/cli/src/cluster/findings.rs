//! What `status` and `can-stop` share: the timeout, the `--output` option and printing findings.

use std::time::Duration;

use milena_admin::health::{Finding, Severity};

/// Short, because these commands are used while parts of the cluster are down.
pub(super) const TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    #[default]
    Text,
    Json,
}

/// Prints each finding, with its remedy on the next line.
pub(super) fn print<'a>(findings: impl IntoIterator<Item = &'a Finding>) {
    let mut findings = findings.into_iter().peekable();
    while let Some(finding) = findings.next() {
        let label = match finding.severity {
            Severity::Problem => "Problem",
            Severity::Warning => "Warning",
            _ => "Unknown",
        };
        println!("{label}: {}", finding.message);
        if findings.peek().is_none_or(|next| next.remedy != finding.remedy) {
            println!("  {}", finding.remedy);
        }
    }
}
