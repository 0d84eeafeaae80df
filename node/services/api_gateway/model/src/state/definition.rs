//! The part of an API that a deployment freezes. All kinds of API share these types. Unless a comment says
//! otherwise, a field has the meaning of the member with its name in AWS's API reference.
//!
//! Unknown fields are errors, so that a node never ignores a restriction that a newer release has stored.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A map of strings, such as tags, stage variables or templates by content type.
pub type StringMap = BTreeMap<String, String>;

/// The path of the route, or the name of the stage, that applies if no other does.
pub const DEFAULT: &str = "$default";
/// The method of a route that matches every method.
pub const ANY_METHOD: &str = "ANY";

/// The routes of an API and everything that they refer to. The keys of the maps are ids.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Definition {
    /// REST: the full path of each resource, including the root `/`.
    pub resources: StringMap,
    pub routes: BTreeMap<String, Route>,
    /// In a REST API, an integration has the id of its route.
    pub integrations: BTreeMap<String, Integration>,
    pub authorizers: BTreeMap<String, Authorizer>,
    /// By name.
    pub models: BTreeMap<String, Model>,
    pub validators: BTreeMap<String, RequestValidator>,
    /// REST: the customised responses by type, such as `DEFAULT_4XX`.
    pub gateway_responses: BTreeMap<String, GatewayResponse>,
    pub binary_media_types: Vec<String>,
    pub minimum_compression_size: Option<u64>,
    /// REST: whether API keys come from the authorizer instead of the `X-API-Key` header.
    pub api_key_from_authorizer: bool,
    /// REST: the resource policy as JSON, with `execute-api:/` expanded to the API's ARN.
    pub policy: Option<String>,
    /// WebSocket: `RouteSelectionExpression`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route_selection: Option<String>,
}

/// Returns the id of the route that stands for a method of a REST resource.
pub fn method_id(resource_id: &str, method: &str) -> String {
    format!("{resource_id}/{method}")
}

/// A route of an HTTP API or a WebSocket API, or a method of a REST API.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Route {
    /// An upper-case method, or [`ANY_METHOD`]. Empty in a WebSocket API.
    pub method: String,
    /// A template such as `/pets/{id}` or `/{proxy+}`, or [`DEFAULT`]. In a WebSocket API, the route key.
    pub path: String,
    pub resource_id: Option<String>,
    pub integration_id: Option<String>,
    pub authorization: AuthorizationType,
    pub authorizer_id: Option<String>,
    pub scopes: Vec<String>,
    pub api_key_required: bool,
    pub operation_name: Option<String>,
    /// REST: whether each declared parameter, such as `method.request.header.X-Tenant`, is required.
    pub request_parameters: BTreeMap<String, bool>,
    /// REST: model names by content type.
    pub request_models: StringMap,
    pub validator_id: Option<String>,
    /// REST: by status code. WebSocket: the route response, by id.
    pub responses: BTreeMap<String, MethodResponse>,
    /// WebSocket: `RouteResponseSelectionExpression`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_selection: Option<String>,
}

impl Route {
    /// Returns `METHOD /path`, `$default`, or the key of a WebSocket route.
    pub fn key(&self) -> String {
        if self.has_method() { format!("{} {}", self.method, self.path) } else { self.path.clone() }
    }

    /// Returns whether the route's key includes a method.
    pub fn has_method(&self) -> bool {
        self.path != DEFAULT && !self.method.is_empty()
    }
}

/// The check that a route applies to its callers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum AuthorizationType {
    #[default]
    None,
    Iam,
    /// A Lambda authorizer.
    Custom,
    Jwt,
    Cognito,
}

/// A response that a method of a REST API declares.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MethodResponse {
    pub parameters: BTreeMap<String, bool>,
    pub models: StringMap,
}

/// The backend of a route.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Integration {
    pub kind: IntegrationType,
    /// HTTP API: the action of an AWS service, such as `SQS-SendMessage`.
    pub subtype: Option<String>,
    /// A URL, a function's ARN or an `arn:aws:apigateway:` URI. It may contain `${stageVariables.NAME}`.
    pub uri: Option<String>,
    pub method: Option<String>,
    /// The `connectionId`, if the `connectionType` is `VPC_LINK`. It may be a stage variable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vpc_link_id: Option<String>,
    /// The ARN of the role that calls the backend.
    pub credentials: Option<String>,
    pub description: Option<String>,
    pub payload_format: PayloadFormat,
    pub timeout_ms: Option<u64>,
    /// REST: whether `responseTransferMode` is `STREAM`.
    pub streams_response: bool,
    pub request_parameters: StringMap,
    pub request_templates: StringMap,
    /// WebSocket: `TemplateSelectionExpression`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_selection: Option<String>,
    pub passthrough: PassthroughBehavior,
    pub content_handling: Option<ContentHandling>,
    pub cache_namespace: Option<String>,
    pub cache_key_parameters: Vec<String>,
    /// By status code. An HTTP API uses only their `parameters`, for its `ResponseParameters`. WebSocket: by id.
    pub responses: BTreeMap<String, IntegrationResponse>,
}

/// The kind of a backend, and whether requests pass through mapping templates.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum IntegrationType {
    #[default]
    AwsProxy,
    Aws,
    HttpProxy,
    Http,
    Mock,
}

/// The version of a function's event and response.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum PayloadFormat {
    #[default]
    V1,
    V2,
}

/// The requests whose body reaches the backend although no template matches its content type.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum PassthroughBehavior {
    #[default]
    WhenNoMatch,
    WhenNoTemplates,
    Never,
}

/// The conversion of a body to or from base64.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ContentHandling {
    #[default]
    ConvertToText,
    ConvertToBinary,
}

/// The mapping from a backend's response to the client's.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IntegrationResponse {
    /// WebSocket: `IntegrationResponseKey`.
    pub selection_pattern: Option<String>,
    /// WebSocket: `TemplateSelectionExpression`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_selection: Option<String>,
    pub parameters: StringMap,
    pub templates: StringMap,
    pub content_handling: Option<ContentHandling>,
}

impl IntegrationResponse {
    /// Returns the selection pattern, or `default` if there is none. It is the response's key in an OpenAPI document.
    pub fn selection_key(&self) -> &str {
        self.selection_pattern.as_deref().filter(|pattern| !pattern.is_empty()).unwrap_or("default")
    }
}

/// A Lambda, JWT or Cognito authorizer.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Authorizer {
    pub name: String,
    pub kind: AuthorizerType,
    pub uri: Option<String>,
    pub credentials: Option<String>,
    /// Expressions such as `method.request.header.Authorization` (REST) or `$request.header.Authorization`.
    pub identity_sources: Vec<String>,
    /// REST: `identitySource` with the spaces that the client sent, because Terraform compares it as text.
    pub identity_source_text: Option<String>,
    pub identity_validation_expression: Option<String>,
    /// The time for which results are cached. The control plane fills in the default.
    pub result_ttl_s: u64,
    pub payload_format: PayloadFormat,
    pub simple_responses: bool,
    pub issuer: Option<String>,
    pub audiences: Vec<String>,
    /// Cognito: the ARNs of user pools, or of IAM's OpenID Connect providers.
    pub provider_arns: Vec<String>,
    /// REST: a label for OpenAPI documents, without effect.
    pub auth_type: Option<String>,
}

impl Authorizer {
    /// Returns the `authType` of a REST API's authorizer.
    pub fn auth_type(&self) -> &str {
        let default = if self.kind == AuthorizerType::Cognito { "cognito_user_pools" } else { "custom" };
        self.auth_type.as_deref().unwrap_or(default)
    }
}

/// The input of an authorizer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum AuthorizerType {
    #[default]
    Token,
    Request,
    Jwt,
    Cognito,
}

/// A JSON Schema (draft 4) for the bodies of a REST API.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Model {
    pub id: String,
    pub content_type: String,
    pub description: Option<String>,
    pub schema: Option<String>,
}

/// The parts of a request that a REST API validates.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RequestValidator {
    pub name: String,
    pub validates_body: bool,
    pub validates_parameters: bool,
}

/// A replacement for one of the error responses of a REST API.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GatewayResponse {
    pub status: Option<u16>,
    pub parameters: StringMap,
    pub templates: StringMap,
}
