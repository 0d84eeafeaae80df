//! The content codings of a REST API that has a `minimumCompressionSize`.
//!
//! Source: API Gateway Developer Guide, "Payload compression for REST APIs in API Gateway".

use super::{BODY_BYTES_MAX, Result, cpu_pool::INLINE_BYTES_MAX, pipeline::Call, unavailable};
use crate::listener::Body;
use bytes::Bytes;
use flate2::{
    Compression,
    bufread::{GzEncoder, MultiGzDecoder, ZlibDecoder, ZlibEncoder},
};
use http::{HeaderValue, Response, StatusCode, header};
use stator_api_gateway_model::protocol::{GatewayError, Request};
use stator_gateway::reply::ReplyEncoding;
use std::io::Read;

#[derive(Clone, Copy)]
enum Coding {
    Gzip,
    Deflate,
}

impl Coding {
    fn encode(self, body: &[u8]) -> Result<Vec<u8>> {
        let mut encoded = Vec::new();
        let read = match self {
            Coding::Gzip => GzEncoder::new(body, Compression::fast()).read_to_end(&mut encoded),
            Coding::Deflate => ZlibEncoder::new(body, Compression::fast()).read_to_end(&mut encoded),
        };
        read.map(|_| encoded).map_err(unavailable)
    }

    fn decode(self, body: &[u8], bytes_max: usize) -> Result<Vec<u8>> {
        let (mut decoded, limit) = (Vec::new(), bytes_max as u64 + 1);
        let read = match self {
            Coding::Gzip => MultiGzDecoder::new(body).take(limit).read_to_end(&mut decoded),
            Coding::Deflate => ZlibDecoder::new(body).take(limit).read_to_end(&mut decoded),
        };
        match read {
            Ok(bytes) if bytes <= bytes_max => Ok(decoded),
            Ok(_) => Err(GatewayError::RequestTooLarge),
            Err(_) => Err(GatewayError::BadRequest("The body does not match its Content-Encoding")),
        }
    }
}

impl Call<'_> {
    /// Decodes a request's body, so that validators, templates and functions can read it.
    pub async fn decompress(&self, request: &mut Request) -> Result<()> {
        let coding = match self.stage.definition.minimum_compression_size.and(request.header(header::CONTENT_ENCODING))
        {
            Some(name) if name.eq_ignore_ascii_case("gzip") => Coding::Gzip,
            Some(name) if name.eq_ignore_ascii_case("deflate") => Coding::Deflate,
            _ => return Ok(()),
        };
        let body = std::mem::take(&mut request.body);
        let decoded =
            self.plane.cpu_pool.run(&self.stage.context.api_id, move || coding.decode(&body, BODY_BYTES_MAX)).await?;
        request.body = self.received.track(decoded)?;
        request.headers.remove(header::CONTENT_ENCODING);
        request.headers.remove(header::CONTENT_LENGTH);
        Ok(())
    }

    /// Compresses a buffered response if it is large enough, is not encoded yet, and the client accepts a coding.
    pub async fn compress(&self, mut response: Response<Body>) -> Result<Response<Body>> {
        let Some(bytes_min) = self.stage.definition.minimum_compression_size else { return Ok(response) };
        let body = response.body().as_full().cloned().unwrap_or_default();
        if (body.len() as u64) < bytes_min.max(1)
            || response.status() == StatusCode::PARTIAL_CONTENT
            || response.headers().contains_key(header::CONTENT_ENCODING)
        {
            return Ok(response);
        }
        response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding"));
        let (coding, name) = match ReplyEncoding::choose(&self.received.request.headers, body.len(), 0) {
            ReplyEncoding::Gzip => (Coding::Gzip, "gzip"),
            ReplyEncoding::Deflate => (Coding::Deflate, "deflate"),
            ReplyEncoding::Plain => return Ok(response),
        };
        let encoded = if body.len() <= INLINE_BYTES_MAX {
            coding.encode(&body)?
        } else {
            let body = self.received.track(body)?;
            self.plane.cpu_pool.run(&self.stage.context.api_id, move || coding.encode(&body)).await?
        };
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static(name));
        Ok(response.map(|_| Bytes::from(encoded).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decode_reverses_encode_up_to_the_size_limit() {
        for coding in [Coding::Gzip, Coding::Deflate] {
            let encoded = coding.encode(&[7; 100]).unwrap();
            assert_eq!(coding.decode(&encoded, 100), Ok(vec![7; 100]));
            assert_eq!(coding.decode(&encoded, 99), Err(GatewayError::RequestTooLarge));
            assert!(matches!(coding.decode(b"not compressed", 100), Err(GatewayError::BadRequest(_))));
        }
    }
}
