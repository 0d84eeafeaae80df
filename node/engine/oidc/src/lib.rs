//! Verifies the signed tokens (JWTs) of OpenID Connect issuers, and caches the issuers' public keys.
//!
//! The user of this crate parses a [`Token`], checks that it trusts the token's issuer, calls [`Verifier::verify`], and
//! checks the audience in the returned [`Claims`].
//!
//! Sources: RFC 7515 (JWS), RFC 7517 (JWK), RFC 7518 (algorithms), RFC 7519 (JWT) and OpenID Connect Discovery 1.0.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod crypto;
mod https;
mod keys;
mod metrics;
#[cfg(test)]
mod tests;
mod token;
mod verifier;

pub use https::{HttpsFetcher, LoadTls};
pub use keys::KeySet;
pub use token::{Claims, TOKEN_BYTES_MAX, Token, TokenError};
pub use verifier::{Fetcher, LocalIssuers, Verifier};
