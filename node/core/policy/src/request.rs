//! The request that policies are evaluated against, and the condition keys that services supply for it.

use crate::{Action, Caller, key::Key, pattern::Budget};
use std::{borrow::Cow, collections::BTreeMap, net::IpAddr};

/// A request to evaluate against policies: a caller performs an action on a resource.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The identity that sent the request.
    pub caller: &'a Caller,
    /// The IAM action, such as `dynamodb:GetItem`.
    pub action: Action<'a>,
    /// The ARN of the accessed resource, or `*` for an action without one. An S3 ARN that ends in `*` stands for all
    /// objects with that prefix: an `Allow` must cover all of them, and a `Deny` of any of them applies. For one
    /// object, use [`s3_object_arn`](crate::s3_object_arn).
    pub resource: &'a str,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Whether the request arrived over TLS or did not cross a network (`aws:SecureTransport`).
    pub is_secure: bool,
    /// The client's IP address, if known (`aws:SourceIp`).
    pub source: Option<IpAddr>,
    /// The region that serves the request (`aws:RequestedRegion`).
    pub region: &'a str,
    /// The condition keys that the service supplies.
    pub context: &'a dyn Context,
}

/// A value of a condition key that stands for all possible values. A test of such a key fails in an `Allow` statement
/// and holds in a `Deny` statement. It is for requests that reach items without naming them, and for keys that cannot
/// be computed. A client that sends this text can only lose access.
pub const EVERY_VALUE: &str = "\u{ffff}every value\u{ffff}";

/// The condition keys that a service supplies. Asked only for keys that an otherwise matching statement tests.
pub trait Context {
    /// Returns the values of `key`, or an empty list if the request lacks the key.
    ///
    /// `key` is in lower case up to its first `/`, such as `dynamodb:leadingkeys` or `aws:requesttag/Team`.
    fn values(&self, key: &str) -> Vec<Cow<'_, str>>;
}

/// A context without keys.
impl Context for () {
    fn values(&self, _: &str) -> Vec<Cow<'_, str>> {
        Vec::new()
    }
}

/// The keys of both contexts. If both have a key, the first one supplies it.
impl<A: Context, B: Context> Context for (A, B) {
    fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
        let values = self.0.values(key);
        if values.is_empty() { self.1.values(key) } else { values }
    }
}

impl<C: Context + ?Sized> Context for &C {
    fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
        (**self).values(key)
    }
}

/// A context with a fixed list of condition keys. Their names are case-insensitive.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Keys(Vec<(String, Vec<String>)>);

impl Keys {
    /// Adds `values` to the condition key `key`. A key without values is absent.
    pub fn with(mut self, key: &str, values: impl IntoIterator<Item: Into<String>>) -> Keys {
        self.0.push((key.to_owned(), values.into_iter().map(Into::into).collect()));
        self
    }

    /// Returns each key with its values.
    pub fn entries(&self) -> &[(String, Vec<String>)] {
        &self.0
    }

    /// Adds `aws:ResourceTag/<key>` for each tag, with the value that [`find_tag`] gives.
    pub fn with_resource_tags(self, tags: &BTreeMap<String, String>) -> Keys {
        tags.keys().fold(self, |keys, key| keys.with(&format!("aws:ResourceTag/{key}"), find_tag(tags, key)))
    }

    /// Adds `aws:RequestTag/<key>` for each tag, and `aws:TagKeys`.
    pub fn with_request_tags(mut self, tags: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> Keys {
        let mut tag_keys = Vec::new();
        for (key, value) in tags {
            self = self.with(&format!("aws:RequestTag/{}", key.as_ref()), [value.as_ref()]);
            tag_keys.push(key.as_ref().to_owned());
        }
        self.with("aws:TagKeys", tag_keys)
    }

    /// Returns the keys of a request that sets tags.
    pub fn tagging(tags: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> Keys {
        Keys::default().with_request_tags(tags)
    }

    /// Returns the keys of a request that removes the tags with these keys.
    pub fn untagging(keys: &[String]) -> Keys {
        Keys::default().with("aws:TagKeys", keys)
    }
}

impl Context for Keys {
    fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
        let entries = self.0.iter().filter(|(name, _)| name.eq_ignore_ascii_case(key));
        entries.flat_map(|(_, values)| values).map(|value| Cow::Borrowed(value.as_str())).collect()
    }
}

/// Looks up a tag of a resource, ignoring the case of its key as conditions do. Returns [`EVERY_VALUE`] if
/// several spellings of the key have different values, because a new tag could otherwise hide a protected one.
pub fn find_tag<'t>(tags: &'t BTreeMap<String, String>, key: &str) -> Option<&'t str> {
    let mut values = tags.iter().filter(|(other, _)| other.eq_ignore_ascii_case(key)).map(|(_, value)| value.as_str());
    let first = values.next()?;
    Some(if values.all(|value| value == first) { first } else { EVERY_VALUE })
}

/// The cost of looking up a condition key, in steps of the [`Budget`].
const LOOKUP_STEPS: usize = 16;

/// A condition key has [`EVERY_VALUE`]. Whatever depends on it must take the result that allows less.
pub(crate) struct Unknown;

/// The state of one decision.
pub(crate) struct Evaluation<'a> {
    pub(crate) request: &'a Request<'a>,
    /// Whether the caller has a permissions boundary.
    pub(crate) has_boundary: bool,
    pub(crate) budget: Budget,
}

impl<'a> Evaluation<'a> {
    pub(crate) fn new(request: &'a Request<'a>, has_boundary: bool) -> Evaluation<'a> {
        Evaluation { request, has_boundary, budget: Budget::default() }
    }

    /// Returns the values of a condition key, and charges them to the budget. Returns none once it is exhausted.
    pub(crate) fn values(&self, key: &Key) -> Result<Vec<Cow<'a, str>>, Unknown> {
        let values = if self.budget.spend(LOOKUP_STEPS) { key.values(self.request) } else { Vec::new() };
        self.budget.spend(values.len());
        if values.iter().any(|value| value == EVERY_VALUE) { Err(Unknown) } else { Ok(values) }
    }
}
