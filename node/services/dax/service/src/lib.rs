//! A coherent read cache, implemented as a wrapper around the cluster's partition client.
//!
//! A node that caches items *watches* their partitions. Each leader sends the node an invalidation when it evaluates a
//! write, and grants it a cache lease: a part of the leader's own lease, during which the node may serve reads. The
//! result of a read is cached only if no write to the same items followed it. The table's consistency level determines
//! how stale a reply may be.
//!
//! Sources: Nishtala et al., "Scaling Memcache at Facebook" (2013), for discarding loads that race with invalidations;
//! Gray and Cheriton, "Leases" (1989).

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod admin;
mod cache;
mod caching_client;
pub mod handler;
mod loads;
mod messages;
mod metrics;
pub mod server;
mod watch;
mod watch_server;
mod watches;

pub use caching_client::{Accelerator, AcceleratorStats, RequestSource, Settings, serve_cache_watches};
