//! The client-facing server. It serves HTTP and TLS, and passes each request through one pipeline: admission,
//! authentication, authorization, execution by a service, audit and metrics.
//!
//! The gateway knows no service. Each one implements [`Service`] and is listed in [`Services`]. A service with its own
//! transport implements only [`Handler`] and uses the items in [`transport`]. See `docs/design/services.md`.
//!
//! Guarantees: every complete request is answered, with status 500 after a panic. Requests are limited in number,
//! memory and time, and those over a limit are throttled before any work is done. Secrets and item data never reach the
//! log.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod admission;
mod audit;
mod authentication;
mod authorization;
mod body;
mod browsers;
mod decisions;
mod error;
mod gateway;
mod isolation;
mod metrics;
mod objects;
mod peer;
mod pipeline;
mod probes;
mod public_caller;
mod public_endpoint;
mod receive;
mod regions;
pub mod reply;
mod reply_body;
mod reply_memory;
mod reply_stream;
mod request_id;
mod request_memory;
mod role_client;
mod self_wake;
mod serve;
mod service;
mod settings;
mod socket;
#[cfg(test)]
mod tests;
mod tls;
mod unauthenticated;

pub use audit::{Allowlist, parameter_name};
pub use authentication::{OpenSession, Session};
pub use authorization::{ANY_RESOURCE, Allowed, Authorized, Denials, Guarded, ProxyRoles, UncomputedKeys};
pub use body::BODY_BYTES_MAX;
pub use error::GatewayError;
pub use gateway::{Gateway, GatewayDeps};
pub use isolation::IsolationDeadline;
pub use metrics::OperationTotals;
pub use objects::{BodyStream, authenticate_form, sized_reply};
pub use peer::Peer;
pub use pipeline::Call;
pub use probes::{LiveNodes, Probes, ReadinessCheck, StaticFiles};
pub use public_caller::{AccessDenial, PublicCaller, ServiceCaller};
pub use public_endpoint::{PublicEndpoint, PublicService};
pub use regions::Forwarder;
pub use reply_body::ReplyBody;
pub use reply_memory::{PAGE_BYTES_MAX, PendingReply, ReplyMemory, wait_for_end_of_overdraft};
pub use reply_stream::{Disconnected, Download, ReplySender};
pub use request_id::RequestId;
pub use request_memory::RequestMemory;
pub use role_client::RoleClient;
pub use serve::Port;
pub use service::{
    Category, ErrorReply, Handler, LostReply, Service, Services, Throttled, is_form, is_json, is_query,
    is_query_to_any_path, signed_service, target,
};
pub use settings::{Authentication, Settings};
pub use stator_aws::sigv4::s3::{FormSignature, PayloadError};
pub use stator_iam::{Resource, Tagged, WithAnyTags};
pub use stator_policy::{Action, Context, EVERY_VALUE, Keys, find_tag};
pub use tls::{Tls, TlsSettings, provider};

/// The parts of the pipeline that a server for a protocol other than HTTP needs.
pub mod transport {
    pub use crate::{
        admission::{Reservation, shed},
        audit::AuditGuard,
        authentication::{Authenticated, Sender},
        body::RequestBody,
        pipeline::{CompletedRequest, UNKNOWN_OPERATION, execute},
        receive::ReceivedRequest,
        self_wake::repoll_on_self_wake,
        serve::configure_socket,
        unauthenticated::ClientConnection,
    };
}
