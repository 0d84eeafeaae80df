//! APIs, with quick create, import and export.

use crate::{
    openapi::{self as openapi, ExportOptions, ImportOptions},
    state::{ANY_METHOD, Api, ApiKind, ApiSettings, Cors, DEFAULT, Deployment, Integration, Route, Stage},
    v2::{
        Call,
        collection::{self, find},
        error::{Result, bad_request, ensure, refuse_if},
        generated as wire,
        members::{Names, non_empty, set, set_text, timestamp},
        tags,
    },
};
use stator_aws::rest::Response;

const ROUTE_SELECTION: &str = "$request.method $request.path";
const API_KEY_SELECTION: &str = "$request.header.x-api-key";

/// Returns whether the API has the integration of quick create. That integration and its route have the API's id.
pub fn is_quick_created(api: &Api) -> bool {
    api.definition.integrations.contains_key(&api.id)
}

/// Returns whether quick create made the route or integration with this id.
pub fn is_managed(api: &Api, id: &str) -> bool {
    id == api.id && is_quick_created(api)
}

fn new_api(call: &mut Call<'_>) -> Api {
    let settings = ApiSettings { created_ms: call.transaction.now_ms, ..ApiSettings::default() };
    Api { id: call.transaction.new_id(), kind: ApiKind::Http, settings, ..Api::default() }
}

pub fn create(call: &mut Call<'_>) -> Result<Response> {
    let mut input: wire::CreateApiRequest = call.input()?;
    ensure(input.protocol_type.is_some(), "ProtocolType is required.")?;
    let (mut api, now_ms) = (new_api(call), call.transaction.now_ms);
    set(&mut api.settings.tags, input.tags.take());
    if input.protocol_type.as_deref() == Some("WEBSOCKET") {
        ensure(input.target.is_none(), "Only an HTTP API can have a Target.")?;
        api.kind = ApiKind::WebSocket;
    }
    if input.target.is_some() {
        input.route_key.get_or_insert_with(|| DEFAULT.into());
        let route = Route { integration_id: Some(api.id.clone()), ..Route::default() };
        let stage = Stage { auto_deploy: true, created_ms: now_ms, ..Stage::default() };
        api.definition.integrations.insert(api.id.clone(), Integration::default());
        api.definition.routes.insert(api.id.clone(), route);
        api.stages.insert(DEFAULT.into(), stage);
    }
    apply(&mut api, input, now_ms)?;
    save(call, api, Vec::new())
}

pub fn update(call: &mut Call<'_>) -> Result<Response> {
    let mut api = call.api()?;
    apply(&mut api, call.input()?, call.transaction.now_ms)?;
    save(call, api, Vec::new())
}

fn apply(api: &mut Api, input: wire::CreateApiRequest, now_ms: u64) -> Result<()> {
    apply_quick_create(api, &input, now_ms)?;
    if api.kind == ApiKind::WebSocket {
        set_text(&mut api.definition.route_selection, input.route_selection_expression.clone());
        ensure(api.definition.route_selection.is_some(), "A WebSocket API needs a RouteSelectionExpression.")?;
    } else {
        let selection = input.route_selection_expression.as_ref().map(|text| text.replace(['{', '}'], ""));
        Names(&[(ROUTE_SELECTION, ())]).parse("RouteSelectionExpression", selection)?;
    }
    let settings = &mut api.settings;
    set(&mut settings.name, input.name);
    set_text(&mut settings.description, input.description);
    set_text(&mut settings.version, input.version);
    set(&mut settings.disable_execute_api_endpoint, input.disable_execute_api_endpoint);
    for (name, value) in [
        ("apiKeySelectionExpression", input.api_key_selection_expression),
        ("disableSchemaValidation", input.disable_schema_validation.map(|flag| flag.to_string())),
        ("ipAddressType", input.ip_address_type),
        ("routeSelectionExpression", input.route_selection_expression),
    ] {
        settings.informational.extend(value.map(|value| (name.into(), value)));
    }
    if let Some(cors) = input.cors_configuration {
        settings.cors = Some(Cors {
            allow_credentials: cors.allow_credentials,
            allow_headers: cors.allow_headers.unwrap_or_default(),
            allow_methods: cors.allow_methods.unwrap_or_default(),
            allow_origins: cors.allow_origins.unwrap_or_default(),
            expose_headers: cors.expose_headers.unwrap_or_default(),
            max_age_s: cors.max_age,
        });
    }
    Ok(())
}

fn apply_quick_create(api: &mut Api, input: &wire::CreateApiRequest, now_ms: u64) -> Result<()> {
    if input.target.is_none() && input.route_key.is_none() && input.credentials_arn.is_none() {
        return Ok(());
    }
    ensure(is_quick_created(api), "Target, RouteKey and CredentialsArn need an API that is created with a Target.")?;
    let by_target = |function: &str, url: &str| {
        input.target.as_ref().map(|target| if target.starts_with("arn:") { function } else { url }.to_owned())
    };
    let integration = wire::CreateIntegrationRequest {
        integration_type: by_target("AWS_PROXY", "HTTP_PROXY"),
        integration_method: by_target("POST", ANY_METHOD),
        payload_format_version: by_target("2.0", "1.0"),
        integration_uri: input.target.clone(),
        credentials_arn: input.credentials_arn.clone(),
        ..Default::default()
    };
    let route = wire::CreateRouteRequest { route_key: input.route_key.clone(), ..Default::default() };
    let id = api.id.clone();
    collection::apply::<Integration>(api, &id, integration, now_ms)?;
    collection::apply::<Route>(api, &id, route, now_ms)
}

/// Checks the settings, which come from a request or a document, then saves and describes the API.
fn save(call: &mut Call<'_>, mut api: Api, warnings: Vec<String>) -> Result<Response> {
    ensure(!api.settings.name.is_empty(), "Name is required.")?;
    tags::check(&api.settings.tags)?;
    if let Some(Cors { allow_credentials: Some(true), allow_origins, .. }) = &api.settings.cors {
        ensure(allow_origins.iter().all(|origin| origin != "*"), "AllowCredentials needs origins other than '*'.")?;
    }
    call.save(&mut api)?;
    call.respond(wire::Api { warnings: non_empty(warnings), ..describe(call, api) })
}

fn describe(call: &Call<'_>, Api { id, kind, settings, .. }: Api) -> wire::Api {
    let (protocol, scheme) = if kind == ApiKind::WebSocket { ("WEBSOCKET", "ws") } else { ("HTTP", "http") };
    let stored = |name, default: &str| settings.informational.get(name).map_or(default, String::as_str).to_owned();
    wire::Api {
        api_endpoint: Some(call.transaction.endpoint(&id).replacen("http", scheme, 1)),
        api_id: Some(id),
        api_key_selection_expression: Some(stored("apiKeySelectionExpression", API_KEY_SELECTION)),
        cors_configuration: settings.cors.map(|cors| wire::Cors {
            allow_credentials: cors.allow_credentials,
            allow_headers: non_empty(cors.allow_headers),
            allow_methods: non_empty(cors.allow_methods),
            allow_origins: non_empty(cors.allow_origins),
            expose_headers: non_empty(cors.expose_headers),
            max_age: cors.max_age_s,
        }),
        created_date: timestamp(settings.created_ms),
        description: settings.description,
        disable_execute_api_endpoint: Some(settings.disable_execute_api_endpoint),
        disable_schema_validation: stored("disableSchemaValidation", "").parse().ok(),
        ip_address_type: Some(stored("ipAddressType", "ipv4")),
        name: settings.name,
        protocol_type: protocol.into(),
        route_selection_expression: stored("routeSelectionExpression", ROUTE_SELECTION),
        tags: Some(settings.tags),
        version: settings.version,
        ..Default::default()
    }
}

pub fn get(call: &mut Call<'_>) -> Result<Response> {
    call.respond(describe(call, call.api()?))
}

pub fn list(call: &mut Call<'_>) -> Result<Response> {
    let mut ids = [ApiKind::Http, ApiKind::WebSocket].map(|kind| call.transaction.api_ids(kind)).concat();
    ids.sort();
    let (ids, next_token) = collection::page(call, ids)?;
    let items = ids.iter().map(|id| Ok(describe(call, call.api_by_id(id)?)));
    call.respond(wire::GetApisResponse { items: Some(items.collect::<Result<_>>()?), next_token })
}

pub fn delete(call: &mut Call<'_>) -> Result<Response> {
    call.transaction.delete_api(&call.api()?.id);
    Ok(Response::empty(call.status))
}

pub fn delete_cors(call: &mut Call<'_>) -> Result<Response> {
    let mut api = call.api()?;
    api.settings.cors = None;
    call.finish(api)
}

pub fn import(call: &mut Call<'_>) -> Result<Response> {
    let api = new_api(call);
    overwrite(call, api)
}

pub fn reimport(call: &mut Call<'_>) -> Result<Response> {
    overwrite(call, call.api()?)
}

fn overwrite(call: &mut Call<'_>, mut api: Api) -> Result<Response> {
    refuse_if(api.kind == ApiKind::WebSocket, "the import of WebSocket APIs")?;
    let input: wire::ImportApiRequest = call.input()?;
    let options = ImportOptions {
        overwrite: true,
        base_path: input.basepath,
        fail_on_warnings: input.fail_on_warnings == Some(true),
        execute_api_arn: call.transaction.execute_api_arn(&api.id),
    };
    let warnings = openapi::import(input.body.as_bytes(), &mut api, &options, &mut || call.transaction.new_id())?;
    save(call, api, warnings)
}

pub fn export(call: &mut Call<'_>) -> Result<Response> {
    let (input, mut api) = (call.input::<wire::ExportApiRequest>()?, call.api()?);
    refuse_if(api.kind == ApiKind::WebSocket, "the export of WebSocket APIs")?;
    ensure(input.specification == "OAS30", "Specification must be OAS30.")?;
    ensure(input.export_version.is_none_or(|version| version == "1.0"), "ExportVersion must be 1.0.")?;
    ensure(["JSON", "YAML"].contains(&input.output_type.as_str()), "OutputType must be JSON or YAML.")?;
    let mut url = call.transaction.endpoint(&api.id);
    if let Some(name) = &input.stage_name {
        let id = find::<Stage>(&mut api, name)?.deployment_id.clone();
        let id = id.ok_or_else(|| bad_request(format!("The stage {name} has no deployment. Deploy it first.")))?;
        api.definition = find::<Deployment>(&mut api, &id)?.definition.decode()?;
        if name != DEFAULT {
            url = format!("{url}/{name}");
        }
    }
    let extensions = input.include_extensions != Some(false);
    let options =
        ExportOptions { swagger: false, yaml: input.output_type == "YAML", extensions, authorizers: extensions, url };
    call.transaction.add_export(&api, input.stage_name.as_ref(), &api.definition, &options);
    call.respond(wire::ExportApiResponse { body: openapi::export(&api, &api.definition, &options)? })
}
