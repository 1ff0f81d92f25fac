//! A range of IP addresses in CIDR notation.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// The addresses of one family that begin with the same bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Subnet(IpNet);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SubnetError {
    Malformed,
    /// An IPv4 range in IPv6 notation.
    Mapped,
    PrefixTooLong,
}

impl Subnet {
    /// An IPv4 client of an IPv6 listener counts as IPv4.
    pub(crate) fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    pub(crate) fn prefix(self) -> u8 {
        self.0.prefix_len()
    }
}

impl FromStr for Subnet {
    type Err = SubnetError;

    /// The address may have bits after the prefix, as in `127.0.0.1/8`.
    fn from_str(text: &str) -> Result<Self, SubnetError> {
        let (address, prefix) = text.split_once('/').ok_or(SubnetError::Malformed)?;
        let address: IpAddr = address.parse().map_err(|_| SubnetError::Malformed)?;
        let prefix: u32 = prefix.parse().map_err(|_| SubnetError::Malformed)?;
        if address.to_canonical() != address {
            return Err(SubnetError::Mapped);
        }
        let network = prefix.try_into().ok().and_then(|prefix| IpNet::new(address, prefix).ok());
        Ok(Self(network.ok_or(SubnetError::PrefixTooLong)?.trunc()))
    }
}
