//! Replaces `serve` in a build without the feature `registry`.

use milena_broker::server::Server;
use milena_config::BrokerConfig;

use super::Arguments;
use crate::missing_feature;

/// Has no values in this build.
pub(crate) enum Pending {}

pub(crate) fn run(_: &Arguments) -> anyhow::Result<()> {
    Err(missing_feature("registry"))
}

pub(crate) fn check(config: &BrokerConfig) -> anyhow::Result<()> {
    if milena_config::registry::is_enabled(&config.settings) { Err(missing_feature("registry")) } else { Ok(()) }
}

pub(crate) fn bind(config: &BrokerConfig) -> anyhow::Result<Option<Pending>> {
    check(config).map(|()| None)
}

impl Pending {
    pub(crate) fn url(&self) -> String {
        match *self {}
    }

    pub(crate) fn drain(&self) -> std::future::Ready<()> {
        match *self {}
    }

    pub(crate) fn start(self, _: &BrokerConfig, _: &Server) -> anyhow::Result<()> {
        match self {}
    }
}
