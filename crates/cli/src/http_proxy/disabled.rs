//! Replaces `serve` in a build without the feature `http-proxy`.

use milena_config::BrokerConfig;

use super::Arguments;
use crate::missing_feature;

/// Has no values in this build.
pub(crate) enum Pending {}

/// Has no values in this build.
pub(crate) enum Running {}

pub(crate) fn run(_: &Arguments) -> anyhow::Result<()> {
    Err(missing_feature("http-proxy"))
}

pub(crate) fn check(config: &BrokerConfig) -> anyhow::Result<()> {
    if milena_config::http_proxy::is_enabled(&config.settings) { Err(missing_feature("http-proxy")) } else { Ok(()) }
}

pub(crate) fn bind(config: &BrokerConfig, _: Option<String>) -> anyhow::Result<Option<Pending>> {
    check(config).map(|()| None)
}

pub(crate) fn bind_beside_nodes(_: u16, _: Option<&str>, _: &[String]) -> anyhow::Result<Pending> {
    Err(missing_feature("http-proxy"))
}

impl Pending {
    pub(crate) fn start_in_node(self, _: &str, _: impl Fn() -> bool) -> anyhow::Result<Running> {
        match self {}
    }

    pub(crate) fn start(self, _: &str) -> anyhow::Result<Running> {
        match self {}
    }
}

impl Running {
    pub(crate) fn url(&self) -> &str {
        match *self {}
    }

    pub(crate) async fn stop(self) {
        match self {}
    }
}
