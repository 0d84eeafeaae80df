//! The `Principal` and `NotPrincipal` elements of a policy statement.

use crate::{
    PolicyError,
    caller::{Caller, root_arn},
    members::{Members, malformed, texts},
};
use stator_item::json::Json;

/// The principals that a policy statement names.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Principals {
    Everybody,
    /// A list of principal ARNs. An account id is stored as the account's root ARN.
    Listed(Vec<String>),
}

impl Principals {
    pub(crate) fn read(json: &Json<'_>) -> Result<Principals, PolicyError> {
        if let Some(text) = json.as_str() {
            return match text {
                "*" => Ok(Principals::Everybody),
                other => Err(malformed(format!("Invalid principal in policy: {other}"))),
            };
        }
        let members = Members::read(json, "A principal", &["AWS", "CanonicalUser", "Federated", "Service"])?;
        let mut named = Vec::new();
        for kind in ["CanonicalUser", "Federated", "Service"] {
            // These principal types never match a caller of this cluster, so only check their syntax.
            members.get(kind).map(|json| texts(json, kind)).transpose()?;
        }
        for name in members.get("AWS").map(|json| texts(json, "AWS")).transpose()?.unwrap_or_default() {
            match name {
                "*" => return Ok(Principals::Everybody),
                account if is_account(account) => named.push(root_arn(account)),
                arn if is_arn(arn) => named.push(arn.to_owned()),
                other => return Err(malformed(format!("Invalid principal in policy: \"AWS\":\"{other}\""))),
            }
        }
        Ok(Principals::Listed(named))
    }

    /// Returns whether any of the caller's identities is listed. Listing an account includes every caller in it.
    pub(crate) fn include(&self, caller: &Caller) -> bool {
        caller.principals().iter().any(|principal| self.contains(principal))
    }

    /// Returns whether a `NotPrincipal` element exempts the caller. As in IAM, all of the caller's identities must be
    /// listed, including its account.
    pub(crate) fn exempt(&self, caller: &Caller) -> bool {
        caller.principals().iter().all(|principal| self.contains(principal))
    }

    fn contains(&self, principal: &str) -> bool {
        match self {
            Principals::Everybody => true,
            Principals::Listed(named) => named.iter().any(|named| named == principal),
        }
    }
}

fn is_account(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether `text` is an IAM or STS principal ARN. Wildcards are rejected, because they cannot match part of a
/// principal.
fn is_arn(text: &str) -> bool {
    let parts: Vec<&str> = text.splitn(6, ':').collect();
    let [arn, _partition, service, _region, account, name] = parts[..] else { return false };
    let is_complete = is_account(account) && !name.is_empty() && !name.contains(['*', '?']);
    arn == "arn" && ["iam", "sts"].contains(&service) && is_complete
}
