//! The two encodings of requests and responses.

use crate::api::{KinesisError, cbor, generated};
use stator_aws::Error;
use std::borrow::Cow;

const CBOR_CONTENT_TYPE: &str = "application/x-amz-cbor-1.1";

/// The encoding of a request, which its response and its errors also use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Encoding {
    /// JSON 1.1.
    #[default]
    Json,
    /// [CBOR](cbor).
    Cbor,
}

impl Encoding {
    /// Returns the encoding that a `Content-Type` header names.
    pub fn of(content_type: &[u8]) -> Encoding {
        let media_type = content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
        if media_type.eq_ignore_ascii_case(CBOR_CONTENT_TYPE.as_bytes()) { Encoding::Cbor } else { Encoding::Json }
    }

    /// Returns the `Content-Type` of responses.
    pub fn content_type(self) -> &'static str {
        match self {
            Encoding::Json => generated::CONTENT_TYPE,
            Encoding::Cbor => CBOR_CONTENT_TYPE,
        }
    }

    /// Returns the JSON of a request's body.
    pub fn decode(self, body: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
        match self {
            Encoding::Json => Ok(body.into()),
            Encoding::Cbor => cbor::to_json(body).map(Cow::Owned),
        }
    }

    /// Returns the body for the JSON of a response.
    pub fn encode(self, json: Vec<u8>) -> Result<Vec<u8>, KinesisError> {
        match self {
            Encoding::Json => Ok(json),
            Encoding::Cbor => cbor::from_json(&json).ok_or_else(|| Error::internal().into()),
        }
    }
}
