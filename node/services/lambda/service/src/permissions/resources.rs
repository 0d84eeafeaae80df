//! Functions and event source mappings as resources of IAM actions.

use stator_aws::arn::Owner;
use stator_catalog::{Catalog, MappingId, ResourcePolicy};
use stator_gateway::{Resource, find_tag};
use stator_lambda_model::{
    api::{function_arn, mapping_arn, operation::policy_document},
    state::{Function, LambdaCatalog},
};
use stator_policy::{Kind, Policy};
use std::collections::BTreeMap;

/// Set in the revision of a function's policy, so that the gateway's cache cannot confuse it with a table's policy,
/// whose revisions count up.
const FUNCTION_REVISION_BIT: u64 = 1 << 63;

/// A function, version or alias, which need not exist.
pub(crate) struct FunctionResource<'a> {
    name: &'a str,
    qualifier: Option<&'a str>,
    policy: Option<ResourcePolicy>,
}

impl<'a> FunctionResource<'a> {
    /// Returns the resource without its resource-based policy.
    pub fn new(name: &'a str, qualifier: Option<&'a str>) -> FunctionResource<'a> {
        FunctionResource { name, qualifier, policy: None }
    }

    /// Returns whether AddPermission has given the resource a policy.
    pub fn has_policy(&self, catalog: &Catalog) -> bool {
        let function = catalog.functions().get(self.name);
        function.is_some_and(|function| function.policies.contains_key(self.qualifier.unwrap_or_default()))
    }

    /// Adds the resource-based policy.
    pub fn with_policy(self, catalog: &Catalog) -> FunctionResource<'a> {
        let policy = catalog.functions().get(self.name).and_then(|function| resource_policy(function, self.qualifier));
        FunctionResource { policy, ..self }
    }
}

impl Resource for FunctionResource<'_> {
    fn arn(&self, owner: &Owner) -> String {
        version_arn(owner, self.name, self.qualifier)
    }

    fn policy<'a>(&'a self, _: &'a Catalog) -> Option<&'a ResourcePolicy> {
        self.policy.as_ref()
    }

    fn tag<'a>(&'a self, catalog: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(&catalog.functions().get(self.name)?.tags, key)
    }
}

/// The source of an event source mapping: its ARN, its policy and its tags.
#[derive(Clone, Copy)]
pub(crate) struct SourceResource<'a>(pub &'a str, pub Option<&'a ResourcePolicy>, pub &'a BTreeMap<String, String>);

impl Resource for SourceResource<'_> {
    fn arn(&self, _: &Owner) -> String {
        self.0.to_owned()
    }

    fn policy<'a>(&'a self, _: &'a Catalog) -> Option<&'a ResourcePolicy> {
        self.1
    }

    fn tag<'a>(&'a self, _: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(self.2, key)
    }
}

/// An event source mapping, which need not exist.
pub(crate) struct MappingResource(pub MappingId);

impl MappingResource {
    /// Returns the mapping's tags, if it exists.
    pub fn tags<'c>(&self, catalog: &'c Catalog) -> Option<&'c BTreeMap<String, String>> {
        let of_queue = || Some(&catalog.queue_mappings().get(self.0)?.tags);
        let of_kinesis = || Some(&catalog.kinesis_mappings().get(self.0)?.tags);
        catalog.mappings().get(self.0).map(|mapping| &mapping.tags).or_else(of_queue).or_else(of_kinesis)
    }

    /// Returns the ARN of the mapping's function, if the mapping exists.
    pub fn function<'c>(&self, catalog: &'c Catalog) -> Option<&'c str> {
        let of_queue = || Some(catalog.queue_mappings().get(self.0)?.settings.function.as_str());
        let of_kinesis = || Some(catalog.kinesis_mappings().get(self.0)?.settings.function.as_str());
        let of_table = catalog.mappings().get(self.0).map(|mapping| mapping.settings.function.as_str());
        of_table.or_else(of_queue).or_else(of_kinesis)
    }
}

impl Resource for MappingResource {
    fn arn(&self, owner: &Owner) -> String {
        mapping_arn(owner, self.0)
    }

    fn tag<'a>(&'a self, catalog: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(self.tags(catalog)?, key)
    }
}

/// Returns the ARN that policies are matched against. A version number loses its leading zeros, because `01` would
/// otherwise run version 1 despite a statement that denies it.
pub(crate) fn version_arn(owner: &Owner, function: &str, qualifier: Option<&str>) -> String {
    let number = qualifier.and_then(|text| text.parse::<u64>().ok()).map(|number| number.to_string());
    function_arn(owner, function, number.as_deref().or(qualifier))
}

/// Returns the policy of a function, version or alias, which is certain to parse. AddPermission also accepts statements
/// that Stator cannot evaluate, such as those for other accounts. They can be left out, because all statements allow.
pub(super) fn resource_policy(function: &Function, qualifier: Option<&str>) -> Option<ResourcePolicy> {
    let stored = function.policies.get(qualifier.unwrap_or_default())?;
    let is_valid = |document: &String| Policy::parse(document, Kind::Resource).is_ok();
    let statements = stored.statements.values().filter(|statement| is_valid(&policy_document([*statement])));
    let document = Some(policy_document(statements)).filter(is_valid)?;
    Some(ResourcePolicy { document: document.into(), revision: stored.revision as u64 | FUNCTION_REVISION_BIT })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_a_version_number_have_the_same_arn() {
        let owner = Owner::new("eu-west-1", "000000000000");
        for (qualifier, suffix) in [("1", "1"), ("001", "1"), ("live", "live"), ("$LATEST", "$LATEST")] {
            let expected = format!("arn:aws:lambda:eu-west-1:000000000000:function:f:{suffix}");
            assert_eq!(version_arn(&owner, "f", Some(qualifier)), expected);
        }
    }
}
