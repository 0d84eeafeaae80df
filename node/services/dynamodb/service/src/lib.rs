//! The DynamoDB service: its request handlers, and the background tasks for global indexes, streams and time to live.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod admin;
mod consumers;
pub mod handler;
mod jobs;

pub use consumers::streams::tail;
pub use jobs::{JobSettings, start_jobs};
