//! Serves DescribeKey of the AWS Key Management Service (KMS) for `alias/aws/dynamodb`. That key encrypts nothing.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod handler;
