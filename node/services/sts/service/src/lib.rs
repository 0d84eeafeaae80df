//! Serves GetCallerIdentity of the AWS Security Token Service (STS), from which tools such as Terraform learn their
//! account id. The reported identity is the principal that resource-based policies and the audit log use.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod handler;
