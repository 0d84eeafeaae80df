//! The `Principal` and `NotPrincipal` elements of a statement.

use crate::{
    Kind, PolicyError,
    caller::{Caller, CallerKind, root_arn},
    members::{Members, malformed, texts},
    pattern::ARN_PARTS,
    request::Evaluation,
};
use stator_item::json::Json;

/// The identity of a caller that a statement names. The more specific it is, the fewer other policies must also allow
/// the request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Grantee {
    Account,
    /// The role of the caller's session.
    Role,
    /// The caller itself, or everybody.
    Caller,
}

/// The principals that a statement names.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Principals {
    has_wildcard: bool,
    /// The `AWS` principals. An account id is stored as the account's root ARN.
    arns: Vec<String>,
    services: Vec<String>,
    /// The `Federated` principals.
    pub(crate) providers: Vec<String>,
    /// Whether the element is `NotPrincipal`.
    pub(crate) is_negated: bool,
}

impl Principals {
    pub(crate) fn read(json: &Json<'_>, is_negated: bool, kind: Kind) -> Result<Principals, PolicyError> {
        let mut principals = Principals { is_negated, ..Principals::default() };
        if let Some(text) = json.as_str() {
            return match (text, kind) {
                ("*", Kind::Trust) => {
                    Err(malformed("AssumeRolepolicy contained an invalid principal: \"STAR\":\"*\"."))
                }
                ("*", _) => Ok(Principals { has_wildcard: true, ..principals }),
                _ => Err(malformed(format!("Invalid principal in policy: {text}"))),
            };
        }
        let members = Members::read(json, "A principal", &["AWS", "CanonicalUser", "Federated", "Service"])?;
        let list = |name: &str| -> Result<Vec<String>, PolicyError> {
            let names = members.get(name).map(|json| texts(json, name)).transpose()?;
            Ok(names.into_iter().flatten().map(str::to_owned).collect())
        };
        // No caller is a canonical user, so only check the syntax.
        list("CanonicalUser")?;
        (principals.providers, principals.services) = (list("Federated")?, list("Service")?);
        for name in list("AWS")? {
            match name.as_str() {
                "*" => return Ok(Principals { has_wildcard: true, ..principals }),
                account if is_account(account) => principals.arns.push(root_arn(account)),
                arn if is_principal_arn(arn, kind) => principals.arns.push(arn.to_owned()),
                other => return Err(malformed(format!("Invalid principal in policy: \"AWS\":\"{other}\""))),
            }
        }
        Ok(principals)
    }

    /// Returns the most specific identity of the caller that the element covers, or `None` if it covers none.
    pub(crate) fn cover(&self, evaluation: &Evaluation<'_>, is_allow: bool) -> Option<Grantee> {
        let caller = evaluation.request.caller;
        // A web identity is allowed only by the name of its provider, and never as one of everybody.
        if is_allow && caller.kind == CallerKind::Federated {
            return (!self.is_negated && is_listed(&self.providers, caller.arn())).then_some(Grantee::Caller);
        }
        match (self.is_negated, is_allow) {
            (false, true) => self.find(caller),
            (false, false) => self.find(caller).or_else(|| caller.aliases.iter().find_map(|alias| self.find(alias))),
            (true, true) => self.find(caller).is_none().then_some(Grantee::Caller),
            // As in IAM, `NotPrincipal` exempts no caller that has a permissions boundary.
            (true, false) => (evaluation.has_boundary || !self.lists_all_identities(caller)).then_some(Grantee::Caller),
        }
    }

    /// Returns whether an `Allow` with this element covers anonymous callers.
    pub(crate) fn allows_everybody(&self) -> bool {
        self.has_wildcard != self.is_negated
    }

    fn find(&self, caller: &Caller) -> Option<Grantee> {
        let names = match caller.kind {
            CallerKind::Federated => &self.providers,
            CallerKind::Service => &self.services,
            _ => &self.arns,
        };
        if self.has_wildcard || is_listed(names, caller.arn()) {
            Some(Grantee::Caller)
        } else if is_listed(names, caller.principal_arn()) {
            Some(Grantee::Role)
        } else {
            (caller.is_in_account() && is_listed(names, &caller.account_arn)).then_some(Grantee::Account)
        }
    }

    /// Returns whether the caller's account, its role and the caller itself are all listed.
    fn lists_all_identities(&self, caller: &Caller) -> bool {
        if self.has_wildcard || !caller.is_in_account() {
            return self.find(caller).is_some();
        }
        [caller.account_arn.as_str(), caller.principal_arn(), caller.arn()].iter().all(|arn| is_listed(&self.arns, arn))
    }

    pub(crate) fn users_and_roles(&self) -> impl Iterator<Item = &str> {
        let is_user_or_role = |name: &str| name.starts_with("user/") || name.starts_with("role/");
        self.arns.iter().map(String::as_str).filter(move |arn| resource_of(arn).is_some_and(is_user_or_role))
    }
}

fn is_listed(names: &[String], name: &str) -> bool {
    names.iter().any(|listed| listed == name)
}

fn is_account(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether `text` is an IAM or STS principal ARN. Wildcards are rejected, because they cannot match part of a
/// principal.
fn is_principal_arn(text: &str, kind: Kind) -> bool {
    let Some(name) = resource_of(text).filter(|name| !name.is_empty() && !name.contains(['*', '?'])) else {
        return false;
    };
    let prefixes = ["user/", "role/", "assumed-role/", "federated-user/"];
    // Stored resource-based policies may name other resources, such as groups, which match no caller.
    kind == Kind::Resource || name == "root" || prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the last part of an IAM or STS ARN, such as `user/ada`.
fn resource_of(text: &str) -> Option<&str> {
    let parts: Vec<&str> = text.splitn(ARN_PARTS, ':').collect();
    let ["arn", _partition, "iam" | "sts", _region, account, name] = parts[..] else { return None };
    is_account(account).then_some(name)
}
