//! IAM's policy language. Parses a resource-based policy into a validated [`Policy`] and evaluates whether it denies a
//! request.
//!
//! Every caller belongs to the cluster's single account and is allowed everything by default, so `Allow` statements
//! have no effect and only their syntax is checked. A `Deny` statement is never ignored: it is either fully supported,
//! or parsing fails with an error that names the unsupported feature.
//!
//! Guarantees: for any text, parsing terminates and does not panic. This crate does not depend on tables, access keys
//! or the clock.
//!
//! Source: IAM User Guide, "IAM JSON policy element reference" and "Grammar of the IAM JSON policy language".

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]
#![warn(missing_docs)]

mod caller;
mod condition;
mod matching;
mod members;
mod principals;
mod statement;
#[cfg(test)]
mod tests;

pub use caller::Caller;

use members::{Members, one_or_many};
use statement::Denial;
use stator_item::json::Json;
use std::net::IpAddr;

/// Maximum size of a policy in bytes, including white space. This is DynamoDB's quota of 20 KB.
pub const POLICY_BYTES_MAX: usize = 20 * 1_024;

/// The reason why a policy is invalid or cannot be enforced.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PolicyError {
    /// The policy has this many bytes, which exceeds [`POLICY_BYTES_MAX`].
    #[error("The policy has {0} bytes, white space included, but at most {POLICY_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// The policy text is not valid JSON.
    #[error("The policy is not valid JSON")]
    NotJson,
    /// A JSON object in the policy has two members with the same name.
    #[error("The policy has a duplicate member in a JSON object")]
    DuplicateMember,
    /// The policy violates IAM's policy grammar. Holds the error message.
    #[error("{0}")]
    Malformed(String),
    /// A `Deny` statement uses the named IAM feature, which Stator cannot evaluate.
    #[error("{0} is not supported yet in a Deny statement")]
    Unsupported(String),
}

/// A validated policy. Only its `Deny` statements are kept.
#[derive(Clone, PartialEq, Debug)]
pub struct Policy {
    denials: Vec<Denial>,
}

/// A request to evaluate against a policy: a caller performs an action on a resource.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The identity that sent the request.
    pub caller: &'a Caller,
    /// The IAM action, such as `dynamodb:GetItem`.
    pub action: &'a str,
    /// The ARN of the accessed resource.
    pub resource: &'a str,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Whether the request arrived over TLS or did not cross a network (`aws:SecureTransport`).
    pub is_secure: bool,
    /// The client's IP address, if known (`aws:SourceIp`).
    pub source: Option<IpAddr>,
}

impl Policy {
    /// Parses and validates the JSON text of a policy.
    pub fn parse(text: &str) -> Result<Policy, PolicyError> {
        if text.len() > POLICY_BYTES_MAX {
            return Err(PolicyError::TooLong(text.len()));
        }
        let json = Json::parse(text.as_bytes()).ok_or(PolicyError::NotJson)?;
        if members::has_duplicate_member(text, &json) {
            return Err(PolicyError::DuplicateMember);
        }
        let policy = Members::read(&json, "The policy", &["Version", "Id", "Statement"])?;
        if let Some(version) = policy.text("Version")?
            && !["2012-10-17", "2008-10-17"].contains(&version)
        {
            return Err(PolicyError::Malformed(format!("The policy's Version must be 2012-10-17, but is {version}")));
        }
        policy.text("Id")?;
        let mut denials = Vec::new();
        for statement in one_or_many(policy.required("Statement")?) {
            denials.extend(Denial::read(statement)?);
        }
        Ok(Policy { denials })
    }

    /// Returns whether any statement of the policy denies the request.
    pub fn denies(&self, request: &Request<'_>) -> bool {
        self.denials.iter().any(|denial| denial.applies(request))
    }
}
