//! The options that name racks: `milena.client.racks` and `milena.leader.racks`.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;

use crate::broker::CLIENT_RACKS;
use crate::broker_config::Fault;
use crate::settings::Settings;
use crate::subnet::{Subnet, SubnetError};

/// The entries that `milena.client.racks` may have. A lookup tries each.
const RANGES_MAX: usize = 4096;

/// The value of `milena.client.racks`.
#[derive(Debug, Clone, Default)]
pub struct ClientRacks {
    /// The longest prefix comes first.
    ranges: Vec<Range>,
}

#[derive(Debug, Clone)]
struct Range {
    subnet: Subnet,
    rack: Arc<str>,
}

impl ClientRacks {
    /// Errors: an entry is malformed, or two entries give one range different racks.
    pub fn of(settings: &Settings) -> Result<Self, Fault> {
        let refused = |value: &str, why| Fault::Refused { option: CLIENT_RACKS.row.name, value: value.to_owned(), why };
        let mut ranges: Vec<Range> = Vec::new();
        for entry in settings.get(CLIENT_RACKS).iter().filter(|entry| !entry.is_empty()) {
            let range = Range::parse(entry).map_err(|why| refused(entry, why))?;
            if ranges.iter().any(|other| other.subnet == range.subnet && other.rack != range.rack) {
                return Err(refused(entry, "an earlier entry gives this range another rack"));
            }
            if ranges.len() == RANGES_MAX {
                return Err(refused(entry, "the option has more than 4096 entries; merge the ranges"));
            }
            ranges.push(range);
        }
        ranges.sort_by_key(|range| Reverse(range.subnet.prefix()));
        Ok(Self { ranges })
    }

    /// The rack of the longest range that has `address`. An IPv4 client of an IPv6 listener counts as IPv4.
    pub fn rack_of(&self, address: IpAddr) -> Option<&Arc<str>> {
        self.ranges.iter().find(|range| range.subnet.contains(address)).map(|range| &range.rack)
    }

    /// The rack of each entry.
    pub fn racks(&self) -> impl Iterator<Item = &str> {
        self.ranges.iter().map(|range| &*range.rack)
    }
}

impl Range {
    fn parse(entry: &str) -> Result<Self, &'static str> {
        const FORM: &str = "an entry must have the form ADDRESS/LENGTH=RACK, such as 10.0.0.0/20=a or fd00::/64=b";
        let (range, rack) = entry.split_once('=').ok_or(FORM)?;
        let rack = rack.trim();
        if rack.is_empty() || rack.contains('=') {
            return Err(FORM);
        }
        let subnet = range.trim().parse().map_err(|error| match error {
            SubnetError::Malformed => FORM,
            SubnetError::Mapped => "write an IPv4 range in IPv4 notation, which also matches the clients of an IPv6 listener",
            SubnetError::PrefixTooLong => "the prefix length is at most 32 for IPv4 and 128 for IPv6",
        })?;
        Ok(Self { subnet, rack: rack.into() })
    }
}

/// The racks in a stored value of `milena.leader.racks`.
pub fn leader_racks(value: &str) -> Vec<String> {
    value.split(',').map(str::trim).filter(|rack| !rack.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(value: &str) -> Result<ClientRacks, String> {
        let (settings, bad, _) = Settings::read(&[(CLIENT_RACKS.row.name, value)].into_iter().collect());
        assert!(bad.is_empty(), "{bad:?}");
        ClientRacks::of(&settings).map_err(|fault| fault.to_string())
    }

    #[test]
    fn the_longest_match_wins_in_both_families() {
        let racks = parse("10.0.0.0/8=wide, 10.0.16.5/20 = b,10.0.16.9/32=one,fd00::/8=six,fd00:1::/32=near,").unwrap();
        let cases = [
            ("10.0.15.255", Some("wide")),
            ("10.0.16.0", Some("b")),
            ("10.0.31.255", Some("b")),
            ("10.0.16.9", Some("one")),
            ("::ffff:10.0.16.1", Some("b")),
            ("11.0.0.0", None),
            ("fd00:1::7", Some("near")),
            ("fd01::7", Some("six")),
            ("a00::", None),
        ];
        for (address, expected) in cases {
            assert_eq!(racks.rack_of(address.parse().unwrap()).map(|rack| &**rack), expected, "{address}");
        }
        let everywhere = parse("0.0.0.0/0=a").unwrap();
        assert!(everywhere.rack_of("200.1.2.3".parse().unwrap()).is_some() && everywhere.rack_of("::1".parse().unwrap()).is_none());
    }

    #[test]
    fn an_entry_that_would_match_nothing_or_is_ambiguous_is_refused() {
        let cases = [
            ("10.0.0.0=a", "ADDRESS/LENGTH=RACK"),
            ("10.0.0.0/8", "ADDRESS/LENGTH=RACK"),
            ("10.0.0.0/8=", "ADDRESS/LENGTH=RACK"),
            ("a=10.0.0.0/8", "ADDRESS/LENGTH=RACK"),
            ("10.0.0.0/8=a 11.0.0.0/8=b", "ADDRESS/LENGTH=RACK"),
            ("10.0.0.0/33=a", "at most 32"),
            ("::/129=a", "at most 32"),
            ("::ffff:10.0.0.0/104=a", "IPv4 notation"),
            ("10.0.0.0/8=a,10.1.0.0/8=b", "another rack"),
        ];
        for (value, reason) in cases {
            let error = parse(value).unwrap_err();
            assert!(error.contains(reason), "{value}: {error}");
        }
    }

    proptest! {
        #[test]
        fn an_accepted_range_has_its_own_address(entry in "([0-9]{1,3}\\.){3}[0-9]/[0-9]{1,2}=a|[0-9a-f:./=+-]{0,24}") {
            if let Ok(range) = Range::parse(&entry) {
                let address = entry.split_once('/').unwrap().0.parse().unwrap();
                let racks = ClientRacks { ranges: vec![range] };
                prop_assert!(racks.rack_of(address).is_some());
            }
        }
    }
}
