//! Reads a JDBC URL. Messages never quote it, because it may contain a password.

use http::Uri;
use milena_connect_api::{Config, Error, Result};

use super::sql::Dialect;
use crate::endpoint::{Endpoint, TlsMode};

pub(super) fn parse(config: &Config) -> Result<(Dialect, Endpoint)> {
    let invalid = |reason: &str| Error::config(format_args!("invalid connection.url: {reason}"));
    let malformed = || invalid("expected jdbc:postgresql://host:port/database, or the same with mysql or mariadb");
    let uri: Uri = config.string("connection.url")?.strip_prefix("jdbc:").and_then(|url| url.parse().ok()).ok_or_else(malformed)?;
    let (dialect, default_port, roots_parameter) = match uri.scheme_str() {
        Some("postgresql") => (Dialect::Postgres, 5432, "sslrootcert"),
        Some("mysql" | "mariadb") => (Dialect::MySql, 3306, "serverSslCert"),
        _ => return Err(malformed()),
    };
    if !dialect.is_built() {
        return Err(dialect.missing_feature());
    }
    let (host, authority) =
        uri.host().zip(uri.authority()).filter(|(host, _)| !host.is_empty() && !host.contains(',')).ok_or_else(malformed)?;
    let port = match authority.as_str().strip_prefix(host).ok_or_else(malformed)? {
        "" => default_port,
        _ => uri.port_u16().ok_or_else(malformed)?,
    };
    // The database name is decoded as one more parameter.
    let database = uri.path().trim_start_matches('/').replace('+', "%2B").replace('&', "%26");
    let query = format!("database={database}&{}", uri.query().unwrap_or_default());
    let mut endpoint = Endpoint { host: host.trim_matches(['[', ']']).to_owned(), port, ..Endpoint::default() };
    for (name, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
        match name.as_str() {
            "database" => endpoint.database = Some(value).filter(|database| !database.is_empty()),
            "user" => endpoint.user = value,
            "password" => endpoint.password = value,
            "sslmode" | "sslMode" => endpoint.tls = TlsMode::parse(&value).ok_or_else(|| invalid("unknown TLS mode"))?,
            _ if name == roots_parameter => endpoint.roots = Some(value),
            _ => return Err(invalid(&format!("the only supported parameters are user, password, sslmode and {roots_parameter}"))),
        }
    }
    if endpoint.database.is_none() {
        return Err(malformed());
    }
    if endpoint.user.is_empty() || config.get("connection.username").is_some() {
        endpoint.user = config.string("connection.username")?.to_owned();
    }
    endpoint.password = config.exact("connection.password").map_or(endpoint.password, str::to_owned);
    Ok((dialect, endpoint.checked(roots_parameter)?))
}
