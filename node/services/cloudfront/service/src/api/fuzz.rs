//! The fuzz target for request bodies.

use crate::api::{config, generated::*, xml};
use stator_aws::{model::ToJson, rest::HttpRequest};

/// Reads `body` as the input of several operations. An accepted configuration must be accepted again unchanged, because
/// clients update a distribution by sending back the configuration that they have read.
pub fn request(body: &[u8]) {
    let headers = Vec::<(String, String)>::new();
    let request = HttpRequest { path: &[], query: &[], header: &headers, body };
    let _ = xml::read::<CreateFunctionRequest>(&request);
    let Ok(input) = xml::read::<CreateDistributionRequest>(&request) else { return };
    let Ok(distribution) = config::parse(input.distribution_config, "000000000000") else { return };
    let stored = config::stored(&distribution).expect("the stored configuration is JSON");
    assert_eq!(distribution.config.0, stored.to_json());
    let body = xml::write(&stored).expect("the configuration can be written");
    assert!(xml::read::<CreateDistributionRequest>(&HttpRequest { body: &body, ..request }).is_ok());
    assert_eq!(config::parse(stored, "000000000000"), Ok(distribution));
}
