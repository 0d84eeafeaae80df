//! DescribeStage. AWS's operations return an API's editable routes, which may differ from the deployed ones.

use super::Endpoint;
use serde_json::{Value, json};
use stator_api_gateway_model::state::{
    AuthorizationType, ControlError, DEFAULT, Definition, Part, Route, StoredApi, StringMap,
};
use stator_lambda_model::state::FunctionUrl;

/// The most characters of a URI or a name. Many routes can share one, which would multiply the size of the reply.
const TEXT_CHARACTERS_MAX: usize = 512;

/// Returns the `Stage` of `console/src/services/api_gateway/api.ts`. `origin` is `None` without a public listener.
/// It leaves out the routes, integrations and authorizers for whose path and tags `is_hidden` holds, and all of them if
/// it holds for the stage or its deployment.
pub(super) fn describe(
    endpoint: &Endpoint,
    stage: &str,
    origin: Option<String>,
    is_hidden: impl Fn(&str, &StringMap) -> bool,
) -> Result<Value, ControlError> {
    match endpoint {
        Endpoint::Api(api) => describe_api(api, stage, origin, is_hidden),
        Endpoint::Function(url) if stage == DEFAULT => Ok(describe_url(url, origin)),
        Endpoint::Function(_) => Err(not_found()),
    }
}

fn not_found() -> ControlError {
    ControlError::NotFound("The stage does not exist.".to_owned())
}

fn describe_api(
    api: &StoredApi,
    name: &str,
    origin: Option<String>,
    is_hidden: impl Fn(&str, &StringMap) -> bool,
) -> Result<Value, ControlError> {
    let (settings, stage) = (api.settings.decode()?, api.stages.get(name).ok_or_else(not_found)?.decode()?);
    let deployment = stage.deployment_id.as_ref().and_then(|id| api.deployments.get(id));
    let mut definition = deployment.map(|deployment| deployment.definition.decode()).transpose()?.unwrap_or_default();
    let may_show = |part: Part, id: &str| !is_hidden(&part.path(api.kind, &api.id, id), &settings.tags);
    let may_show_routes = !is_hidden(&Part::Stage.path(api.kind, &api.id, name), &api.tags(Some(name))?)
        && stage.deployment_id.as_ref().is_none_or(|id| may_show(Part::Deployment, id));
    definition.routes.retain(|id, _| may_show_routes && may_show(Part::Route, id));
    definition.integrations.retain(|id, _| may_show(Part::Integration, id));
    definition.authorizers.retain(|id, _| may_show(Part::Authorizer, id));
    let mut routes: Vec<&Route> = definition.routes.values().collect();
    routes.sort_by_key(|&route| (&route.path, &route.method));
    let routes: Vec<Value> = routes.into_iter().map(|route| describe_route(route, &definition)).collect();
    Ok(json!({
        "kind": api.kind,
        "name": settings.name,
        "origin": origin,
        "isDisabled": settings.disable_execute_api_endpoint,
        "deployedMs": deployment.map(|deployment| deployment.created_ms),
        "hasPolicy": definition.policy.is_some(),
        "routes": routes,
    }))
}

fn describe_route(route: &Route, definition: &Definition) -> Value {
    let integration = route.integration_id.as_ref().and_then(|id| definition.integrations.get(id));
    let authorizer = route.authorizer_id.as_ref().and_then(|id| definition.authorizers.get(id));
    let shorten = |text: &str| text.chars().take(TEXT_CHARACTERS_MAX).collect::<String>();
    json!({
        "key": route.key(),
        "integration": integration.map(|integration| integration.kind),
        "target": integration.and_then(|one| one.subtype.as_deref().or(one.uri.as_deref())).map(shorten),
        "authorization": route.authorization,
        "authorizer": authorizer.map(|authorizer| shorten(&authorizer.name)),
        "requiresKey": route.api_key_required,
    })
}

fn describe_url(url: &FunctionUrl, origin: Option<String>) -> Value {
    let name = url.alias.as_ref().map_or_else(|| url.function.clone(), |alias| format!("{}:{alias}", url.function));
    let authorization = if url.is_public { AuthorizationType::None } else { AuthorizationType::Iam };
    let route = json!({"key": DEFAULT, "target": format!("function:{name}"), "authorization": authorization});
    json!({"kind": "FunctionUrl", "name": name, "origin": origin, "deployedMs": url.modified_ms, "routes": [route]})
}
