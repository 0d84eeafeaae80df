//! Messages between the nodes of a cluster, over gRPC.
//!
//! [`TonicNetwork`] implements the `Network` trait. There is one stream for each pair of nodes and [`Lane`], which the
//! caller opens on its first call. All queued frames are sent as one batch. Both sides authenticate with certificates
//! from the cluster's CA. A client without a certificate can only join the cluster ([`join()`], [`Admission`]) or link
//! its own cluster with this one. Linked clusters are called through the `Regions` trait.
//!
//! *Invariant: this crate does not interpret message bodies.* Protobuf types do not leave this crate, except for the
//! messages used for joining.

mod address_book;
mod authority;
mod dial;
mod error;
mod hello;
mod join;
mod lane;
mod link;
mod link_service;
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
mod shared;
mod trust_store;
mod unauthenticated;

pub use authority::{CertificateAuthority, NodeKey};
pub use error::TransportError;
pub use hello::Identity;
pub use join::{Admission, Refusal, join};
pub use lane::{Lane, Limits};
pub use network::TonicNetwork;
pub use regions::link_region;
pub use secret::{Fingerprint, JoinSecret};
pub use security::Credentials;
pub use shared::SHARED_PREFIX;
pub use stator_proto::{
    join::{JoinReply, JoinRequest, JoinedNode},
    link::Incarnation,
    region::{Cluster, LinkRegionReply, LinkRegionRequest},
};
pub use unauthenticated::UNAUTHENTICATED_PEERS_MAX;

#[cfg(test)]
mod tests;
