//! The data plane of CloudFront without I/O: selects a behavior, builds the request to the origin, and converts between
//! HTTP and the events and results of edge functions.
//!
//! Source: Amazon CloudFront Developer Guide, "Customize at the edge with functions".

mod behavior;
pub mod function;
pub mod fuzz;
mod headers;
pub mod lambda;
mod request;
mod result;
#[cfg(test)]
mod tests;

pub use behavior::select_behavior;
pub use request::{CustomOrigin, Request, RequestError};

use crate::state::EventType;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use std::net::IpAddr;

/// The attributes that all events of a request share.
#[derive(Clone, Debug)]
pub struct Context {
    pub distribution_id: String,
    /// The distribution's generated host name.
    pub domain_name: String,
    pub request_id: String,
    pub viewer_ip: IpAddr,
    /// Whether the viewer used HTTPS.
    pub is_https: bool,
}

/// The input of an edge function.
#[derive(Clone, Debug)]
pub struct Event {
    pub event_type: EventType,
    pub context: Context,
    pub request: Request,
    /// Set in origin events.
    pub origin: Option<CustomOrigin>,
    /// The request's whole body, if the association has `IncludeBody`.
    pub body: Option<Bytes>,
    /// Set in response events.
    pub response: Option<Response>,
}

impl Event {
    /// Estimates the work of converting the headers, cookies and query parameters, as a number of bytes of a body.
    pub fn head_cost_bytes(&self) -> usize {
        /// Each field becomes a JSON object, however short it is.
        const FIELD_COST_BYTES: usize = 128;
        let response_lines = self.response.iter().flat_map(|response| response.headers.values());
        let lines = self.request.headers.values().chain(response_lines);
        let fields: usize = lines.map(|line| line.as_bytes().split(|byte| *byte == b';').count()).sum();
        (fields + self.request.query.split('&').count()) * FIELD_COST_BYTES
    }
}

/// The head of a response.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
}

/// The validated result of an edge function. `body` and `origin` are `None` unless the function replaces them.
#[derive(PartialEq, Debug)]
pub enum Outcome {
    Request { request: Request, origin: Option<Box<CustomOrigin>>, body: Option<Bytes> },
    Response { response: Response, body: Option<Bytes> },
}

/// The reason why a function's result is invalid. The viewer gets 502.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
#[error("the function's result is invalid: {0}")]
pub struct ValidationError(String);

type Result<T, E = ValidationError> = std::result::Result<T, E>;

fn invalid(reason: impl ToString) -> ValidationError {
    ValidationError(reason.to_string())
}
