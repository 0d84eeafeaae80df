//! Functions and distributions, after validation.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::Secret;
use std::collections::BTreeMap;

/// A CloudFront function.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Function {
    pub name: String,
    pub created_ms: u64,
    pub tags: BTreeMap<String, String>,
    pub development: FunctionStage,
    /// `None` until the first PublishFunction. A function that a distribution uses is always published.
    pub live: Option<FunctionStage>,
}

/// The `DEVELOPMENT` or `LIVE` stage of a function.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct FunctionStage {
    /// The section's revision when the code was uploaded. The ETag is derived from it.
    pub revision: u64,
    pub modified_ms: u64,
    pub comment: String,
    /// `cloudfront-js-1.0` or `cloudfront-js-2.0`.
    pub runtime: String,
    /// At most 10 KiB of JavaScript in UTF-8.
    pub code: Bytes,
}

/// A distribution: a reverse proxy with edge functions, and without a cache.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Distribution {
    /// 14 of `A-Z0-9`.
    pub id: String,
    /// The section's revision at the last change except to the tags. The ETag is derived from it.
    pub revision: u64,
    pub modified_ms: u64,
    pub caller_reference: String,
    pub tags: BTreeMap<String, String>,
    /// The API's `DistributionConfig` in JSON, from which the fields below are derived. Only the API reads it.
    pub config: Secret<Bytes>,
    pub is_enabled: bool,
    /// Alternate domain names in lower case. A wildcard starts with `*.`.
    pub aliases: Vec<String>,
    /// The ACM certificate, which covers all aliases.
    pub certificate_arn: Option<String>,
    /// The object that a request for `/` gets, without a leading slash.
    pub default_root_object: Option<String>,
    /// By id.
    pub origins: BTreeMap<String, Origin>,
    /// In order of precedence. The last is the default behavior, with the pattern `*`.
    pub behaviors: Vec<Behavior>,
}

/// A custom origin: an HTTP server.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Origin {
    /// A host name in lower case or an IPv4 address, without a port.
    pub domain_name: String,
    /// The prefix of all paths. It is empty, or starts with a slash and does not end with one.
    pub path: String,
    /// Valid header names, in their configured case, and values. They replace the viewer's headers of those names.
    pub custom_headers: Secret<Vec<(String, String)>>,
    pub protocol_policy: OriginProtocolPolicy,
    pub http_port: u16,
    pub https_port: u16,
    /// Only reported in Lambda@Edge events. Connections use TLS 1.2 or 1.3.
    pub ssl_protocols: Vec<String>,
    pub read_timeout_seconds: u64,
    pub keepalive_timeout_seconds: u64,
}

/// The protocol of requests to an origin.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum OriginProtocolPolicy {
    HttpOnly,
    #[default]
    HttpsOnly,
    MatchViewer,
}

/// A cache behavior: the settings for the paths that match a pattern.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Behavior {
    /// At most 255 ASCII characters, with the wildcards `*` and `?`. The leading slash is optional.
    pub path_pattern: String,
    /// A key of [`Distribution::origins`].
    pub origin_id: String,
    pub viewer_protocol_policy: ViewerProtocolPolicy,
    /// In upper case.
    pub allowed_methods: Vec<String>,
    pub forwarding: Forwarding,
    pub associations: BTreeMap<EventType, Association>,
}

/// The treatment of viewers that use plain HTTP.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ViewerProtocolPolicy {
    #[default]
    AllowAll,
    RedirectToHttps,
    HttpsOnly,
}

/// The parts of a viewer's request that reach the origin.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Forwarding {
    /// Names are in lower case.
    pub headers: Selection,
    /// Names are case-sensitive, and have no wildcards.
    pub cookies: Selection,
    /// Whether the query string is forwarded.
    pub query: bool,
}

/// A set of header or cookie names.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Selection {
    Only(Vec<String>),
    AllExcept(Vec<String>),
}

impl Default for Selection {
    fn default() -> Selection {
        Selection::NONE
    }
}

impl Selection {
    pub const NONE: Selection = Selection::Only(Vec::new());
    pub const ALL: Selection = Selection::AllExcept(Vec::new());

    pub fn contains(&self, name: &str) -> bool {
        match self {
            Selection::Only(names) => names.iter().any(|listed| listed == name),
            Selection::AllExcept(names) => names.iter().all(|listed| listed != name),
        }
    }
}

/// The step of a request at which an edge function runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum EventType {
    ViewerRequest,
    OriginRequest,
    OriginResponse,
    ViewerResponse,
}

impl EventType {
    pub const ALL: [EventType; 4] =
        [EventType::ViewerRequest, EventType::OriginRequest, EventType::OriginResponse, EventType::ViewerResponse];

    /// Returns the name in the API and in events.
    pub fn name(self) -> &'static str {
        match self {
            EventType::ViewerRequest => "viewer-request",
            EventType::OriginRequest => "origin-request",
            EventType::OriginResponse => "origin-response",
            EventType::ViewerResponse => "viewer-response",
        }
    }

    pub fn is_viewer(self) -> bool {
        matches!(self, EventType::ViewerRequest | EventType::ViewerResponse)
    }

    pub fn is_request(self) -> bool {
        matches!(self, EventType::ViewerRequest | EventType::OriginRequest)
    }
}

/// The edge function of one event type.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Association {
    /// The `LIVE` stage of a CloudFront function. Only viewer events have one.
    Function { name: String },
    /// A numbered version of a Lambda function. The association was authorized, so invocations need no resource policy.
    Lambda { arn: String, include_body: bool },
}

impl Distribution {
    /// Returns `ID.cloudfront.DOMAIN` in lower case, for the `domain` of the public listener.
    pub fn domain_name(&self, domain: &str) -> String {
        format!("{}.cloudfront.{domain}", self.id.to_ascii_lowercase())
    }

    /// Returns the edge functions of all behaviors.
    pub fn associations(&self) -> impl Iterator<Item = &Association> {
        self.behaviors.iter().flat_map(|behavior| behavior.associations.values())
    }

    /// Returns the ARNs of the associated Lambda versions, with repetitions.
    pub fn lambda_arns(&self) -> impl Iterator<Item = &str> {
        self.associations().filter_map(|association| match association {
            Association::Lambda { arn, .. } => Some(arn.as_str()),
            Association::Function { .. } => None,
        })
    }

    /// Returns the function's name and the number of each associated Lambda version.
    pub(crate) fn lambda_versions(&self) -> impl Iterator<Item = (&str, u64)> {
        self.lambda_arns().filter_map(|arn| {
            let (function, version) = arn.rsplit_once(':')?;
            Some((function.rsplit_once(':')?.1, version.parse().ok()?))
        })
    }

    /// Returns the names of the associated CloudFront functions, with repetitions.
    pub fn function_names(&self) -> impl Iterator<Item = &str> {
        self.associations().filter_map(|association| match association {
            Association::Function { name } => Some(name.as_str()),
            Association::Lambda { .. } => None,
        })
    }
}

/// Returns the ARN of a distribution. CloudFront is global, so its ARNs have no region.
pub fn distribution_arn(account: &str, id: &str) -> String {
    format!("arn:aws:cloudfront::{account}:distribution/{id}")
}

/// Returns the ARN of a CloudFront function.
pub fn function_arn(account: &str, name: &str) -> String {
    format!("arn:aws:cloudfront::{account}:function/{name}")
}
