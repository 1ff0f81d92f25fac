//! A connection to MySQL or MariaDB, for both sources and the sink.

use std::any::Any;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use milena_connect_api::{Error, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, IoError, OptsBuilder, SslOpts};

use super::relay;
use crate::endpoint::{Endpoint, KEEPALIVE, TlsMode};
pub(super) use crate::quoting::mysql as quote;

pub(crate) const LOCK_WAIT_TIMEOUT: u16 = 1205;
/// The protocol's limit. An event of the binary log can exceed the server's `max_allowed_packet`.
const MAX_PACKET_BYTES: usize = 1 << 30;
/// The timeouts let a task pause, or wait for its broker, in the middle of a result. A global `sql_select_limit` would end
/// every result early, without an error.
const SESSION: &str = "SET time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION', \
    net_write_timeout = 86400, wait_timeout = 86400, sql_select_limit = 18446744073709551615";

pub(crate) async fn connect(endpoint: &Endpoint) -> Result<Conn> {
    let options = OptsBuilder::default().ip_or_hostname(&endpoint.host).tcp_port(endpoint.port).prefer_socket(false);
    let options = options.user(Some(&endpoint.user)).pass(Some(&endpoint.password)).db_name(endpoint.database.as_ref());
    let options = options.tcp_keepalive(Some(KEEPALIVE)).max_allowed_packet(Some(MAX_PACKET_BYTES)).client_found_rows(true);
    // An unreadable trust store is reported even if the server is down.
    endpoint.trust()?;
    let connecting = async {
        let login = AssertUnwindSafe(log_in(options.stmt_cache_size(128), endpoint)).catch_unwind();
        let mut connection = login.await.map_err(unsupported_login)??;
        connection.query_drop(SESSION).await.map_err(error)?;
        Ok(connection)
    };
    endpoint.connect_within(Box::pin(connecting)).await
}

pub(crate) fn error(error: mysql_async::Error) -> Error {
    match &error {
        mysql_async::Error::Server(reported) => match (reported.code, reported.state.get(..2).unwrap_or_default()) {
            // Disk or table full, too many connections, lock timeout, read-only, interrupted, altered during a snapshot, killed.
            (1021 | 1040 | 1114 | 1205 | 1290 | 1317 | 1412 | 1836 | 1927 | 4031, _) | (_, "08" | "40") => Error::retriable(reported),
            // Truncated, no default, invalid string, failed check, text that the column's character set lacks.
            (1265 | 1364 | 1366 | 3819 | 3854 | 3988, _) | (_, "22" | "23") => Error::data(reported),
            _ => Error::failed(reported),
        },
        mysql_async::Error::Io(IoError::Io(io)) if !milena_security::tls::is_refusal(io) => {
            Error::retriable(io).context("the database connection failed")
        }
        mysql_async::Error::Driver(DriverError::ConnectionClosed) => Error::retriable(error),
        _ => Error::failed(error),
    }
}

async fn log_in(options: OptsBuilder, endpoint: &Endpoint) -> Result<Conn> {
    let tls = match endpoint.tls {
        TlsMode::Disable => None,
        TlsMode::Prefer | TlsMode::Require => Some(SslOpts::default().with_danger_accept_invalid_certs(true)),
        TlsMode::VerifyCa | TlsMode::VerifyFull => return relay::connect(options, endpoint).await,
    };
    match Conn::new(options.clone().ssl_opts(tls)).await {
        Err(mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer)) if endpoint.tls == TlsMode::Prefer => {
            Conn::new(options).await.map_err(error)
        }
        // The driver cannot parse certificates of X.509 version 1. The relay comes second, because it needs a temporary directory.
        Err(mysql_async::Error::Io(IoError::Io(io))) if milena_security::tls::is_refusal(&io) => relay::connect(options, endpoint).await,
        connected => connected.map_err(error),
    }
}

/// The driver panics if the server asks for `ed25519` or `parsec`. Its optional support for them is not enabled, because it drops a
/// trailing zero from the server's random challenge, so that one login in 256 fails.
fn unsupported_login(panic: Box<dyn Any + Send>) -> Error {
    let message = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    let Some(method) = ["ed25519", "parsec"].into_iter().find(|method| message.is_some_and(|message| message.contains(method))) else {
        std::panic::resume_unwind(panic)
    };
    Error::config(format_args!("the authentication method {method} is not supported; use an account with mysql_native_password, and TLS"))
}
