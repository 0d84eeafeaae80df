//! The public HTTP server of API Gateway and function URLs ([`Server`]), and the client for the servers behind HTTP
//! integrations ([`Upstream`]).
//!
//! Anyone may connect to the server, so it has its own limits on connections, memory and time. It shares none of them
//! with the API port.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod body;
mod budget;
mod connections;
mod dialer;
mod header_names;
mod metrics;
mod pool;
mod request;
mod response;
mod sandbox;
mod server;
#[cfg(test)]
mod tests;
mod tls;
mod upstream;
pub mod websocket;

pub use body::{Body, BodyError};
pub use budget::{Budget, Reservation};
pub use dialer::Dialer;
pub(crate) use request::SourceVpce;
pub use request::{Handler, Request, VpcEndpoint, source as request_source};
pub use sandbox::SandboxServer;
pub use server::{Server, Settings};
pub use stator_sns_model::api::hosts::{AllowedHosts, HostPattern, IpNet};
pub use tls::TlsSelector;
pub use upstream::{Upstream, UpstreamError, UpstreamSettings, VirtualHost};
