//! CloudFront: the handler of its API (`control`), and the data plane of distributions (`serve`).

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod control;
pub mod functions;
pub mod serve;
