//! The address at which clients reach `milena dev`.

use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs};

/// The nodes listen on `address`, and advertise `name`.
#[derive(Debug, Clone)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) address: Ipv4Addr,
}

impl Host {
    pub(super) fn parse(name: &str) -> Result<Self, String> {
        let found = (name, 0).to_socket_addrs().map_err(|error| format!("{error}; give an address or a name of this machine"))?;
        let mut addresses = found.filter_map(|it| if let IpAddr::V4(address) = it.ip() { Some(address) } else { None });
        match addresses.next() {
            Some(address) if !address.is_unspecified() => Ok(Self { name: name.to_owned(), address }),
            _ => Err("clients are told this host, so give one IPv4 address of this machine, such as that of a container bridge".to_owned()),
        }
    }
}
