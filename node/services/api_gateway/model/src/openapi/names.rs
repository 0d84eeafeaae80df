//! The names that import and export share.

use crate::state::{ANY_METHOD, AuthorizerType, ContentHandling, IntegrationType, PassthroughBehavior, PayloadFormat};

/// Each value of a type, with its name in a document.
pub type Names<T> = &'static [(&'static str, T)];

pub const METHODS: Names<&str> = &[
    ("get", "GET"),
    ("put", "PUT"),
    ("post", "POST"),
    ("delete", "DELETE"),
    ("options", "OPTIONS"),
    ("head", "HEAD"),
    ("patch", "PATCH"),
    (extension!("any-method"), ANY_METHOD),
];
pub const PARAMETER_PREFIXES: Names<&str> =
    &[("path", REQUEST_PATH), ("query", "method.request.querystring."), ("header", REQUEST_HEADER)];
pub const INTEGRATION_TYPES: Names<IntegrationType> = &[
    ("aws_proxy", IntegrationType::AwsProxy),
    ("aws", IntegrationType::Aws),
    ("http_proxy", IntegrationType::HttpProxy),
    ("http", IntegrationType::Http),
    ("mock", IntegrationType::Mock),
];
pub const PASSTHROUGH_BEHAVIORS: Names<PassthroughBehavior> = &[
    ("when_no_match", PassthroughBehavior::WhenNoMatch),
    ("when_no_templates", PassthroughBehavior::WhenNoTemplates),
    ("never", PassthroughBehavior::Never),
];
pub const CONTENT_HANDLINGS: Names<ContentHandling> =
    &[("CONVERT_TO_TEXT", ContentHandling::ConvertToText), ("CONVERT_TO_BINARY", ContentHandling::ConvertToBinary)];
pub const PAYLOAD_FORMATS: Names<PayloadFormat> = &[("1.0", PayloadFormat::V1), ("2.0", PayloadFormat::V2)];
pub const AUTHORIZER_TYPES: Names<AuthorizerType> = &[
    ("token", AuthorizerType::Token),
    ("request", AuthorizerType::Request),
    ("jwt", AuthorizerType::Jwt),
    ("cognito_user_pools", AuthorizerType::Cognito),
];

pub const REQUEST_PATH: &str = "method.request.path.";
pub const REQUEST_HEADER: &str = "method.request.header.";
pub const RESPONSE_HEADER: &str = "method.response.header.";
/// The path under which a document lists an HTTP API's default route.
pub const DEFAULT_PATH: &str = "/$default";

pub fn name_of<T: PartialEq>(names: Names<T>, value: T) -> Option<&'static str> {
    names.iter().find(|(_, other)| *other == value).map(|(name, _)| *name)
}

/// Looks up a name without regard to case, as AWS does.
pub fn value_of<T: Copy>(names: Names<T>, name: &str) -> Option<T> {
    names.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
}

/// Returns the names of the variables in a path template.
pub fn path_variables(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter_map(|segment| Some(segment.strip_prefix('{')?.trim_end_matches(['+', '}'])))
}

/// Returns the start of a reference to a named schema in a document.
pub fn schema_prefix(swagger: bool) -> &'static str {
    if swagger { "#/definitions/" } else { "#/components/schemas/" }
}

/// Returns the start of a reference from one stored model to another.
pub fn model_prefix(api_id: &str) -> String {
    format!("https://apigateway.amazonaws.com/restapis/{api_id}/models/")
}
