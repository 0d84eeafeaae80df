//! Application Auto Scaling for DynamoDB tables: its request handlers, and the controller that adjusts capacity.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
mod authorization;
mod controller;
mod decide;
pub mod handler;
mod jobs;

pub use jobs::{JobSettings, start_jobs};
