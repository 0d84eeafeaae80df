//! Ranges of IP addresses.

use ipnet::IpNet;
use std::net::IpAddr;

/// Parses a range in CIDR notation, or an address without a prefix length as the range of only that address.
pub fn parse_network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_with_or_without_a_prefix_length_contains_only_its_addresses() {
        for (text, inside, outside) in [
            ("10.0.0.1", "10.0.0.1", "10.0.0.0"),
            ("2001:DB8::1", "2001:db8::1", "2001:db8::"),
            ("10.0.0.9/24", "10.0.0.1", "10.0.1.0"),
            ("0.0.0.0/0", "255.255.255.255", "::ffff:10.0.0.1"),
            ("::/0", "ffff::", "10.0.0.1"),
        ] {
            let contains = |address: &str| parse_network(text).unwrap().contains(&address.parse::<IpAddr>().unwrap());
            assert!(contains(inside) && !contains(outside), "{text}");
        }
    }

    #[test]
    fn malformed_network_is_rejected() {
        for text in ["", "10.0.0.0/", "10.0.0.0/33", "::/129", "10.0.0/8", "010.0.0.0/8"] {
            assert_eq!(parse_network(text), None, "{text}");
        }
    }
}
