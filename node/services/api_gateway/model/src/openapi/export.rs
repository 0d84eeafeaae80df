//! Describes an API as a document.

use crate::{
    openapi::{Result, document::rewrite_references, names::*, yaml},
    state::{
        Api, ApiKind, AuthorizationType, Authorizer, AuthorizerType, ControlError, DEFAULT, Definition, Integration,
        MethodResponse, Route, StringMap,
    },
};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

const API_KEY_SCHEME: &str = "api_key";
const IAM_SCHEME: &str = "sigv4";

/// Builds an object without the members that are null or empty.
macro_rules! object {
    ($($key:expr => $value:expr),* $(,)?) => {
        [$(($key, json!($value))),*].into_iter().filter(|(_, value)| !is_empty(value)).collect::<Value>()
    };
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty) || value.as_object().is_some_and(Map::is_empty)
}

fn merged(mut object: Value, other: Value) -> Value {
    if let (Value::Object(members), Value::Object(other)) = (&mut object, other) {
        members.extend(other);
    }
    object
}

/// The parameters of an export.
#[derive(Clone, Debug, Default)]
pub struct ExportOptions {
    /// Whether to write Swagger 2.0 instead of OpenAPI 3.0.
    pub swagger: bool,
    /// Whether to write YAML instead of JSON.
    pub yaml: bool,
    /// Whether to include the integrations, which may have secrets, and the API's other settings.
    pub extensions: bool,
    /// Whether to include the authorizers.
    pub authorizers: bool,
    /// The URL under which the routes are served, including the stage.
    pub url: String,
}

/// Returns a document with the settings of `api` and the routes of `definition`, which may be a deployment's.
///
/// Swagger 2.0 has one schema for all media types of a body, so a response gets the model of the first. Fails with
/// `BadRequest` if that would change a request's models, or if a model or the policy is not JSON.
pub fn export(api: &Api, definition: &Definition, options: &ExportOptions) -> Result<Vec<u8>> {
    let has_several_models = |route: &&Route| BTreeSet::from_iter(route.request_models.values()).len() > 1;
    if let Some(Route { method, path, .. }) = definition.routes.values().find(has_several_models)
        && options.swagger
    {
        return Err(ControlError::BadRequest(format!(
            "Swagger 2.0 cannot describe the different request models of {method} {path}. Export the API as oas30."
        )));
    }
    let authorizer_names = unique_names(&definition.authorizers, |authorizer| &authorizer.name);
    let validator_names = unique_names(&definition.validators, |validator| &validator.name);
    let document = Exporter { api, definition, options, authorizer_names, validator_names }.document()?;
    Ok(if options.yaml { yaml::write(&document) } else { format!("{document:#}\n") }.into_bytes())
}

/// Returns names by id. A document uses them as keys, so a name that is taken gets the id as a suffix.
fn unique_names<T>(parts: &BTreeMap<String, T>, name_of: fn(&T) -> &String) -> StringMap {
    let mut taken = BTreeSet::from([API_KEY_SCHEME.to_owned(), IAM_SCHEME.to_owned()]);
    let mut names = StringMap::new();
    for (id, part) in parts {
        let mut name = name_of(part).clone();
        while !taken.insert(name.clone()) {
            name = format!("{name}-{id}");
        }
        names.insert(id.clone(), name);
    }
    names
}

fn parse_stored(name: &str, text: &str) -> Result<Value> {
    serde_json::from_str(text)
        .map_err(|error| ControlError::BadRequest(format!("Unable to export '{name}', which is not JSON: {error}.")))
}

struct Exporter<'a> {
    api: &'a Api,
    definition: &'a Definition,
    options: &'a ExportOptions,
    authorizer_names: StringMap,
    validator_names: StringMap,
}

impl Exporter<'_> {
    fn document(&self) -> Result<Value> {
        let (settings, url) = (&self.api.settings, self.options.url.as_str());
        let is_disabled = self.options.extensions && settings.disable_execute_api_endpoint;
        let endpoint = object! { "disableExecuteApiEndpoint" => is_disabled.then_some(true) };
        let mut document = if self.options.swagger {
            let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            object! {
                "swagger" => "2.0",
                "schemes" => [scheme],
                "host" => host,
                "basePath" => format!("/{path}"),
                "definitions" => self.schemas()?,
                "securityDefinitions" => self.security_schemes(),
                extension!("endpoint-configuration") => endpoint,
            }
        } else {
            object! {
                "openapi" => "3.0.1",
                "servers" => [object! { "url" => url, extension!("endpoint-configuration") => endpoint }],
                "components" => object! { "schemas" => self.schemas()?, "securitySchemes" => self.security_schemes() },
            }
        };
        document["info"] = object! {
            "title" => settings.name,
            "description" => settings.description,
            "version" => settings.version.as_deref().unwrap_or("1.0"),
        };
        document["paths"] = json!({});
        for route in self.definition.routes.values() {
            let path = if route.path == DEFAULT { DEFAULT_PATH } else { &route.path };
            if let Some((key, _)) = METHODS.iter().find(|(_, method)| *method == route.method) {
                document["paths"][path][key] = self.operation(route);
            }
        }
        Ok(if self.options.extensions { merged(document, self.api_extensions()?) } else { document })
    }

    fn api_extensions(&self) -> Result<Value> {
        let (settings, definition) = (&self.api.settings, self.definition);
        let cors = settings.cors.as_ref().map(|cors| {
            object! {
                "allowCredentials" => cors.allow_credentials,
                "allowHeaders" => cors.allow_headers,
                "allowMethods" => cors.allow_methods,
                "allowOrigins" => cors.allow_origins,
                "exposeHeaders" => cors.expose_headers,
                "maxAge" => cors.max_age_s,
            }
        });
        let validators = definition.validators.values().map(|validator| {
            object! {
                "validateRequestBody" => validator.validates_body,
                "validateRequestParameters" => validator.validates_parameters,
            }
        });
        let responses = definition.gateway_responses.values().map(|response| {
            object! {
                "statusCode" => response.status,
                "responseParameters" => response.parameters,
                "responseTemplates" => response.templates,
            }
        });
        let tags = settings.tags.iter().map(|(key, value)| object! { "name" => key, extension!("tag-value") => value });
        Ok(object! {
            "tags" => Value::from_iter(tags),
            extension!("cors") => cors,
            extension!("api-key-source") => definition.api_key_from_authorizer.then_some("AUTHORIZER"),
            extension!("binary-media-types") => definition.binary_media_types,
            extension!("minimum-compression-size") => definition.minimum_compression_size,
            extension!("policy") => definition.policy.as_ref().map(|text| parse_stored("policy", text)).transpose()?,
            extension!("request-validators") => Value::from_iter(self.validator_names.values().zip(validators)),
            extension!("gateway-responses") => Value::from_iter(definition.gateway_responses.keys().zip(responses)),
        })
    }

    fn schemas(&self) -> Result<Value> {
        let (prefix, model_prefix) = (schema_prefix(self.options.swagger), model_prefix(&self.api.id));
        let mut schemas = json!({});
        for (name, model) in &self.definition.models {
            schemas[name] = parse_stored(name, model.schema.as_deref().unwrap_or("{}"))?;
            rewrite_references(&mut schemas[name], &|target| {
                Ok(match (target.strip_prefix(&model_prefix), target.strip_prefix('#')) {
                    (Some(path), _) => format!("{prefix}{}", path.replacen('#', "", 1)),
                    (_, Some(pointer)) => format!("{prefix}{name}{pointer}"),
                    _ => target.into(),
                })
            })?;
        }
        Ok(schemas)
    }

    fn security_schemes(&self) -> Value {
        let schemes = self.definition.authorizers.values().map(|authorizer| self.authorizer_scheme(authorizer));
        let mut schemes = Value::from_iter(self.authorizer_names.values().zip(schemes));
        if self.definition.routes.values().any(|route| route.api_key_required) {
            schemes[API_KEY_SCHEME] = header_scheme("x-api-key", None);
        }
        if self.definition.routes.values().any(|route| route.authorization == AuthorizationType::Iam) {
            schemes[IAM_SCHEME] = header_scheme("Authorization", Some("awsSigv4"));
        }
        schemes
    }

    fn authorizer_scheme(&self, authorizer: &Authorizer) -> Value {
        let (sources, is_jwt) = (&authorizer.identity_sources, authorizer.kind == AuthorizerType::Jwt);
        let is_rest = self.api.kind == ApiKind::Rest;
        let mut scheme = if is_jwt && !self.options.swagger {
            json!({ "type": "oauth2", "flows": {} })
        } else {
            let header = sources.iter().find_map(|source| source.split_once("request.header."));
            let auth_type = is_rest.then(|| authorizer.auth_type()).or(authorizer.auth_type.as_deref());
            header_scheme(header.map_or("Unused", |(_, name)| name), auth_type)
        };
        if self.options.authorizers {
            let format = name_of(PAYLOAD_FORMATS, authorizer.payload_format).filter(|_| !is_rest && !is_jwt);
            scheme[extension!("authorizer")] = object! {
                "type" => name_of(AUTHORIZER_TYPES, authorizer.kind),
                "authorizerUri" => authorizer.uri,
                "authorizerCredentials" => authorizer.credentials,
                "authorizerPayloadFormatVersion" => format,
                "authorizerResultTtlInSeconds" => (!is_jwt).then_some(authorizer.result_ttl_s),
                "enableSimpleResponses" => authorizer.simple_responses.then_some(true),
                "identitySource" => (is_jwt || authorizer.kind == AuthorizerType::Request).then(|| sources.join(",")),
                "identityValidationExpression" => authorizer.identity_validation_expression,
                "jwtConfiguration" => object! { "issuer" => authorizer.issuer, "audience" => authorizer.audiences },
                "providerARNs" => authorizer.provider_arns,
            };
        }
        scheme
    }

    fn operation(&self, route: &Route) -> Value {
        let scheme = match route.authorization {
            AuthorizationType::None => None,
            AuthorizationType::Iam => Some(IAM_SCHEME),
            _ => route.authorizer_id.as_ref().map(|id| self.authorizer_names.get(id).unwrap_or(id).as_str()),
        };
        let api_key = route.api_key_required.then(|| (API_KEY_SCHEME, json!([])));
        let security = Value::from_iter(scheme.map(|name| (name, json!(route.scopes))).into_iter().chain(api_key));
        let mut responses = Value::from_iter(
            route.responses.iter().map(|(status, response)| (status, self.response(status, response))),
        );
        if route.responses.is_empty() {
            responses["default"] = json!({ "description": "Default response" });
        }
        let ExportOptions { swagger, extensions, .. } = *self.options;
        let produces: BTreeSet<_> = route.responses.values().flat_map(|response| response.models.keys()).collect();
        let integration = route.integration_id.as_ref().and_then(|id| self.definition.integrations.get(id));
        let validator = route.validator_id.as_ref().and_then(|id| self.validator_names.get(id));
        object! {
            "operationId" => route.operation_name,
            "isDefaultRoute" => (route.path == DEFAULT).then_some(true),
            "security" => (!is_empty(&security)).then_some([security]),
            "parameters" => self.parameters(route),
            "requestBody" => (!swagger).then(|| self.body(&route.request_models)),
            "consumes" => swagger.then(|| Vec::from_iter(route.request_models.keys())),
            "produces" => swagger.then_some(produces),
            "responses" => responses,
            extension!("integration") => integration.filter(|_| extensions).map(|found| self.integration(found)),
            extension!("request-validator") => validator.filter(|_| extensions),
        }
    }

    fn parameters(&self, route: &Route) -> Vec<Value> {
        let mut declared = BTreeMap::<_, bool>::new();
        for (key, is_required) in &route.request_parameters {
            // A document has one parameter for both forms of a name.
            let key = key.replacen("method.request.multivalue", "method.request.", 1);
            for (location, prefix) in PARAMETER_PREFIXES {
                if let Some(name) = key.strip_prefix(prefix) {
                    *declared.entry((*location, name.to_owned())).or_default() |= is_required;
                }
            }
        }
        // OpenAPI requires a parameter for each variable of the path.
        declared.extend(path_variables(&route.path).map(|name| (("path", name.to_owned()), true)));
        let parameters = declared.into_iter().map(|((location, name), is_required)| {
            merged(json!({ "name": name, "in": location, "required": is_required }), self.string_type())
        });
        let has_body = self.options.swagger && !route.request_models.is_empty();
        let body = has_body.then(|| merged(json!({ "name": "body", "in": "body" }), self.body(&route.request_models)));
        parameters.chain(body).collect()
    }

    fn response(&self, status: &str, response: &MethodResponse) -> Value {
        let names = response.parameters.keys().filter_map(|key| key.strip_prefix(RESPONSE_HEADER));
        let headers = Value::from_iter(names.map(|name| (name, self.string_type())));
        let head = object! { "description" => format!("{status} response"), "headers" => headers };
        merged(head, self.body(&response.models))
    }

    fn string_type(&self) -> Value {
        if self.options.swagger { json!({ "type": "string" }) } else { json!({ "schema": { "type": "string" } }) }
    }

    fn body(&self, models: &StringMap) -> Value {
        let prefix = schema_prefix(self.options.swagger);
        let mut schemas = models.values().map(|name| json!({ "schema": { "$ref": format!("{prefix}{name}") } }));
        if self.options.swagger {
            return schemas.next().unwrap_or_default();
        }
        object! { "content" => Value::from_iter(models.keys().zip(schemas)) }
    }

    fn integration(&self, integration: &Integration) -> Value {
        let common = object! {
            "type" => name_of(INTEGRATION_TYPES, integration.kind),
            "integrationSubtype" => integration.subtype,
            "uri" => integration.uri,
            "httpMethod" => integration.method,
            "connectionType" => integration.vpc_link_id.as_ref().map(|_| integration.connection_type()),
            "connectionId" => integration.vpc_link_id,
            "credentials" => integration.credentials,
            "description" => integration.description,
            "timeoutInMillis" => integration.timeout_ms,
            "requestParameters" => integration.request_parameters,
            "requestTemplates" => integration.request_templates,
        };
        let responses = integration.responses.iter();
        let specific = if self.api.kind == ApiKind::Http {
            let parameters = responses.map(|(status, response)| (status, json!(response.parameters)));
            object! {
                "payloadFormatVersion" => name_of(PAYLOAD_FORMATS, integration.payload_format),
                "responseParameters" => Value::from_iter(parameters),
            }
        } else {
            let responses = responses.map(|(status, response)| {
                let value = object! {
                    "statusCode" => status,
                    "responseParameters" => response.parameters,
                    "responseTemplates" => response.templates,
                    "contentHandling" => response.content_handling.and_then(|value| name_of(CONTENT_HANDLINGS, value)),
                };
                (response.selection_key(), value)
            });
            object! {
                "responseTransferMode" => integration.streams_response.then_some("STREAM"),
                "passthroughBehavior" => name_of(PASSTHROUGH_BEHAVIORS, integration.passthrough),
                "contentHandling" => integration.content_handling.and_then(|value| name_of(CONTENT_HANDLINGS, value)),
                "cacheNamespace" => integration.cache_namespace,
                "cacheKeyParameters" => integration.cache_key_parameters,
                "responses" => Value::from_iter(responses),
            }
        };
        merged(common, specific)
    }
}

fn header_scheme(header: &str, auth_type: Option<&str>) -> Value {
    object! { "type" => "apiKey", "in" => "header", "name" => header, extension!("authtype") => auth_type }
}
