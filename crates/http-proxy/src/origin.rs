//! Keeps web pages from using the proxy through their visitor's browser. The proxy serves no pages, so every page has another origin.

use std::net::IpAddr;

use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{Method, header};

use crate::App;
use crate::failure::{Code, Result};

pub(crate) fn check(app: &App, request: &Parts) -> Result<()> {
    let headers = &request.headers;
    let is_read = request.method == Method::GET || request.method == Method::HEAD;
    // A browser sends Origin with every method but these two. Sec-Fetch-Site is `none` for an address that its user has typed.
    let is_from_page = headers.contains_key(header::ORIGIN)
        || headers.get("sec-fetch-site").is_some_and(|site| site != "none")
        || (is_read && headers.contains_key(header::REFERER));
    if is_from_page {
        return Err(Code::Forbidden.because("Web pages cannot use the HTTP proxy; call the proxy from a server"));
    }
    // A page can point its own domain at the loopback address, and then reads without any of those headers.
    let relies_on_loopback = app.address.ip().is_loopback() && app.settings.login.is_none();
    // A load balancer may check health under any name, and that response reveals nothing.
    let reads_data = is_read && !matches!(request.uri.path(), "/" | "/health");
    match host(request).filter(|host| reads_data && relies_on_loopback && !is_own_name(app, host.host())) {
        Some(host) => Err(Code::Forbidden.because(format_args!(
            "To reach the proxy as {host}, set http.proxy.advertised.url to that URL, or let your reverse proxy send Host: localhost"
        ))),
        None => Ok(()),
    }
}

pub(crate) fn host(request: &Parts) -> Option<Authority> {
    request.headers.get(header::HOST)?.to_str().ok()?.parse().ok()
}

fn is_own_name(app: &App, host: &str) -> bool {
    let advertised = app.settings.advertised_url.as_ref().and_then(|url| url.host());
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    is_address || host.eq_ignore_ascii_case("localhost") || advertised.is_some_and(|name| name.eq_ignore_ascii_case(host))
}
