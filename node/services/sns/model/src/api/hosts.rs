//! The hosts to which the operator allows outgoing requests (`--webhook-hosts`, `--web-upstream-hosts`).
//!
//! A subscriber chooses the URL, and may control its DNS records. Without these checks it could send requests to the
//! node's own network, such as a cloud's metadata service.

use crate::api::webhook_url::{WebhookUrl, is_host_name};
pub use ipnet::IpNet;
use stator_policy::parse_network;
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

/// The ranges that are not reachable on the internet, from IANA's registries of special-purpose addresses.
const SPECIAL_RANGES: [IpNet; 16] = [
    v4([0, 0, 0, 0], 8),
    v4([10, 0, 0, 0], 8),
    v4([100, 64, 0, 0], 10),
    v4([127, 0, 0, 0], 8),
    v4([169, 254, 0, 0], 16),
    v4([172, 16, 0, 0], 12),
    v4([192, 0, 0, 0], 24),
    v4([192, 0, 2, 0], 24),
    v4([192, 168, 0, 0], 16),
    v4([198, 18, 0, 0], 15),
    v4([198, 51, 100, 0], 24),
    v4([203, 0, 113, 0], 24),
    v4([224, 0, 0, 0], 3),
    v6([0x2001, 0], 23),
    v6([0x2001, 0xdb8], 32),
    // 6to4, whose addresses contain any IPv4 address.
    v6([0x2002, 0], 16),
];
/// Global unicast. All other IPv6 addresses are local, or translate to IPv4.
const GLOBAL_V6: IpNet = v6([0x2000, 0], 3);

/// One entry of the operator's list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HostPattern {
    /// One host name, in lower case.
    Name(String),
    /// All names with this ending: `.example.com` for `*.example.com`, and the empty string for `*`.
    Suffix(String),
    /// An address or a range. It allows URLs with such an address, and allows listed names to resolve to one.
    Range(IpNet),
}

/// The operator's list. The empty list allows nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AllowedHosts(pub Vec<HostPattern>);

const fn v4([a, b, c, d]: [u8; 4], prefix_bits: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(a, b, c, d)), prefix_bits)
}

const fn v6([a, b]: [u16; 2], prefix_bits: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(a, b, 0, 0, 0, 0, 0, 0)), prefix_bits)
}

impl FromStr for HostPattern {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<HostPattern, &'static str> {
        const FORMS: &str = "use a host name, *.DOMAIN, *, an address or a range like 10.0.0.0/8, without a port";
        if let Some(range) = parse_network(text) {
            return Ok(HostPattern::Range(range));
        }
        let text = text.to_ascii_lowercase();
        match text.strip_prefix('*') {
            Some(suffix) if suffix.is_empty() || suffix.strip_prefix('.').is_some_and(is_host_name) => {
                Ok(HostPattern::Suffix(suffix.to_owned()))
            }
            None if is_host_name(&text) => Ok(HostPattern::Name(text)),
            _ => Err(FORMS),
        }
    }
}

impl AllowedHosts {
    /// Checks that the URL's host is listed. The error names the setting.
    pub fn check_host(&self, url: &WebhookUrl<'_>) -> Result<(), String> {
        let name = url.host.to_ascii_lowercase();
        let advice = || format!("HTTP deliveries to {name} are off. The operator can list it in --webhook-hosts.");
        self.lists_host(url.host).then_some(()).ok_or_else(advice)
    }

    /// Returns whether a host name, or an address without brackets, is listed.
    pub fn lists_host(&self, host: &str) -> bool {
        let name = host.to_ascii_lowercase();
        match host.parse() {
            Ok(address) => self.lists(address),
            Err(_) => self.0.iter().any(|pattern| match pattern {
                HostPattern::Name(listed) => *listed == name,
                HostPattern::Suffix(suffix) => name.ends_with(suffix),
                HostPattern::Range(_) => false,
            }),
        }
    }

    /// Returns whether a listed host may resolve to this address: it must be public, or be listed itself.
    pub fn allows_address(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_special = SPECIAL_RANGES.iter().any(|range| range.contains(&address));
        !is_special && (address.is_ipv4() || GLOBAL_V6.contains(&address)) || self.lists(address)
    }

    fn lists(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|pattern| matches!(pattern, HostPattern::Range(range) if range.contains(&address)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(list: &str) -> AllowedHosts {
        AllowedHosts(list.split_whitespace().map(|entry| entry.parse().unwrap()).collect())
    }

    #[test]
    fn host_is_allowed_only_if_an_entry_covers_it() {
        for (list, url, is_allowed) in [
            ("", "https://a.example", false),
            ("A.example", "https://a.EXAMPLE:8443/x", true),
            ("a.example", "https://a.example:x@b.example", false),
            ("*.example", "https://a.b.example", true),
            ("*.example", "https://anexample", false),
            ("*", "http://localhost", true),
            ("*", "http://8.8.8.8", false),
            ("10.0.0.0/8", "http://10.1.2.3", true),
            ("10.0.0.0/8", "http://[::ffff:10.1.2.3]", true),
            ("10.0.0.0/8", "http://11.1.2.3", false),
        ] {
            assert_eq!(hosts(list).check_host(&WebhookUrl::parse(url).unwrap()).is_ok(), is_allowed, "{list} {url}");
        }
    }

    #[test]
    fn address_that_is_not_public_must_be_listed() {
        let v4 = "0.0.0.0 127.0.0.1 169.254.169.254 10.0.0.1 172.31.0.1 192.168.1.1 100.100.100.200 255.255.255.255";
        let v6 = ":: ::1 fe80::1 fd00:ec2::254 ::ffff:127.0.0.1 64:ff9b::a00:1 2002:a00:1:: ff02::1";
        for address in v4.split(' ').chain(v6.split(' ')).map(|text| text.parse().unwrap()) {
            assert!(!hosts("*").allows_address(address), "{address}");
            assert!(hosts("0.0.0.0/0 ::/0").allows_address(address), "{address}");
        }
        for address in ["8.8.8.8", "172.32.0.1", "2606:4700::1111"] {
            assert!(hosts("").allows_address(address.parse().unwrap()), "{address}");
        }
    }

    #[test]
    fn malformed_entry_is_rejected() {
        for entry in ["", "a.example:80", "https://a.example", "10.0.0.0/33", "*example", "a/8"] {
            assert!(entry.parse::<HostPattern>().is_err(), "{entry}");
        }
    }
}
