//! Decides whether a redirect of an identity provider may be followed.

use milena_http::client::Uri;

pub(super) const MAX_REDIRECTS: usize = 5;

/// The messages omit the URLs, which may contain credentials.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RedirectError {
    #[error("the server redirects to something that is not an https: or http: URL")]
    Invalid,
    #[error("the server redirects from https: to http:")]
    Downgrade,
    #[error("the server redirects to another scheme, host or port, where credentials are not sent; configure the final URL")]
    OtherOrigin,
    #[error("the server redirects more than {MAX_REDIRECTS} times")]
    TooMany,
}

/// The URL that the `Location` header of a response from `url` names.
pub(super) fn target(url: &str, location: &str, has_credentials: bool) -> Result<String, RedirectError> {
    let from: Uri = url.parse().map_err(|_| RedirectError::Invalid)?;
    let (scheme, authority) = from.scheme_str().zip(from.authority()).ok_or(RedirectError::Invalid)?;
    let has_scheme = location.split(['/', '?', '#']).next().is_some_and(|first| first.contains(':'));
    let directory = from.path().rsplit_once('/').map_or("", |(directory, _)| directory);
    let absolute = match location.as_bytes() {
        _ if has_scheme => location.to_owned(),
        [b'/', b'/', ..] => format!("{scheme}:{location}"),
        [b'/', ..] => format!("{scheme}://{authority}{location}"),
        [b'?', ..] => format!("{scheme}://{authority}{}{location}", from.path()),
        _ => format!("{scheme}://{authority}{directory}/{location}"),
    };
    let to: Uri = absolute.parse().map_err(|_| RedirectError::Invalid)?;
    match origin(&from).zip(origin(&to)).ok_or(RedirectError::Invalid)? {
        (("https", ..), ("http", ..)) => Err(RedirectError::Downgrade),
        (from, to) if has_credentials && from != to => Err(RedirectError::OtherOrigin),
        _ => Ok(to.to_string()),
    }
}

fn origin(url: &Uri) -> Option<(&str, String, u16)> {
    let (scheme, default_port) = [("https", 443), ("http", 80)].into_iter().find(|(scheme, _)| url.scheme_str() == Some(scheme))?;
    Some((scheme, url.host()?.to_ascii_lowercase(), url.port_u16().unwrap_or(default_port)))
}

#[cfg(test)]
mod tests {
    use super::RedirectError::{Downgrade, Invalid, OtherOrigin};
    use super::*;

    #[test]
    fn a_redirect_keeps_tls_and_keeps_credentials_at_their_origin() {
        let cases = [
            ("/x?y=http://z", true, Ok("https://u:p@idp.test/x?y=http://z")),
            ("next", true, Ok("https://u:p@idp.test/a/next")),
            ("?v=2", true, Ok("https://u:p@idp.test/a/keys?v=2")),
            ("https://IDP.test:443/x", true, Ok("https://IDP.test:443/x")),
            ("//other.test/x", false, Ok("https://other.test/x")),
            ("//other.test/x", true, Err(OtherOrigin)),
            ("https://idp.test:444/x", true, Err(OtherOrigin)),
            ("https://idp.test@other.test/", true, Err(OtherOrigin)),
            ("http://idp.test/x", false, Err(Downgrade)),
            ("HTTP://idp.test/x", false, Err(Downgrade)),
            ("file:///keys", false, Err(Invalid)),
            ("ftp://idp.test/x", false, Err(Invalid)),
        ];
        for (location, has_credentials, expected) in cases {
            assert_eq!(target("https://u:p@idp.test/a/keys?v=1", location, has_credentials), expected.map(str::to_owned), "{location}");
        }
    }
}
