//! Matches a caller's statements against an action and a resource once, for many requests.

use crate::{
    Layer, NamedPolicy, Permissions, Policy, Request,
    decision::{Candidate, decide_layers},
    request::Evaluation,
};
use std::sync::Arc;

/// The statements of a caller's policies that can apply to one action on one resource.
///
/// It depends only on the policies, the action and the resource's ARN. Conditions, policy variables and the resource's
/// own policy are evaluated for each request.
#[derive(Debug)]
pub struct PreparedDecision {
    layers: [(Layer, Option<Vec<Selected>>); 3],
    has_boundary: bool,
    /// The work of the selection, which counts against the budget of each decision.
    steps: usize,
}

#[derive(Debug)]
struct Selected {
    policy: Arc<Policy>,
    index: usize,
    /// See [`Candidate::is_matched`].
    is_matched: bool,
}

impl Selected {
    fn candidate(&self) -> Candidate<'_> {
        Candidate { statement: &self.policy.statements[self.index], is_matched: self.is_matched }
    }
}

impl PreparedDecision {
    /// Selects the statements for the action and the resource of `request`.
    pub fn new(request: &Request<'_>, permissions: &Permissions) -> PreparedDecision {
        let has_boundary = permissions.boundary.is_some();
        let evaluation = Evaluation::new(request, has_boundary);
        let layers =
            permissions.layers().map(|(layer, policies)| (layer, policies.map(|all| select(&evaluation, all))));
        PreparedDecision { layers, has_boundary, steps: evaluation.budget.spent() }
    }

    /// Returns `true` only if [`decide`](crate::decide) allows the request, which must have the action and the resource
    /// that were given to [`PreparedDecision::new`].
    ///
    /// Call `decide` after `false`. It has the reason for the denial. It may also allow a request that nearly exhausts
    /// its budget, because it skips some statements whose selection is counted here.
    pub fn allows(&self, request: &Request<'_>, resource_policy: Option<&Policy>) -> bool {
        let evaluation = Evaluation::new(request, self.has_boundary);
        let layers = self.layers.each_ref().map(|(layer, selected)| {
            (*layer, selected.as_ref().map(|selected| selected.iter().map(Selected::candidate)))
        });
        evaluation.budget.spend(self.steps) && decide_layers(&evaluation, layers, resource_policy).is_ok()
    }

    /// Returns the size in memory, without the policies, which are shared with the [`Permissions`].
    pub fn bytes(&self) -> usize {
        let selected = self.layers.iter().filter_map(|(_, selected)| selected.as_ref());
        size_of::<PreparedDecision>() + selected.map(Vec::capacity).sum::<usize>() * size_of::<Selected>()
    }
}

fn select(evaluation: &Evaluation<'_>, policies: &[NamedPolicy]) -> Vec<Selected> {
    let mut selected = Vec::new();
    for NamedPolicy { policy, .. } in policies {
        for (index, statement) in policy.statements.iter().enumerate() {
            // A variable in a resource can have another value in each request.
            let is_constant = statement.principals.is_none() && statement.resources.keys().next().is_none();
            if statement.actions.cover(evaluation.request.action, &evaluation.budget)
                && (!is_constant || statement.resources.cover(evaluation, statement.is_allow))
            {
                selected.push(Selected { policy: policy.clone(), index, is_matched: is_constant });
            }
        }
    }
    selected
}
