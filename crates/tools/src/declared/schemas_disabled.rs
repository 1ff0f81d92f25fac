//! Replaces `schema_plan` in a build without the feature `schemas`.

use std::path::Path;

use super::schemas::DeclaredSchemas;
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::{Result, usage};
use crate::schemas::Address;

const REFUSAL: &str = "this build lacks the Cargo feature `registry`, which schemas need";

/// Is always empty in this build.
#[derive(Default)]
pub(crate) struct SchemaPlan {
    pub(crate) changes: Vec<String>,
    pub(crate) problems: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl SchemaPlan {
    pub(crate) async fn new(declared: &DeclaredSchemas, _: &Address, _: &Settings, _: &mut Context) -> Result<Self> {
        if declared.is_empty() { Ok(Self::default()) } else { usage(REFUSAL) }
    }

    pub(crate) fn execute(&self) -> Result<()> {
        assert!(self.changes.is_empty());
        Ok(())
    }
}

pub(crate) async fn export(_: &Path, _: &Address, _: &Settings, _: &mut Context) -> Result<Vec<String>> {
    usage(REFUSAL)
}
