//! The values in a policy condition, and their comparison with the values of a request.

use super::Comparison;
use crate::matching::{is_complete_arn, matches, matches_arn};
use std::{cmp::Ordering, net::IpAddr};
use time::{Date, OffsetDateTime, format_description::well_known::Iso8601};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Relation {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// The value of a condition key for one request.
#[derive(Clone, Copy, Debug)]
pub(super) enum RequestValue<'r> {
    Text(&'r str),
    /// A time in milliseconds since the Unix epoch.
    Timestamp(u64),
    Flag(bool),
    Address(IpAddr),
}

/// A value from a policy condition, parsed for its operator.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum PolicyValue {
    Text(String),
    TextIgnoreCase(String),
    Pattern(String),
    Arn(String),
    /// A time in milliseconds since the Unix epoch, and the relation that the request's time must have to it.
    Timestamp(Relation, i128),
    Flag(bool),
    /// A CIDR block: an address and its prefix length in bits.
    Network(IpAddr, u32),
}

impl Relation {
    fn holds(self, order: Ordering) -> bool {
        match self {
            Relation::Equal => order.is_eq(),
            Relation::Less => order.is_lt(),
            Relation::LessOrEqual => order.is_le(),
            Relation::Greater => order.is_gt(),
            Relation::GreaterOrEqual => order.is_ge(),
        }
    }
}

impl PolicyValue {
    /// Parses `value` for `comparison`. Returns `None` if the value is invalid for that comparison.
    pub(super) fn read(comparison: Comparison, value: &str) -> Option<PolicyValue> {
        Some(match comparison {
            Comparison::Text => PolicyValue::Text(value.to_owned()),
            Comparison::TextIgnoreCase => PolicyValue::TextIgnoreCase(value.to_owned()),
            Comparison::Pattern => PolicyValue::Pattern(value.to_owned()),
            // Reject an incomplete ARN: it could never match, so a Deny that uses it would silently have no effect.
            Comparison::Arn => (value == "*" || is_complete_arn(value)).then(|| PolicyValue::Arn(value.to_owned()))?,
            Comparison::Number(relation) => PolicyValue::Timestamp(relation, read_seconds(value)?),
            Comparison::Date(relation) => PolicyValue::Timestamp(relation, read_date(value)?),
            Comparison::Flag => PolicyValue::Flag(value.to_ascii_lowercase().parse().ok()?),
            Comparison::Network => {
                let (address, bits) = match value.split_once('/') {
                    Some((address, bits)) => (address.parse::<IpAddr>().ok()?, Some(bits.parse().ok()?)),
                    None => (value.parse().ok()?, None),
                };
                let bits_max = if address.is_ipv4() { 32 } else { 128 };
                PolicyValue::Network(address, bits.or(Some(bits_max)).filter(|bits| *bits <= bits_max)?)
            }
        })
    }

    pub(super) fn is_satisfied_by(&self, actual: &RequestValue<'_>) -> bool {
        match (self, actual) {
            (PolicyValue::Text(text), RequestValue::Text(actual)) => text == actual,
            (PolicyValue::TextIgnoreCase(text), RequestValue::Text(actual)) => text.eq_ignore_ascii_case(actual),
            (PolicyValue::Pattern(pattern), RequestValue::Text(actual)) => matches(pattern, actual),
            (PolicyValue::Arn(pattern), RequestValue::Text(actual)) => matches_arn(pattern, actual),
            (PolicyValue::Timestamp(relation, timestamp), RequestValue::Timestamp(actual)) => {
                relation.holds(i128::from(*actual).cmp(timestamp))
            }
            (PolicyValue::Flag(flag), RequestValue::Flag(actual)) => flag == actual,
            (PolicyValue::Network(network, bits), RequestValue::Address(actual)) => is_within(*network, *bits, *actual),
            _ => false,
        }
    }
}

/// Parses seconds since the Unix epoch, with an optional fraction, into milliseconds.
fn read_seconds(text: &str) -> Option<i128> {
    let seconds: f64 = text.parse().ok()?;
    // A float-to-integer cast saturates, so out-of-range values are safe.
    seconds.is_finite().then(|| (seconds * 1_000.0).round() as i128)
}

/// Parses epoch seconds, or an ISO 8601 date with an optional time, into milliseconds since the Unix epoch.
fn read_date(text: &str) -> Option<i128> {
    let timestamp = || OffsetDateTime::parse(text, &Iso8601::DEFAULT).ok();
    let day = || Date::parse(text, &Iso8601::DEFAULT).ok().map(|day| day.midnight().assume_utc());
    let at_utc = |timestamp: OffsetDateTime| timestamp.unix_timestamp_nanos() / 1_000_000;
    read_seconds(text).or_else(|| timestamp().or_else(day).map(at_utc))
}

fn is_within(network: IpAddr, bits: u32, address: IpAddr) -> bool {
    let differing = match (network, address) {
        (IpAddr::V4(network), IpAddr::V4(address)) => (network.to_bits() ^ address.to_bits()).leading_zeros(),
        (IpAddr::V6(network), IpAddr::V6(address)) => (network.to_bits() ^ address.to_bits()).leading_zeros(),
        _ => return false,
    };
    differing >= bits
}
