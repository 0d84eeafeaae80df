//! The IAM actions of control operations, from AWS's Service Authorization Reference for API Gateway Management.
//!
//! A request is authorized by its method and path before it runs, and by its [`Effects`] before it commits.

use super::{SIGNING_NAME, effects::Effects, resource::ResourcePath};
use serde::Deserialize;
use stator_acm_service::handler::check_certificate_not_denied;
use stator_api_gateway_model::state::{ControlError, StringMap};
use stator_aws::Error;
use stator_gateway::{Action, Allowed, Call, Keys, Tagged, UncomputedKeys};
use stator_logs_service::authorization::authorize_delivery;
use std::collections::BTreeMap;

const SERVICE_PRINCIPAL: &str = "apigateway.amazonaws.com";
const UPDATE_POLICY: Action<'static> = Action { service: SIGNING_NAME, name: "UpdateRestApiPolicy" };
/// The most tags in a request. It bounds the cost of a decision, and is above the quota for a resource.
const REQUEST_TAGS_MAX: usize = 200;

/// The new values of tags by key. `None` removes the tag.
pub(super) type TagChanges = BTreeMap<String, Option<String>>;

/// Returns the tags that a request names. A malformed body has none, and the operation rejects it.
pub(super) fn requested_tags(query: &[(String, String)], body: &[u8]) -> Result<TagChanges, ControlError> {
    #[derive(Default, Deserialize)]
    struct Body {
        tags: TagChanges,
    }
    let mut tags = serde_json::from_slice::<Body>(body).unwrap_or_default().tags;
    tags.extend(query.iter().filter(|(name, _)| name == "tagKeys").map(|(_, key)| (key.clone(), None)));
    if tags.len() > REQUEST_TAGS_MAX {
        return Err(ControlError::BadRequest(format!("A request can name at most {REQUEST_TAGS_MAX} tags.")));
    }
    Ok(tags)
}

/// Returns a test of whether a `Deny` keeps the caller from reading the resource with a path and tags.
pub(super) fn denied_reads(call: &Call<'_>) -> Result<impl Fn(&str, &StringMap) -> bool + Send + Sync + use<>, Error> {
    let (denials, region) = (call.denials()?, call.gateway.owner()?.region);
    Ok(move |path: &str, tags: &StringMap| {
        let resource = Tagged(ResourcePath::parse(path).arn(&region), Some(tags));
        denials.contains(Action { service: SIGNING_NAME, name: "GET" }, &resource, &UncomputedKeys)
    })
}

/// The decisions on one request against one revision of the catalog.
pub(super) struct Authorization<'a> {
    pub call: &'a Call<'a>,
    pub path: &'a ResourcePath,
    pub resource_tags: StringMap,
}

impl Authorization<'_> {
    /// Authorizes `apigateway:METHOD` on the request's path.
    pub fn check_request(&self, tags: &TagChanges) -> Result<Allowed, Error> {
        self.check_action(Action { service: SIGNING_NAME, name: self.call.head.method.as_str() }, tags)
    }

    /// Authorizes `action` on the path.
    pub fn check_action(&self, action: Action<'_>, tags: &TagChanges) -> Result<Allowed, Error> {
        let (region, context) = (self.call.gateway.owner()?.region, self.context(tags));
        let allowed = self.call.authorize_with(action, &self.path.arn(&region), &context)?;
        if self.path.is_tags {
            self.call.check_not_denied(action, &self.path.target_arn(&region), &context)?;
        }
        Ok(allowed)
    }

    /// Authorizes the effects of a request that passed [`check_request`](Self::check_request) with `requested`.
    pub fn check_effects(&self, effects: Effects, requested: &TagChanges) -> Result<(), Error> {
        // An operation may ignore the tags of its request, and an import may set others. Operations on tags keep the
        // requested ones, because repeating them has no effect.
        let mut tags = if self.path.is_tags { requested.clone() } else { TagChanges::new() };
        tags.extend(effects.tagged.iter().flat_map(|(.., changes)| changes.clone()));
        if tags != *requested {
            self.check_request(&tags)?;
        }
        let region = self.call.gateway.owner()?.region;
        let arn = |path: &str| format!("arn:aws:apigateway:{region}::{path}");
        for (name, path, resource_tags) in effects.references {
            let other = Authorization { call: self.call, path: &path, resource_tags };
            other.check_action(Action { service: SIGNING_NAME, name }, &TagChanges::new())?;
        }
        // An operation on tags has had its decision.
        for (path, resource_tags, changes) in effects.tagged.into_iter().filter(|_| !self.path.is_tags) {
            Authorization { call: self.call, path: &path, resource_tags }.check_tagging_not_denied(&changes)?;
        }
        for (group, stream) in &effects.logs {
            authorize_delivery(self.call, group, stream)?;
        }
        for (path, (resource_tags, new_tags)) in effects.policies {
            let api = Authorization { resource_tags, ..*self };
            self.call.authorize_with(UPDATE_POLICY, &arn(&path), &api.context(&tags))?;
            let changed = Authorization { resource_tags: new_tags, ..*self };
            self.call.check_not_denied(UPDATE_POLICY, &arn(&path), &changed.context(&tags))?;
            // The request may be on a stage, which can have other tags.
            self.call.check_not_denied(UPDATE_POLICY, &arn(&path), &self.context(&tags))?;
        }
        for (role, path) in &effects.roles {
            self.call.authorize_pass_role(role, SERVICE_PRINCIPAL, &arn(path))?;
        }
        for (role, path) in effects.affected_roles.difference(&effects.roles) {
            self.call.check_role_not_denied(role, SERVICE_PRINCIPAL, &arn(path))?;
        }
        for ((path, name), resource_tags) in effects.implied_requests {
            let path = ResourcePath::parse(&path);
            // A change on a resource, or within it, has had its decision. An export shows more than its own path.
            if name == "GET" || !self.path.is_within(&path) {
                let context = Authorization { resource_tags, ..*self }.context(&tags);
                self.call.check_not_denied(Action { service: SIGNING_NAME, name }, &path.arn(&region), &context)?;
            }
        }
        let catalog = self.call.gateway.tables.catalog();
        effects.certificates.iter().try_for_each(|arn| check_certificate_not_denied(self.call, &catalog, arn))
    }

    /// Fails if a `Deny` applies to the requests on `/tags/ARN` that would make these changes.
    fn check_tagging_not_denied(&self, changes: &TagChanges) -> Result<(), Error> {
        let arn = self.path.tags_arn(&self.call.gateway.owner()?.region);
        let setting = if self.call.head.uri.path().starts_with("/v2/") { "POST" } else { "PUT" };
        let (set, removed): (TagChanges, TagChanges) = changes.clone().into_iter().partition(|(_, new)| new.is_some());
        for (name, tags) in [(setting, set), ("DELETE", removed)].into_iter().filter(|(_, tags)| !tags.is_empty()) {
            self.call.check_not_denied(Action { service: SIGNING_NAME, name }, &arn, &self.context(&tags))?;
        }
        Ok(())
    }

    fn context(&self, tags: &TagChanges) -> (Keys, UncomputedKeys) {
        let set = tags.iter().filter_map(|(key, value)| Some((key.as_str(), value.as_deref()?)));
        let removed = tags.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key.as_str());
        let keys = Keys::default().with_resource_tags(&self.resource_tags).with_request_tags(set);
        (keys.with("aws:TagKeys", removed), UncomputedKeys)
    }
}
