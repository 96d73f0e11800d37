//! The host of an ACL: every address, one address, or a network in CIDR notation (KIP-1276).

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use crate::acl;

/// Length of `::ffff:0:0/96`, the prefix of IPv4-mapped IPv6 addresses.
const MAPPED_PREFIX_BITS: u8 = 96;

/// The client addresses that an ACL applies to. Addresses are compared by value, because an IPv6 address has several spellings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclHost {
    /// `*`.
    Any,
    /// A network; a single address is a network with the longest prefix.
    Network(IpNet),
}

/// A host that no client address can match.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the host '{0}' can never match a client: use *, an IP address such as 192.0.2.7, or a network such as 192.0.2.0/24 \
     (host names are not resolved)"
)]
pub struct InvalidAclHost(String);

impl AclHost {
    /// Whether the ACL applies to a client at `address`.
    pub fn contains(self, address: IpAddr) -> bool {
        match self {
            Self::Any => true,
            Self::Network(network) => network.contains(&address.to_canonical()),
        }
    }
}

impl FromStr for AclHost {
    type Err = InvalidAclHost;

    fn from_str(text: &str) -> Result<Self, InvalidAclHost> {
        if text == acl::ANY {
            return Ok(Self::Any);
        }
        network(text).map(Self::Network).ok_or_else(|| InvalidAclHost(text.to_owned()))
    }
}

fn network(text: &str) -> Option<IpNet> {
    let Some((address, bits)) = text.split_once('/') else {
        return Some(text.parse::<IpAddr>().ok()?.to_canonical().into());
    };
    let (address, bits) = (address.parse::<IpAddr>().ok()?, bits.parse::<u8>().ok()?);
    // IPv4 clients are known by their IPv4 address, also on an IPv6 socket.
    let is_mapped = address.to_canonical() != address && bits >= MAPPED_PREFIX_BITS;
    match is_mapped {
        true => IpNet::new(address.to_canonical(), bits - MAPPED_PREFIX_BITS).ok(),
        false => IpNet::new(address, bits).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_matches_exactly_the_addresses_of_its_network() {
        for (host, inside, outside) in [
            ("192.0.2.7", "192.0.2.7", "192.0.2.8"),
            ("192.0.2.0/24", "192.0.2.255", "192.0.3.0"),
            ("192.0.2.77/25", "192.0.2.0", "192.0.2.128"),
            ("192.0.2.7/32", "::ffff:192.0.2.7", "192.0.2.6"),
            ("0.0.0.0/0", "203.0.113.1", "2001:db8::1"),
            ("::/0", "2001:db8::1", "203.0.113.1"),
            ("2001:db8::/32", "2001:db8:ffff::1", "2001:db9::"),
            ("::ffff:192.0.2.0/120", "192.0.2.9", "192.0.3.9"),
            ("::ffff:192.0.2.7", "192.0.2.7", "192.0.2.8"),
        ] {
            let parsed: AclHost = host.parse().expect("valid");
            let contains = |address: &str| parsed.contains(address.parse().expect("an address"));
            assert!(contains(inside) && !contains(outside), "{host}");
        }
    }

    #[test]
    fn a_host_that_cannot_match_is_rejected() {
        let hosts =
            ["", "localhost", "192.0.2.*", "192.0.2.0/33", "::/129", "192.0.2.0/", "[::1]", "192.0.2.7:9092"];
        for host in hosts {
            let error = host.parse::<AclHost>().expect_err(host).to_string();
            assert!(error.contains(&format!("'{host}' can never match")), "{error}");
        }
    }
}
