//! Explains a decision, for the policy simulator and `stator iam explain`.

use crate::{
    Denial, Layer, Permissions, Policy, Request, StatementId, decision::decide_in, key::Key, request::Evaluation,
};
use std::sync::Arc;

/// Maximum number of missing keys in an explanation.
const MISSING_KEYS_MAX: usize = 50;

/// A decision, with the statements that led to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explanation {
    /// The result of [`decide`](crate::decide).
    pub decision: Result<(), Denial>,
    /// All statements that apply to the request, in the order of their layers.
    pub matched: Vec<Match>,
    /// The condition keys that the request lacks, although a statement for its caller, action and resource uses
    /// them. Only the first 50 are listed.
    pub missing_keys: Vec<String>,
    /// The work that the explanation took, in comparisons. It is at most about two million.
    pub steps: usize,
}

/// A statement that applies to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Match {
    /// The layer of the statement's policy.
    pub layer: Layer,
    /// The name of the policy. A resource-based or trust policy has the name of the request's resource.
    pub policy: Arc<str>,
    /// The statement within the policy.
    pub statement: StatementId,
    /// Whether the statement's effect is `Allow`.
    pub is_allow: bool,
}

/// Decides a request like [`decide`](crate::decide), and evaluates every statement to explain the decision.
pub fn explain(request: &Request<'_>, permissions: &Permissions, resource_policy: Option<&Policy>) -> Explanation {
    let deciding = Evaluation::new(request, permissions.boundary.is_some());
    let decision = decide_in(&deciding, permissions, resource_policy);
    let mut explanation = Explanation { decision, matched: Vec::new(), missing_keys: Vec::new(), steps: 0 };
    let evaluation = Evaluation::new(request, permissions.boundary.is_some());
    for (layer, policies) in permissions.layers() {
        for named in policies.unwrap_or_default() {
            explanation.add(&evaluation, layer, &named.name, &named.policy);
        }
    }
    if let Some(policy) = resource_policy {
        explanation.add(&evaluation, Layer::of_resource_policy(policy), &request.resource.into(), policy);
    }
    explanation.steps = deciding.budget.spent().saturating_add(evaluation.budget.spent());
    explanation
}

impl Explanation {
    fn add(&mut self, evaluation: &Evaluation<'_>, layer: Layer, name: &Arc<str>, policy: &Policy) {
        for statement in policy.statements.iter().filter(|statement| statement.addresses(evaluation).is_some()) {
            if statement.evaluate(evaluation).is_some() && !evaluation.budget.is_exhausted() {
                let (id, is_allow) = (statement.id.clone(), statement.is_allow);
                self.matched.push(Match { layer, policy: name.clone(), statement: id, is_allow });
            }
            // A statement for other resources is irrelevant, unless a missing variable is the reason for the mismatch.
            let is_missing =
                |key: &Key| evaluation.values(key).is_ok_and(|all| all.is_empty()) && !evaluation.budget.is_exhausted();
            if !statement.resources.cover(evaluation, statement.is_allow) && !statement.resources.keys().any(is_missing)
            {
                continue;
            }
            for key in statement.keys().filter(|key| is_missing(key)) {
                if self.missing_keys.len() < MISSING_KEYS_MAX
                    && !self.missing_keys.iter().any(|known| known.eq_ignore_ascii_case(&key.spelling))
                {
                    self.missing_keys.push(key.spelling.clone());
                }
            }
        }
    }
}
