//! The address and the scheme with which a caller has reached the gateways in front of a service.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use milena_http::server::Parts;

use crate::StartError;

/// The option that lists the trusted gateways, for the registry and the proxy alike.
pub const TRUSTED_GATEWAYS: &str = milena_config::broker::HTTP_TRUSTED_GATEWAYS.row.name;

/// The gateways whose `X-Forwarded-For` and `X-Forwarded-Proto` count. Anyone else could write whatever they like there.
#[derive(Debug, Clone, Default)]
pub struct TrustedGateways(Vec<IpNet>);

/// A trusted gateway has sent an `X-Forwarded-For` that names no address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("The gateway's X-Forwarded-For is not a list of IP addresses")]
pub struct BadForwardedFor;

impl TrustedGateways {
    /// `list` has addresses and subnets, which commas separate.
    pub fn parse(list: Option<&str>) -> Result<Self, StartError> {
        let parse = |text: &str| {
            let reason = format!("{text:?} is neither an IP address nor a subnet such as 10.0.0.0/24");
            let parsed = text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
            parsed.ok_or(StartError::Option { option: TRUSTED_GATEWAYS.to_owned(), reason })
        };
        milena_config::property::list(list.unwrap_or_default()).map(parse).collect::<Result<_, _>>().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn trusts(&self, address: IpAddr) -> bool {
        self.0.iter().any(|subnet| subnet.contains(&address))
    }

    /// The first address that is no trusted gateway's, going back from the connection's. Each gateway appends the one that it has seen.
    pub fn caller(&self, request: &Parts) -> Result<IpAddr, BadForwardedFor> {
        let mut address = peer(request);
        for header in request.headers.get_all("x-forwarded-for").iter().rev() {
            for entry in header.as_bytes().rsplit(|byte| *byte == b',') {
                if !self.trusts(address) {
                    return Ok(address);
                }
                let entry = str::from_utf8(entry).map_err(|_| BadForwardedFor)?.trim();
                // Some gateways add the port.
                let parsed = entry.parse().or_else(|_| entry.parse::<SocketAddr>().map(|with_port| with_port.ip()));
                address = parsed.map_err(|_| BadForwardedFor)?.to_canonical();
            }
        }
        Ok(address)
    }

    /// `None` unless a trusted gateway states it.
    pub fn scheme(&self, request: &Parts) -> Option<&'static str> {
        let stated = request.headers.get("x-forwarded-proto").filter(|_| self.trusts(peer(request)))?.to_str().ok()?;
        ["http", "https"].into_iter().find(|scheme| stated.split(',').next().is_some_and(|first| first.trim().eq_ignore_ascii_case(scheme)))
    }
}

fn peer(request: &Parts) -> IpAddr {
    request.extensions.get::<SocketAddr>().expect("the server adds the peer's address").ip().to_canonical()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(peer: &str, forwarded: &[&str]) -> Parts {
        let mut parts = milena_http::server::Request::new(()).into_parts().0;
        parts.extensions.insert(SocketAddr::new(peer.parse().unwrap(), 1));
        forwarded.iter().for_each(|list| _ = parts.headers.append("x-forwarded-for", list.parse().unwrap()));
        parts.headers.insert("x-forwarded-proto", "HTTPS".parse().unwrap());
        parts
    }

    #[test]
    fn only_what_trusted_gateways_have_appended_counts() {
        let gateways = TrustedGateways::parse(Some("10.0.0.0/24, ::1")).unwrap();
        let cases: [(&str, &[&str], Option<&str>); 7] = [
            ("192.0.2.1", &["192.0.2.9"], Some("192.0.2.1")),
            ("10.0.0.1", &[], Some("10.0.0.1")),
            ("::ffff:10.0.0.1", &["192.0.2.9"], Some("192.0.2.9")),
            ("10.0.0.1", &["forged, 192.0.2.7, 192.0.2.9:4711, 10.0.0.2"], Some("192.0.2.9")),
            ("::1", &["192.0.2.7", "192.0.2.9"], Some("192.0.2.9")),
            ("10.0.0.1", &["unknown"], None),
            ("192.0.2.1", &["unknown"], Some("192.0.2.1")),
        ];
        for (peer, forwarded, expected) in cases {
            assert_eq!(gateways.caller(&request(peer, forwarded)).ok(), expected.map(|it| it.parse().unwrap()), "{peer} {forwarded:?}");
        }
        assert_eq!(["10.0.0.1", "192.0.2.1"].map(|peer| gateways.scheme(&request(peer, &[]))), [Some("https"), None]);
        assert!(TrustedGateways::parse(Some("gateway.example")).is_err());
    }
}
