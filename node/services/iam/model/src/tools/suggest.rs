//! Derives the least identity policy that covers a principal's requests from audit events.

mod coverage;
mod resource;
#[cfg(test)]
mod tests;

use crate::tools::{Principal, principal::ambiguous, time_ms};
use coverage::Coverage;
use serde::Serialize;
use serde_json::Value;
use stator_iam::quotas::POLICY_SIZE_MAX;
use stator_policy::{Kind, POLICY_BYTES_MAX, Policy};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of distinct pairs of resource and action. This bounds the memory.
const GRANTS_MAX: usize = 10_000;
/// The operations that need no permission.
const UNAUTHORIZED_OPERATIONS: [&str; 2] = ["GetCallerIdentity", "GetSessionToken"];
/// The prefixes of the errors for malformed requests. Such a request never succeeds, and may name no resource.
const MALFORMED_ERRORS: [&str; 3] = ["Validation", "Serialization", "InvalidParameter"];

/// Selects the events that a policy must cover.
pub struct Selection {
    /// The caller of the requests.
    pub principal: Principal,
    /// The start of the time range, in milliseconds since the Unix epoch. Events have whole seconds.
    pub since_ms: u64,
    /// The end of the time range, inclusive.
    pub until_ms: u64,
    /// Whether to cover denied requests too.
    pub includes_denied: bool,
}

/// The actions and resources that a principal has used. Its size does not depend on the length of the logs.
pub struct Activity {
    selection: Selection,
    /// Pairs of a resource pattern and an action.
    grants: BTreeSet<(String, String)>,
    /// Whether any selected event is that of a user, and of a role.
    has_user: bool,
    has_role: bool,
    /// The first two unique ids of users and roles in the selected events.
    principal_ids: BTreeSet<String>,
    coverage: Coverage,
    /// The number of occurrences of each reason why the policy may be incomplete.
    omissions: BTreeMap<&'static str, u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Document<'a> {
    version: &'a str,
    statement: Vec<Statement<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Statement<'a> {
    effect: &'a str,
    action: Vec<&'a str>,
    resource: Vec<&'a str>,
}

impl Activity {
    /// Returns an activity without events.
    pub fn new(mut selection: Selection) -> Activity {
        selection.since_ms -= selection.since_ms % 1_000;
        let (grants, principal_ids, coverage, omissions) = Default::default();
        Activity { selection, grants, has_user: false, has_role: false, principal_ids, coverage, omissions }
    }

    /// Adds the next line of a node's audit log.
    pub fn add_line(&mut self, line: &[u8]) {
        let event: Value = serde_json::from_slice(line).unwrap_or_default();
        let Some(at_ms) = event["eventTime"].as_str().and_then(time_ms) else {
            return self.omit("lines that are not audit events", 1);
        };
        let Selection { since_ms, until_ms, .. } = self.selection;
        let is_from_node = event["eventType"] == "AwsServiceEvent";
        // A node reports dropped events afterwards, so a report after the range may concern it.
        if is_from_node && event["eventName"] == "DropEvents" && at_ms >= since_ms {
            self.omit("events that a node dropped", event["requestParameters"]["count"].as_u64().unwrap_or(1));
        }
        if at_ms > until_ms {
            return;
        }
        if is_from_node && event["eventName"] == "StartLogging" {
            self.coverage.restart(&event["requestParameters"], at_ms >= since_ms);
        } else if at_ms >= since_ms {
            self.coverage.add_event();
            if is_caller(&self.selection.principal, &event["userIdentity"]) {
                self.add_request(&event);
            }
        }
    }

    /// Ends a node's log. Call this after its last line.
    pub fn end_log(&mut self) {
        self.coverage.end_log();
    }

    fn omit(&mut self, reason: &'static str, count: u64) {
        let total = self.omissions.entry(reason).or_default();
        *total = total.saturating_add(count);
    }

    fn add_request(&mut self, event: &Value) {
        self.has_user |= event["userIdentity"]["type"] == "IAMUser";
        self.has_role |= event["userIdentity"]["type"] == "AssumedRole";
        if self.principal_ids.len() < 2 {
            // A session's id is its role's id, a colon and its name.
            let id = event["userIdentity"]["principalId"].as_str().and_then(|id| id.split(':').next());
            self.principal_ids.extend(id.map(str::to_owned));
        }
        let (name, details) = (event["eventName"].as_str().unwrap_or_default(), &event["additionalEventData"]);
        let error = event["errorCode"].as_str().unwrap_or_default();
        if MALFORMED_ERRORS.iter().any(|prefix| error.starts_with(prefix)) {
            return;
        }
        if error.starts_with("AccessDenied") && !self.selection.includes_denied {
            self.omit("denied requests (--include-denied adds them)", 1);
            // The allowed statements of this batch were executed.
            if name != "BatchExecuteStatement" {
                return;
            }
        }
        if details["authorizationsTruncated"] == true {
            self.omit("requests whose list of authorizations is truncated", 1);
        }
        let decisions = details["authorizations"].as_array();
        if decisions.is_none() && error.is_empty() && !UNAUTHORIZED_OPERATIONS.contains(&name) {
            self.omit("requests without authorizations", 1);
        }
        // A request that omits its resource is authorized on `*` before it fails. It must not widen the policy.
        let has_failed = !error.is_empty() && !error.starts_with("AccessDenied");
        for decision in decisions.into_iter().flatten().filter(|one| !has_failed || one["resource"] != "*") {
            if decision["allowed"] == true || self.selection.includes_denied {
                self.add_grant(decision);
            }
        }
    }

    fn add_grant(&mut self, decision: &Value) {
        let Some(grant) = grant(decision) else {
            return self.omit("actions or resources that a policy cannot name", 1);
        };
        if self.grants.len() < GRANTS_MAX {
            self.grants.insert(grant);
        }
    }

    /// Returns the reasons why the policy may lack permissions, may have too many, or may be too large to store.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.coverage.warnings();
        let omissions = self.omissions.iter();
        warnings.extend(omissions.map(|(reason, count)| format!("the policy does not cover {reason}: {count}")));
        if self.has_role {
            warnings.push(
                "the policy lacks the stream, log and destination actions that a node performs for a function's role: \
                 if a function has this role, keep AWSLambdaBasicExecutionRole for its logs, \
                 AWSLambdaDynamoDBExecutionRole for its mappings, and the permissions for its destinations"
                    .to_owned(),
            );
        }
        if self.principal_ids.len() > 1 {
            warnings.push(
                "the policy merges the requests of several principal ids, for example of a deleted and a new user of \
                 this name: use --since to leave out the earlier one"
                    .to_owned(),
            );
        }
        // IAM does not count white space.
        let size = serde_json::to_string(&self.document()).map_or(0, |text| text.chars().count());
        if size > POLICY_SIZE_MAX {
            warnings.push(format!(
                "the policy has {size} characters, but a managed policy may have {POLICY_SIZE_MAX}: split it, or \
                 replace similar resources with a wildcard"
            ));
        }
        warnings
    }

    /// Returns the policy's JSON text. Fails if there are no requests, or too many resources for a valid policy.
    pub fn policy(&self) -> Result<String, String> {
        if let Principal::Name(name) = &self.selection.principal
            && self.has_user
            && self.has_role
        {
            return Err(ambiguous(name));
        }
        if self.grants.is_empty() {
            return Err("the audit log has no allowed request of this principal in this time range".to_owned());
        }
        let document = self.document();
        let indented = serde_json::to_string_pretty(&document).ok().filter(|text| text.len() < POLICY_BYTES_MAX);
        let text = indented.map_or_else(|| serde_json::to_string(&document), Ok).map_err(|error| error.to_string())?;
        if self.grants.len() >= GRANTS_MAX || text.len() >= POLICY_BYTES_MAX {
            return Err("the requests name too many resources for one policy: choose a shorter time range".to_owned());
        }
        Policy::parse(&text, Kind::Identity)
            .map_err(|error| format!("the audit log gives no valid policy: {error}"))?;
        Ok(text)
    }

    /// Returns one statement for each group of resources that have the same actions.
    fn document(&self) -> Document<'_> {
        let mut actions = BTreeMap::<&str, Vec<&str>>::new();
        for (resource, action) in &self.grants {
            actions.entry(resource).or_default().push(action);
        }
        let mut resources = BTreeMap::<Vec<&str>, Vec<&str>>::new();
        for (resource, action) in actions {
            resources.entry(action).or_default().push(resource);
        }
        let statements =
            resources.into_iter().map(|(action, resource)| Statement { effect: "Allow", action, resource });
        Document { version: "2012-10-17", statement: statements.collect() }
    }
}

/// Returns the resource pattern and the action for an entry of `authorizations`.
fn grant(decision: &Value) -> Option<(String, String)> {
    let action = decision["action"].as_str()?;
    let is_name =
        |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    action.split_once(':').filter(|(service, name)| is_name(service) && is_name(name))?;
    Some((resource::pattern(action, decision["resource"].as_str()?)?, action.to_owned()))
}

/// Returns whether the `userIdentity` of an event is the principal.
fn is_caller(principal: &Principal, identity: &Value) -> bool {
    let has_name = |value: &Value, name: &str| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(name));
    let is_user = |name: &str| has_name(&identity["userName"], name);
    let is_role = |name: &str| has_name(&identity["sessionContext"]["sessionIssuer"]["userName"], name);
    let session_name = identity["arn"].as_str().and_then(|arn| arn.rsplit('/').next());
    match principal {
        Principal::Root(_) => identity["type"] == "Root",
        Principal::User(name) => is_user(name),
        Principal::Role { name, session } => is_role(name) && (session.is_none() || session.as_deref() == session_name),
        Principal::Name(name) => is_user(name) || is_role(name) || identity["accessKeyId"] == name.as_str(),
    }
}
