//! Messages between the nodes of a cluster, over gRPC.
//!
//! [`TonicNetwork`] implements the seam `Network`: one stream for each pair of nodes and [`Lane`], opened by the caller
//! when it first calls; all frames that wait go out as one batch. Both sides prove themselves by
//! certificates of the cluster's [`Authority`], and a stranger reaches nothing but joining ([`join()`], [`Admission`]) and the first
//! meeting of two clusters ([`meet()`]). Linked clusters are spoken with through the seam `Regions`.
//!
//! *Invariant: nothing here knows what a message is for.* Protobuf stops here, the messages of joining apart.

mod address_book;
mod answer;
mod authorities;
mod authority;
mod dial;
mod error;
mod hello;
mod join;
mod lane;
mod link;
mod listen;
mod metrics;
mod network;
mod peer;
mod pending;
mod probe;
mod processes;
mod queue;
mod regions;
mod secret;
mod security;
mod services;
mod strangers;

pub use authority::{Authority, NodeKey};
pub use error::TransportError;
pub use hello::Identity;
pub use join::{Admission, Refusal, join};
pub use lane::{Lane, Limits};
pub use network::TonicNetwork;
pub use regions::meet;
pub use secret::{Fingerprint, JoinSecret};
pub use security::Credentials;
pub use stator_proto::{
    join::{JoinReply, JoinRequest, JoinedNode},
    link::Incarnation,
    region::{Cluster, MeetReply, MeetRequest},
};
pub use strangers::STRANGERS_MAX;

#[cfg(test)]
mod tests;
