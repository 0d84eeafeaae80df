//! Signs HTTP requests with AWS Signature Version 4, through AWS's `aws-sigv4`.
//!
//! This crate shares no code with the verifier in `stator-aws`, so each checks the other, and the core compiles without
//! waiting for the SDK's crates.

use aws_credential_types::Credentials;
use aws_sigv4::{
    http_request::{SignableBody, SignableRequest, SigningSettings, sign},
    sign::v4::SigningParams,
};
use http::{HeaderValue, Request, header};
use std::time::{Duration, UNIX_EPOCH};

/// The reason why a request cannot be signed. It never contains a secret.
#[derive(Debug, thiserror::Error)]
#[error("cannot sign the request: {0}")]
pub struct SigningError(String);

fn failed(reason: impl ToString) -> SigningError {
    SigningError(reason.to_string())
}

/// Signs requests with one access key for one region and service.
#[derive(Clone, Debug)]
pub struct Signer {
    key: Credentials,
    region: String,
    service: &'static str,
}

impl Signer {
    /// Creates a signer for DynamoDB, without a session token.
    pub fn new(access_key: impl Into<String>, secret: impl Into<String>, region: impl Into<String>) -> Signer {
        let key = Credentials::new(access_key, secret, None, None, "stator");
        Signer { key, region: region.into(), service: "dynamodb" }
    }

    /// Signs for another service, such as `sts`.
    pub fn with_service(self, service: &'static str) -> Signer {
        Signer { service, ..self }
    }

    /// Sets the session token, which only temporary credentials have.
    pub fn with_session_token(self, token: Option<&str>) -> Signer {
        let (id, secret) = (self.key.access_key_id(), self.key.secret_access_key());
        Signer { key: Credentials::new(id, secret, token.map(str::to_owned), None, "stator"), ..self }
    }

    /// Signs `request`, its headers and `body` at `now_ms` since the Unix epoch. Adds the headers `authorization`,
    /// `x-amz-date` and, with a session token, `x-amz-security-token`.
    ///
    /// Fails if the request has neither a `host` header nor an absolute URI, or if the credentials are not ASCII.
    /// Also fails for a raw `+` in the query and for a dot segment in the path, which `aws-sigv4` and botocore sign
    /// differently.
    pub fn sign<B>(&self, request: &mut Request<B>, body: &[u8], now_ms: u64) -> Result<(), SigningError> {
        let uri = request.uri();
        if uri.authority().is_none() && !request.headers().contains_key(header::HOST) {
            return Err(failed("it has no host"));
        }
        if uri.query().is_some_and(|query| query.contains('+')) {
            return Err(failed("its query has a +. Write %2B or %20"));
        }
        if uri.path().split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err(failed("a name in its path is . or .., which a URL cannot express"));
        }
        let invalid = || failed("the credentials or the region contain invalid characters");
        let sent = [self.key.access_key_id(), self.key.session_token().unwrap_or_default(), &self.region];
        if !sent.iter().all(|text| text.bytes().all(|byte| matches!(byte, b' '..=b'~'))) {
            return Err(invalid());
        }

        let identity = self.key.clone().into();
        let parameters = SigningParams::builder()
            .identity(&identity)
            .region(&self.region)
            .name(self.service)
            .time(UNIX_EPOCH + Duration::from_millis(now_ms))
            .settings(SigningSettings::default())
            .build()
            .map_err(failed)?;
        let headers = request.headers().iter().map(|(name, value)| value.to_str().map(|value| (name.as_str(), value)));
        let headers = headers.collect::<Result<Vec<_>, _>>().map_err(failed)?.into_iter();
        let signable =
            SignableRequest::new(request.method().as_str(), uri.to_string(), headers, SignableBody::Bytes(body));
        let (instructions, _) = sign(signable.map_err(failed)?, &parameters.into()).map_err(failed)?.into_parts();
        for header in instructions.into_parts().0 {
            request.headers_mut().insert(header.name(), HeaderValue::from_str(header.value()).map_err(|_| invalid())?);
        }
        Ok(())
    }
}
