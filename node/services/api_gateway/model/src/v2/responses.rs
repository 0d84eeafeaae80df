//! The route responses and integration responses of WebSocket APIs.

use crate::{
    state::{Api, ApiKind, DEFAULT, Integration, IntegrationResponse, MethodResponse, Route},
    v2::{
        Call,
        collection::{self, Resource, find},
        error::{Result, conflict, ensure, not_found},
        generated as wire,
        members::{merge, non_empty, set_text},
    },
};
use stator_aws::{model::Output, rest::Response};
use std::collections::BTreeMap;

/// A resource that has responses.
pub trait Parent: Resource {
    /// The label of a response's id in URI templates.
    const RESPONSE_LABEL: &str;
    type Stored: Default;
    type Wire: Output;

    fn responses(&mut self) -> &mut BTreeMap<String, Self::Stored>;

    /// Applies the request's members to a response.
    fn apply_response(response: &mut Self::Stored, call: &Call<'_>) -> Result<()>;

    fn response_key(response: &Self::Stored) -> &str;

    fn describe_response(id: &str, response: &Self::Stored) -> Self::Wire;

    fn response_page(items: Option<Vec<Self::Wire>>, next_token: Option<String>) -> impl Output;
}

impl Parent for Route {
    const RESPONSE_LABEL: &str = "routeResponseId";
    type Stored = MethodResponse;
    type Wire = wire::RouteResponse;

    fn responses(&mut self) -> &mut BTreeMap<String, MethodResponse> {
        &mut self.responses
    }

    fn apply_response(_: &mut MethodResponse, call: &Call<'_>) -> Result<()> {
        let input: wire::CreateRouteResponseRequest = call.input()?;
        ensure(input.route_response_key.is_none_or(|key| key == DEFAULT), "RouteResponseKey must be $default.")
    }

    fn response_key(_: &MethodResponse) -> &str {
        DEFAULT
    }

    fn describe_response(id: &str, _: &MethodResponse) -> wire::RouteResponse {
        wire::RouteResponse {
            route_response_id: Some(id.into()),
            route_response_key: DEFAULT.into(),
            ..Default::default()
        }
    }

    fn response_page(items: Option<Vec<wire::RouteResponse>>, next_token: Option<String>) -> impl Output {
        wire::GetRouteResponsesResponse { items, next_token }
    }
}

impl Parent for Integration {
    const RESPONSE_LABEL: &str = "integrationResponseId";
    type Stored = IntegrationResponse;
    type Wire = wire::IntegrationResponse;

    fn responses(&mut self) -> &mut BTreeMap<String, IntegrationResponse> {
        &mut self.responses
    }

    fn apply_response(response: &mut IntegrationResponse, call: &Call<'_>) -> Result<()> {
        let input: wire::CreateIntegrationResponseRequest = call.input()?;
        set_text(&mut response.selection_pattern, input.integration_response_key);
        set_text(&mut response.template_selection, input.template_selection_expression);
        merge(&mut response.templates, input.response_templates);
        ensure(response.selection_pattern.is_some(), "IntegrationResponseKey is required.")
    }

    fn response_key(response: &IntegrationResponse) -> &str {
        response.selection_pattern.as_deref().unwrap_or_default()
    }

    fn describe_response(id: &str, response: &IntegrationResponse) -> wire::IntegrationResponse {
        wire::IntegrationResponse {
            integration_response_id: Some(id.into()),
            integration_response_key: Self::response_key(response).into(),
            response_templates: non_empty(response.templates.clone()),
            template_selection_expression: response.template_selection.clone(),
            ..Default::default()
        }
    }

    fn response_page(items: Option<Vec<wire::IntegrationResponse>>, next_token: Option<String>) -> impl Output {
        wire::GetIntegrationResponsesResponse { items, next_token }
    }
}

fn parent<'a, T: Parent>(call: &Call<'_>, api: &'a mut Api) -> Result<&'a mut T> {
    ensure(api.kind == ApiKind::WebSocket, "Only WebSocket APIs have route responses and integration responses.")?;
    find::<T>(api, call.label(T::LABEL))
}

/// Returns a copy of the API without the response that the path names, and that response.
fn take<T: Parent>(call: &Call<'_>) -> Result<(Api, T::Stored)> {
    let (mut api, id) = (call.api()?, call.label(T::RESPONSE_LABEL));
    let missing = || not_found(format!("Invalid {}Response identifier specified {id}", T::NAME));
    let response = parent::<T>(call, &mut api)?.responses().remove(id).ok_or_else(missing)?;
    Ok((api, response))
}

fn write<T: Parent>(call: &mut Call<'_>, mut api: Api, id: &str, mut response: T::Stored) -> Result<Response> {
    T::apply_response(&mut response, call)?;
    let (responses, key) = (parent::<T>(call, &mut api)?.responses(), T::response_key(&response));
    if responses.values().any(|other| T::response_key(other) == key) {
        return Err(conflict(format!("A response with the key {key} already exists.")));
    }
    let description = T::describe_response(id, &response);
    responses.insert(id.into(), response);
    call.save(&mut api)?;
    call.respond(description)
}

pub fn create<T: Parent>(call: &mut Call<'_>) -> Result<Response> {
    let (api, id) = (call.api()?, call.transaction.new_id());
    write::<T>(call, api, &id, Default::default())
}

pub fn update<T: Parent>(call: &mut Call<'_>) -> Result<Response> {
    let (api, response) = take::<T>(call)?;
    write::<T>(call, api, call.label(T::RESPONSE_LABEL), response)
}

pub fn get<T: Parent>(call: &mut Call<'_>) -> Result<Response> {
    call.respond(T::describe_response(call.label(T::RESPONSE_LABEL), &take::<T>(call)?.1))
}

pub fn list<T: Parent>(call: &mut Call<'_>) -> Result<Response> {
    let mut api = call.api()?;
    let responses = parent::<T>(call, &mut api)?.responses();
    let (ids, next_token) = collection::page(call, responses.keys().cloned())?;
    let items = ids.iter().map(|id| T::describe_response(id, &responses[id])).collect();
    call.respond(T::response_page(Some(items), next_token))
}

pub fn delete<T: Parent>(call: &mut Call<'_>) -> Result<Response> {
    let (api, _) = take::<T>(call)?;
    call.finish(api)
}
