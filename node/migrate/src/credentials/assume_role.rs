//! Assumes the IAM role of a profile.
//!
//! Source: AWS SDKs and Tools Reference Guide, "Assume role credential provider", and the STS API Reference,
//! "AssumeRole".

use super::{AccessKey, profiles::Profile};
use crate::{
    Error,
    https::{parse_url, post_request, printable, send},
    prepare::parse_time_ms,
};
use http::{StatusCode, Uri};
use object_store::client::HttpClient;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use stator_objects::PooledConnector;

pub struct AssumeRole {
    http: HttpClient,
    url: Uri,
    region: String,
    arn: String,
    /// The body of the request.
    form: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    assume_role_result: Option<AssumeRoleResult>,
    error: Option<StsError>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumeRoleResult {
    credentials: TemporaryKey,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TemporaryKey {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
    expiration: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsError {
    code: String,
    #[serde(default)]
    message: String,
}

impl AssumeRole {
    /// Prepares the request for the role `arn`, with the options in `profile`. `url` is the endpoint of STS.
    pub fn new(
        arn: &str,
        profile: &Profile,
        url: &str,
        region: &str,
        connector: PooledConnector,
    ) -> Result<AssumeRole, Error> {
        let setting = |key: &str| profile.get(key).map(String::as_str);
        let mut form = "Action=AssumeRole&Version=2011-06-15".to_owned();
        for (name, value) in [
            ("RoleArn", Some(arn)),
            ("RoleSessionName", setting("role_session_name").or(Some("stator-migrate"))),
            ("ExternalId", setting("external_id")),
            ("DurationSeconds", setting("duration_seconds")),
        ] {
            if let Some(value) = value {
                form.push_str(&format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
            }
        }
        let (http, url) = (HttpClient::new(connector), parse_url(url)?);
        Ok(AssumeRole { http, url, region: region.to_owned(), arn: arn.to_owned(), form })
    }

    /// Exchanges `key` for a key of the role. Also returns the time at which that one expires.
    pub async fn call(&self, key: AccessKey) -> Result<(AccessKey, u64), String> {
        let failed = |reason: String| format!("cannot assume the role {} at {}: {reason}", self.arn, self.url);
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let request = post_request(&self.url, &headers, self.form.clone().into(), Some(key), &self.region, "sts")?;
        let (status, body) = send(&self.http, request).await.map_err(failed)?;
        parse_response(status, &body).map_err(failed)
    }
}

/// Returns the key and the time at which it expires. The error never quotes a key.
pub fn parse_response(status: StatusCode, body: &[u8]) -> Result<(AccessKey, u64), String> {
    let response: Response = quick_xml::de::from_reader(body).unwrap_or_default();
    if let Some(StsError { code, message }) = response.error {
        return Err(format!("{} ({})", printable(&message), printable(&code)));
    }
    let invalid = || format!("the response (HTTP {status}) has no valid credentials");
    let key = response.assume_role_result.ok_or_else(invalid)?.credentials;
    let expiry_ms = parse_time_ms(&key.expiration).ok_or_else(invalid)?;
    let (id, secret, session_token) = (key.access_key_id, key.secret_access_key, Some(key.session_token));
    Ok((AccessKey { id, secret, session_token }, expiry_ms))
}
