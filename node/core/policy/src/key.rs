//! Condition keys: their names, and their values for a request.

use crate::{Context, Request, caller::CallerKind};
use std::borrow::Cow;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// A global condition key whose value follows from the [`Request`] itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Global {
    CurrentTime,
    EpochTime,
    FederatedProvider,
    PrincipalAccount,
    PrincipalArn,
    PrincipalIsAwsService,
    PrincipalServiceName,
    PrincipalType,
    RequestedRegion,
    ResourceAccount,
    SecureTransport,
    SourceIp,
    UserId,
    UserName,
    ViaAwsService,
}

const GLOBALS: [(&str, Global); 15] = [
    ("aws:currenttime", Global::CurrentTime),
    ("aws:epochtime", Global::EpochTime),
    ("aws:federatedprovider", Global::FederatedProvider),
    ("aws:principalaccount", Global::PrincipalAccount),
    ("aws:principalarn", Global::PrincipalArn),
    ("aws:principalisawsservice", Global::PrincipalIsAwsService),
    ("aws:principalservicename", Global::PrincipalServiceName),
    ("aws:principaltype", Global::PrincipalType),
    ("aws:requestedregion", Global::RequestedRegion),
    ("aws:resourceaccount", Global::ResourceAccount),
    ("aws:securetransport", Global::SecureTransport),
    ("aws:sourceip", Global::SourceIp),
    ("aws:userid", Global::UserId),
    ("aws:username", Global::UserName),
    ("aws:viaawsservice", Global::ViaAwsService),
];

const PRINCIPAL_TAG: &str = "aws:principaltag/";

/// The keys that services and sessions supply with one value. A name that ends in `/` is followed by a tag key.
const SINGLE_VALUED: &[&str] = &[
    "application-autoscaling:scalable-dimension",
    "application-autoscaling:service-namespace",
    "aws:multifactorauthpresent",
    "aws:requesttag/",
    "aws:resourcetag/",
    "aws:sourceidentity",
    "aws:sourcevpce",
    "aws:tokenissuetime",
    "aws:vpcsourceip",
    "cloudwatch:namespace",
    "dynamodb:enclosingoperation",
    "dynamodb:fulltablescan",
    "dynamodb:returnconsumedcapacity",
    "dynamodb:returnvalues",
    "dynamodb:select",
    "iam:associatedresourcearn",
    "iam:passedtoservice",
    "iam:permissionsboundary",
    "iam:policyarn",
    "iam:resourcetag/",
    "lambda:functionarn",
    "lambda:functionurlauthtype",
    "lambda:invokedviafunctionurl",
    "lambda:principal",
    "lambda:sourcefunctionarn",
    "lambda:vpcids",
    "s3:authtype",
    "s3:delimiter",
    "s3:existingobjecttag/",
    "s3:if-match",
    "s3:if-none-match",
    "s3:max-keys",
    "s3:objectcreationoperation",
    "s3:prefix",
    "s3:requestobjecttag/",
    "s3:resourceaccount",
    "s3:signatureversion",
    "s3:x-amz-acl",
    "s3:x-amz-content-sha256",
    "s3:x-amz-copy-source",
    "s3:x-amz-metadata-directive",
    "s3:x-amz-server-side-encryption",
    "s3:x-amz-storage-class",
    "sts:externalid",
    "sts:rolesessionname",
    "sts:sourceidentity",
    PRINCIPAL_TAG,
];

/// The keys that services supply with a list of values.
const MULTIVALUED: &[&str] = &[
    "acm:domainnames",
    "aws:tagkeys",
    "dynamodb:attributes",
    "dynamodb:firstpartitionkeyvalues",
    "dynamodb:fourthpartitionkeyvalues",
    "dynamodb:leadingkeys",
    "dynamodb:secondpartitionkeyvalues",
    "dynamodb:thirdpartitionkeyvalues",
    "lambda:layer",
    "lambda:securitygroupids",
    "lambda:subnetids",
    "s3:requestobjecttagkeys",
    "sts:transitivetagkeys",
];

/// The keys that name a caller or its origin, and that no anonymous request has.
const CALLER_KEYS: &[&str] = &[
    "aws:principalarn",
    "aws:principalorgid",
    "aws:principalservicename",
    "aws:sourceaccount",
    "aws:sourcearn",
    "aws:sourceowner",
    "aws:username",
];

/// The claims of a web identity token that are supplied as `<issuer>:<claim>`.
const CLAIMS: &[&str] = &["amr", "aud", "email", "oaud", "sub"];

/// A condition key that a policy names, in a condition or in a variable.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Key {
    /// The name as the policy spells it.
    pub(crate) spelling: String,
    /// The name in the form that [`Context::values`] receives.
    pub(crate) name: String,
    pub(crate) global: Option<Global>,
    pub(crate) is_multivalued: bool,
}

impl Key {
    pub(crate) fn new(spelling: &str) -> Key {
        let (prefix, rest) = spelling.split_at(spelling.find('/').unwrap_or(spelling.len()));
        let name = prefix.to_ascii_lowercase() + rest;
        let global = GLOBALS.iter().find(|(known, _)| *known == name).map(|(_, global)| *global);
        Key { spelling: spelling.to_owned(), is_multivalued: MULTIVALUED.contains(&name.as_str()), name, global }
    }

    /// Returns whether the key's values are the keys of tags.
    pub(crate) fn has_tag_keys(&self) -> bool {
        matches!(self.name.as_str(), "aws:tagkeys" | "s3:requestobjecttagkeys" | "sts:transitivetagkeys")
    }

    /// Returns whether only the requests of known callers can have this key.
    pub(crate) fn names_caller(&self) -> bool {
        CALLER_KEYS.contains(&self.name.as_str())
    }

    /// Returns whether any request to Stator can have this key.
    pub(crate) fn is_supplied(&self) -> bool {
        let is_named = |known: &&str| self.name == *known || known.ends_with('/') && self.name.starts_with(*known);
        let is_claim = self.name.rsplit_once(':').is_some_and(|(_, claim)| CLAIMS.contains(&claim));
        self.global.is_some() || self.is_multivalued || is_claim || SINGLE_VALUED.iter().any(is_named)
    }

    /// Returns the key's values for `request`, or an empty list if the request lacks the key.
    pub(crate) fn values<'r>(&self, request: &Request<'r>) -> Vec<Cow<'r, str>> {
        if let Some(value) = self.global.and_then(|global| global.value(request)) {
            return vec![value];
        }
        let (caller, context) = (request.caller, request.context);
        let values = match self.name.strip_prefix(PRINCIPAL_TAG) {
            Some(tag) => {
                let tags = caller.tags.iter().filter(|(key, _)| key.eq_ignore_ascii_case(tag));
                tags.map(|(_, value)| Cow::Borrowed(value.as_str())).collect()
            }
            None => caller.keys.values(&self.name),
        };
        if values.is_empty() { context.values(&self.name) } else { values }
    }
}

impl Global {
    fn value<'r>(self, request: &Request<'r>) -> Option<Cow<'r, str>> {
        let caller = request.caller;
        let flag = |is_set: bool| if is_set { "true" } else { "false" };
        let text = match self {
            Global::CurrentTime => {
                let now = OffsetDateTime::from_unix_timestamp_nanos(i128::from(request.now_ms) * 1_000_000).ok()?;
                return now.format(&Rfc3339).ok().map(Cow::Owned);
            }
            Global::EpochTime => return Some((request.now_ms / 1_000).to_string().into()),
            Global::SourceIp => return Some(request.source?.to_canonical().to_string().into()),
            Global::UserId | Global::PrincipalAccount if caller.kind == CallerKind::Anonymous => Some(caller.arn()),
            Global::UserId => return caller.is_in_account().then(|| caller.user_id().into()),
            Global::FederatedProvider => (caller.kind == CallerKind::Federated).then_some(caller.arn()),
            Global::PrincipalAccount => caller.is_in_account().then_some(caller.account.as_str()),
            Global::PrincipalArn => caller.is_in_account().then_some(caller.principal_arn()),
            Global::PrincipalIsAwsService => Some(flag(caller.kind == CallerKind::Service)),
            Global::PrincipalServiceName => (caller.kind == CallerKind::Service).then_some(caller.arn()),
            Global::PrincipalType => match caller.kind {
                CallerKind::Root => Some("Account"),
                CallerKind::User { .. } => Some("User"),
                CallerKind::Session { .. } => Some("AssumedRole"),
                CallerKind::Anonymous => Some("Anonymous"),
                CallerKind::Federated | CallerKind::Service => None,
            },
            Global::RequestedRegion => Some(request.region),
            // A cluster is one account, which also owns the resources whose ARNs name none.
            Global::ResourceAccount => {
                let account = request.resource.split(':').nth(4).filter(|account| !account.is_empty());
                Some(account.unwrap_or(&caller.account))
            }
            Global::SecureTransport => Some(flag(request.is_secure)),
            Global::UserName => caller.user_name(),
            // There are no forward access sessions. A `Deny` by address often tests the key, so it must be present.
            Global::ViaAwsService => Some(flag(false)),
        };
        text.map(Cow::Borrowed)
    }
}
