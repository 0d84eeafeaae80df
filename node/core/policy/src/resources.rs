//! The `Resource` and `NotResource` elements of a statement.

use crate::{
    Grammar, Kind, PolicyError,
    key::Key,
    members::malformed,
    pattern::{Pattern, is_complete_arn},
    request::{Evaluation, Unknown},
    template::{OPENING, Template},
};

const S3_ARN_PREFIX: &str = "arn:aws:s3:::";
/// Follows an object's key that ends in `*`, so that its ARN does not stand for a prefix.
const END_OF_KEY: char = '\u{ffff}';
/// The end of the ARN that stands for all executions of all state machines.
const ALL_EXECUTIONS: &str = ":execution:*:*";
/// Wildcards match colons, so a pattern for one of these types also matches the executions of a machine with that name.
const OTHER_WORKFLOW_TYPES: [&str; 4] = ["stateMachine", "activity", "express", "mapRun"];
const EXECUTE_API_ARN_PREFIX: &str = "arn:aws:execute-api:";

/// The resources that a statement covers. They are case-sensitive.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Resources {
    templates: Vec<Template>,
    /// Whether the element is `NotResource`.
    is_negated: bool,
}

impl Resources {
    pub(crate) fn all() -> Resources {
        Resources { templates: Vec::new(), is_negated: true }
    }

    /// Checks that each resource is `*` or starts like an ARN.
    pub(crate) fn check_format(texts: &[&str], kind: Kind) -> Result<(), PolicyError> {
        match texts.iter().find(|text| **text != "*" && !text.starts_with("arn:")) {
            None => Ok(()),
            Some(text) if kind == Kind::Resource => Err(malformed(format!("Policy has invalid resource: {text}"))),
            Some(text) => Err(malformed(format!("Resource {text} must be in ARN format or \"*\"."))),
        }
    }

    /// Parses resources that passed [`Resources::check_format`].
    pub(crate) fn read(texts: &[&str], is_negated: bool, grammar: Grammar) -> Result<Resources, PolicyError> {
        let mut templates = Vec::new();
        for &text in texts {
            // Variables are allowed only in the last part of an ARN.
            if grammar.has_variables && text.split_once(OPENING).is_some_and(|(before, _)| !is_complete_arn(before)) {
                return Err(malformed(match grammar.kind {
                    Kind::Resource => format!("A policy variable must follow the fifth colon of an ARN: {text}"),
                    Kind::Identity | Kind::Trust => "The policy failed legacy parsing".to_owned(),
                }));
            }
            templates.push(Template::read(text, grammar.has_variables, true)?);
            // The missing parts of an ARN match anything. In a resource-based policy, this applies only to ARNs without
            // wildcards.
            let is_extended = match grammar.kind {
                Kind::Resource => is_partial_arn(text),
                Kind::Identity | Kind::Trust => !is_complete_arn(text) && !text.ends_with('*'),
            };
            if is_extended {
                templates.push(Pattern::new(&format!("{}:*", text.strip_suffix(':').unwrap_or(text))).into());
            }
        }
        Ok(Resources { templates, is_negated })
    }

    pub(crate) fn cover(&self, evaluation: &Evaluation<'_>, is_allow: bool) -> bool {
        let (resource, is_forbidden_list) =
            (without_end_of_key(evaluation.request.resource), is_allow == self.is_negated);
        let mut is_listed = self.lists(resource, evaluation, is_forbidden_list);
        // Some S3 servers treat `a//b` and `/a/b` as `a/b`, so extra slashes must not avoid a forbidden resource.
        if is_forbidden_list && !is_listed && resource.starts_with(S3_ARN_PREFIX) && resource.contains("//") {
            let segments: Vec<&str> = resource.split('/').filter(|segment| !segment.is_empty()).collect();
            is_listed = self.lists(&segments.join("/"), evaluation, is_forbidden_list);
        }
        is_listed != self.is_negated
    }

    /// Returns whether a pattern matches `resource`. For an S3 prefix, a list of forbidden resources needs to match
    /// only one object under it, and any other list must match all. The same holds for all buckets or executions.
    fn lists(&self, resource: &str, evaluation: &Evaluation<'_>, is_forbidden_list: bool) -> bool {
        let budget = &evaluation.budget;
        // A client chooses the path in this ARN. The wildcards of `*:*:API/*` must not extend to a colon in that path,
        // or `/admin/x:API/y` would be allowed in every other API.
        let escaped = if is_forbidden_list { None } else { escape_colons_in_path(resource) };
        let is_one_object = evaluation.request.resource.ends_with(END_OF_KEY);
        let s3_prefix = resource.strip_suffix('*').filter(|prefix| prefix.starts_with(S3_ARN_PREFIX) && !is_one_object);
        let matches = |pattern: &Pattern| match (&escaped, s3_prefix) {
            (Some(escaped), _) => pattern.matches_arn(resource, budget) || pattern.matches(escaped, budget),
            (None, None) if is_forbidden_list && resource.ends_with(ALL_EXECUTIONS) => {
                !OTHER_WORKFLOW_TYPES.iter().any(|name| pattern.has_resource_type(name))
                    && pattern.matches_any_name_in(resource, budget)
                    || pattern.matches(resource, budget)
            }
            (None, None) => pattern.matches(resource, budget),
            (None, Some(S3_ARN_PREFIX)) if is_forbidden_list => pattern.matches_any_name_in(resource, budget),
            (None, Some(prefix)) if is_forbidden_list => pattern.matches_any_with(prefix),
            (None, Some(prefix)) => pattern.matches_all_with(prefix, budget),
        };
        self.templates.iter().any(|template| match template.expand(evaluation) {
            Ok(pattern) => pattern.is_some_and(|pattern| matches(&pattern)),
            Err(Unknown) => is_forbidden_list,
        })
    }

    /// Returns whether the element is `NotResource` or lists `*`, so that it covers resources of every service.
    pub(crate) fn is_unbounded(&self) -> bool {
        self.is_negated || self.templates.contains(&Pattern::new("*").into())
    }

    /// Returns the condition keys of the variables.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.templates.iter().flat_map(Template::keys)
    }
}

/// Returns the [resource](crate::Request::resource) of a request for one object, in which `*` is no wildcard.
pub fn s3_object_arn(bucket: &str, key: &str) -> String {
    let mut arn = format!("{S3_ARN_PREFIX}{bucket}/{key}");
    if key.ends_with(['*', END_OF_KEY]) {
        arn.push(END_OF_KEY);
    }
    arn
}

/// Returns a request's resource without what [`s3_object_arn`] appended.
pub(crate) fn without_end_of_key(resource: &str) -> &str {
    resource.strip_suffix(END_OF_KEY).filter(|arn| arn.starts_with(S3_ARN_PREFIX)).unwrap_or(resource)
}

/// Returns the ARN of an API's method with `%3A` for each colon in its path, or `None` if there is no such colon.
fn escape_colons_in_path(resource: &str) -> Option<String> {
    let (_, path) = resource.strip_prefix(EXECUTE_API_ARN_PREFIX)?.split_once('/')?;
    path.contains(':').then(|| resource[..resource.len() - path.len()].to_owned() + &path.replace(':', "%3A"))
}

/// Returns whether `text` has neither all parts of an ARN nor a wildcard.
fn is_partial_arn(text: &str) -> bool {
    !is_complete_arn(text) && !text.contains(['*', '?'])
}
