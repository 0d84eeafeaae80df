//! The stored text of a policy, which is parsed on first use.

use serde::{Deserialize, Serialize};
use stator_policy::{Kind, Policy};
use std::{
    fmt,
    sync::{Arc, OnceLock},
};

/// A policy's JSON text, exactly as the client sent it. Clones share the parsed policy.
#[derive(Clone, Serialize, Deserialize)]
pub struct Document {
    text: Arc<str>,
    #[serde(skip)]
    parsed: Arc<OnceLock<Arc<Policy>>>,
}

impl Document {
    /// Wraps a policy's text without validating it.
    pub fn new(text: &str) -> Document {
        Document { text: text.into(), parsed: Arc::default() }
    }

    /// Returns the JSON text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the size that counts against IAM's quotas: the number of characters other than white space.
    pub fn size(&self) -> usize {
        self.text.chars().filter(|character| !character.is_ascii_whitespace()).count()
    }

    /// Returns the parsed policy. `kind` must be the same in every call. A document that this release cannot parse,
    /// because a newer release stored it, denies everything.
    pub(crate) fn policy(&self, kind: Kind) -> &Arc<Policy> {
        self.parsed.get_or_init(|| Arc::new(Policy::parse(&self.text, kind).unwrap_or_else(|_| Policy::deny_all())))
    }
}

impl PartialEq for Document {
    fn eq(&self, other: &Document) -> bool {
        self.text == other.text
    }
}

impl Eq for Document {}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}
