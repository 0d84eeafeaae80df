//! Validates cache behaviors, and adds AWS's defaults to them.

use crate::api::{
    Answer, error, forwarding,
    generated::{AllowedMethods, CacheBehavior, CachedMethods, errors},
    non_empty, refuse_features, require,
};
use stator_aws::Error;
use stator_cloudfront_model::state::{Association, Behavior, EventType, ViewerProtocolPolicy, function_arn};
use std::collections::BTreeMap;

/// The valid values of `AllowedMethods`, each in alphabetical order.
const METHOD_SETS: [&str; 3] = ["GET HEAD", "GET HEAD OPTIONS", "DELETE GET HEAD OPTIONS PATCH POST PUT"];

pub(crate) fn parse(given: &mut CacheBehavior, path_pattern: String, account: &str) -> Answer<Behavior> {
    let signers = given.trusted_signers.get_or_insert_default();
    let key_groups = given.trusted_key_groups.get_or_insert_default();
    refuse_features(&[
        (signers.enabled || signers.quantity > 0, "signed URLs and cookies (TrustedSigners)"),
        (key_groups.enabled || key_groups.quantity > 0, "signed URLs and cookies (TrustedKeyGroups)"),
        (!given.field_level_encryption_id.get_or_insert_default().is_empty(), "FieldLevelEncryptionId"),
        (non_empty(&given.realtime_log_config_arn).is_some(), "RealtimeLogConfigArn"),
        (non_empty(&given.response_headers_policy_id).is_some(), "ResponseHeadersPolicyId"),
        (*given.smooth_streaming.get_or_insert(false), "SmoothStreaming"),
        (given.grpc_config.get_or_insert_default().enabled, "GrpcConfig"),
    ])?;
    // `Compress` only permits compression, which AWS does not guarantee either.
    given.compress.get_or_insert(false);
    let items = vec!["HEAD".to_owned(), "GET".to_owned()];
    let default_methods = AllowedMethods { quantity: 2, items: items.clone(), cached_methods: None };
    let methods = given.allowed_methods.get_or_insert(default_methods);
    methods.cached_methods.get_or_insert(CachedMethods { quantity: 2, items });
    let mut allowed_methods = methods.items.clone();
    allowed_methods.sort();
    let message = "AllowedMethods must be GET and HEAD, those and OPTIONS, or all seven methods.";
    require(METHOD_SETS.contains(&allowed_methods.join(" ").as_str()), errors::INVALID_ARGUMENT, message)?;
    Ok(Behavior {
        path_pattern,
        origin_id: given.target_origin_id.clone(),
        viewer_protocol_policy: match given.viewer_protocol_policy.as_str() {
            "allow-all" => ViewerProtocolPolicy::AllowAll,
            "redirect-to-https" => ViewerProtocolPolicy::RedirectToHttps,
            _ => ViewerProtocolPolicy::HttpsOnly,
        },
        allowed_methods,
        forwarding: forwarding::parse(given)?,
        associations: parse_associations(given, account)?,
    })
}

fn event_type(name: &str) -> Result<EventType, Error> {
    EventType::ALL.into_iter().find(|event| event.name() == name).ok_or_else(Error::internal)
}

fn parse_associations(given: &mut CacheBehavior, account: &str) -> Answer<BTreeMap<EventType, Association>> {
    let (mut all, prefix) = (BTreeMap::new(), function_arn(account, ""));
    for one in given.function_associations.get_or_insert_default().items.iter().flatten() {
        let (event, invalid) = (event_type(&one.event_type)?, errors::INVALID_FUNCTION_ASSOCIATION);
        let name = one.function_arn.strip_prefix(prefix.as_str());
        let name = name.ok_or_else(|| error(invalid, format!("FunctionARN must start with {prefix}.")))?.to_owned();
        require(event.is_viewer(), invalid, "A CloudFront function can handle only viewer events.")?;
        let is_first = all.insert(event, Association::Function { name }).is_none();
        require(is_first, invalid, "An event type can have only one function.")?;
    }
    let has_functions = !all.is_empty();
    for one in given.lambda_function_associations.get_or_insert_default().items.iter_mut().flatten() {
        let (event, invalid) = (event_type(&one.event_type)?, errors::INVALID_LAMBDA_FUNCTION_ASSOCIATION);
        let (arn, include_body) = (one.lambda_function_arn.clone(), *one.include_body.get_or_insert(false));
        require(event.is_request() || !include_body, invalid, "IncludeBody applies only to request events.")?;
        let message = "The viewer events of a behavior can have CloudFront functions or Lambda@Edge, but not both.";
        require(!(has_functions && event.is_viewer()), invalid, message)?;
        let is_first = all.insert(event, Association::Lambda { arn, include_body }).is_none();
        require(is_first, invalid, "An event type can have only one function.")?;
    }
    Ok(all)
}
