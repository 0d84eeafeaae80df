//! The values in a policy condition, and their comparison with the values of a request.

use super::Entry;
use crate::{
    PolicyError,
    key::{Global, Key},
    parse_network,
    pattern::{Budget, Pattern, is_complete_arn},
    template::{OPENING, Template},
};
use ipnet::IpNet;
use stator_item::Number;
use std::{borrow::Cow, cmp::Ordering, net::IpAddr};
use time::{Date, OffsetDateTime, format_description::well_known::Iso8601};

/// The way in which a condition operator parses and compares its values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Comparison {
    Text(Matching),
    Number(Relation),
    Date(Relation),
    Flag,
    Network,
    Binary,
    Null,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Matching {
    Exact,
    IgnoreCase,
    Wildcards,
    Arn,
}

/// The relation that the request's value must have to the policy's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Relation {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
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

/// The values of one test, parsed for its operator.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum PolicyValues {
    Texts(Matching, Vec<Template>),
    Numbers(Relation, Vec<Number>),
    /// Times in milliseconds since the Unix epoch.
    Dates(Relation, Vec<i128>),
    Flags(Vec<bool>),
    Networks(Vec<IpNet>),
    /// Base64 text without padding.
    Binaries(Vec<String>),
    /// `true` matches an absent key, and `false` a present one.
    Null(Vec<bool>),
}

impl PolicyValues {
    pub(super) fn read(
        entry: &Entry<'_>,
        comparison: Comparison,
        key: &Key,
        has_variables: bool,
    ) -> Result<PolicyValues, PolicyError> {
        Ok(match comparison {
            Comparison::Text(matching) => {
                PolicyValues::Texts(matching, read_each(entry, |value| read_text(value, matching, has_variables))?)
            }
            // Stored policies may compare this key with floats that exceed the range or the precision of `Number`.
            Comparison::Number(relation) if key.global == Some(Global::EpochTime) => {
                PolicyValues::Dates(relation, read_each(entry, read_seconds)?)
            }
            Comparison::Number(relation) => {
                PolicyValues::Numbers(relation, read_each(entry, |value| Number::parse(value).ok())?)
            }
            Comparison::Date(relation) => PolicyValues::Dates(relation, read_each(entry, read_date)?),
            Comparison::Flag => PolicyValues::Flags(read_each(entry, read_flag)?),
            Comparison::Network => PolicyValues::Networks(read_each(entry, parse_network)?),
            Comparison::Binary => PolicyValues::Binaries(read_each(entry, read_base64)?),
            Comparison::Null => PolicyValues::Null(read_each(entry, read_flag)?),
        })
    }

    pub(super) fn templates(&self) -> &[Template] {
        if let PolicyValues::Texts(_, templates) = self { templates } else { &[] }
    }

    pub(super) fn count(&self) -> usize {
        match self {
            PolicyValues::Texts(_, values) => values.len(),
            PolicyValues::Numbers(_, values) => values.len(),
            PolicyValues::Dates(_, values) => values.len(),
            PolicyValues::Flags(values) | PolicyValues::Null(values) => values.len(),
            PolicyValues::Networks(values) => values.len(),
            PolicyValues::Binaries(values) => values.len(),
        }
    }

    /// Returns whether the request's value `actual` matches any of the values. A value of the wrong type matches none.
    /// `patterns` are the expanded [`PolicyValues::templates`].
    pub(super) fn contain(&self, actual: &str, patterns: &[Cow<'_, Pattern>], budget: &Budget) -> bool {
        match self {
            PolicyValues::Texts(matching, _) => patterns.iter().any(|pattern| match matching {
                Matching::Exact | Matching::Wildcards => pattern.matches(actual, budget),
                Matching::IgnoreCase => pattern.equals_ignoring_case(actual, budget),
                Matching::Arn => pattern.matches_arn(actual, budget),
            }),
            PolicyValues::Numbers(relation, numbers) => Number::parse(actual)
                .is_ok_and(|actual| numbers.iter().any(|number| relation.holds(actual.cmp(number)))),
            PolicyValues::Dates(relation, dates) => {
                read_date(actual).is_some_and(|actual| dates.iter().any(|date| relation.holds(actual.cmp(date))))
            }
            PolicyValues::Flags(flags) => read_flag(actual).is_some_and(|actual| flags.contains(&actual)),
            PolicyValues::Networks(networks) => {
                actual.parse::<IpAddr>().is_ok_and(|actual| networks.iter().any(|network| network.contains(&actual)))
            }
            PolicyValues::Binaries(values) => values.iter().any(|value| value == actual.trim_end_matches('=')),
            PolicyValues::Null(flags) => flags.contains(&false),
        }
    }
}

fn read_each<T>(entry: &Entry<'_>, read: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, PolicyError> {
    entry.values.iter().map(|value| read(value).ok_or_else(|| entry.invalid(value))).collect()
}

fn read_text(text: &str, matching: Matching, has_variables: bool) -> Option<Template> {
    // Reject an incomplete ARN: it could never match, so a Deny that uses it would silently have no effect.
    if matching == Matching::Arn && text != "*" && !is_complete_arn(text) && !text.contains(OPENING) {
        return None;
    }
    Template::read(text, has_variables, matches!(matching, Matching::Wildcards | Matching::Arn)).ok()
}

fn read_flag(text: &str) -> Option<bool> {
    [true, false].into_iter().find(|flag| text.eq_ignore_ascii_case(if *flag { "true" } else { "false" }))
}

fn read_base64(text: &str) -> Option<String> {
    let digits = text.trim_end_matches('=');
    digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/')).then(|| digits.to_owned())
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
