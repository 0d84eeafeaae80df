//! The whole edge on a real listener, before partitions in memory.

mod api;
mod authentication;
mod bodies;
mod browsers;
mod client;
mod connections;
mod dax;
mod events;
mod exactness;
mod forwarding;
mod functions;
mod logs;
mod owners;
mod partitions;
mod replies;
mod resource_policies;
mod services;
mod strangers;
mod transactions;
mod world;
