//! PostObject: an upload from an HTML form, whose fields carry the key, the headers and the signature.
//!
//! Source: Amazon S3 API Reference, "Browser-Based Uploads Using POST".

mod multipart;

use crate::{
    request::{Answer, Reply, Request, XML, add_headers, quoted},
    writes::{STANDARD_HEADERS, stored_reply},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use stator_gateway::{BodyStream, FormSignature, authenticate_form};
use stator_s3_model::{
    documents,
    error::invalid_argument,
    form_policy::{Fields, FormPolicy},
    request::{Input, checked_key},
    xml::{self, element},
};
use stator_s3_store::StoredObject;
use std::{collections::BTreeMap, fmt::Display};

/// All but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

impl Request<'_> {
    pub async fn post_object(&self) -> Answer<Reply> {
        let content_type = self.input.header("content-type").unwrap_or_default();
        let (mut fields, file) = multipart::read(BodyStream::take(self.call)?, content_type).await?;
        if let Some(signature) = signature(&fields)? {
            authenticate_form(self.call, &signature)?;
        }
        let (bucket, key) = (self.input.bucket.clone(), key(&fields, file.name())?);
        fields.extend([("bucket".to_owned(), bucket.clone()), ("key".to_owned(), key.clone())]);
        let mut sizes = 0..=u64::MAX;
        if let Some(policy) = fields.get("policy") {
            let policy = FormPolicy::parse(policy)?;
            policy.check(&fields, self.call.gateway.environment.clock.wall_ms())?;
            sizes = policy.sizes;
        }
        // The request's own headers and query are left out, because the policy does not cover them.
        let input = Input { operation: Ok(self.operation), bucket, key, query: Vec::new(), headers: headers(&fields)? };
        let object = Request { input: &input, ..*self }.store_object(*sizes.end(), file.content(sizes)).await?;
        Ok(self.form_reply(&fields, &object))
    }

    fn form_reply(&self, fields: &Fields, object: &StoredObject) -> Reply {
        let (bucket, key, etag) = (&self.input.bucket, &object.summary.key, quoted(&object.summary.etag));
        let url = Request { input: &Input { key: key.clone(), ..self.input.clone() }, ..*self }.location();
        let redirect = fields.get("success_action_redirect").or_else(|| fields.get("redirect"));
        let redirect = redirect.filter(|url| url.starts_with("https://") || url.starts_with("http://"));
        let (status, location) = match (redirect, fields.get("success_action_status").map(String::as_str)) {
            (Some(url), _) => {
                let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
                let (separator, key, etag) = (if url.contains('?') { '&' } else { '?' }, encode(key), encode(&etag));
                (303, format!("{url}{separator}bucket={bucket}&key={key}&etag={etag}{fragment}"))
            }
            (None, Some("200")) => (200, url),
            (None, Some("201")) => (201, url),
            (None, _) => (204, url),
        };
        let mut reply = stored_reply(status, object);
        add_headers(&mut reply, [("location", &location)]);
        if status == 201 {
            let children = [("Location", &location), ("Bucket", bucket), ("Key", key), ("ETag", &etag)];
            *reply.body_mut() = xml::document("PostResponse", children.map(|(name, text)| element(name, text))).into();
            reply.headers_mut().insert(http::header::CONTENT_TYPE, XML);
        }
        reply
    }
}

fn encode(text: &str) -> impl Display {
    utf8_percent_encode(text, RESERVED)
}

fn required<'f>(fields: &'f Fields, name: &str) -> Answer<&'f str> {
    let missing = || invalid_argument(format!("The form needs a field named {name} before the file."));
    Ok(fields.get(name).map(String::as_str).filter(|value| !value.is_empty()).ok_or_else(missing)?)
}

/// Returns `None` for an anonymous form.
fn signature(fields: &Fields) -> Answer<Option<FormSignature<'_>>> {
    let field = |name| required(fields, name);
    let (credential, signature, date) = if fields.contains_key("awsaccesskeyid") {
        (field("awsaccesskeyid")?, field("signature")?, None)
    } else if fields.contains_key("x-amz-credential") {
        if field("x-amz-algorithm")? != "AWS4-HMAC-SHA256" {
            return Err(invalid_argument("The field x-amz-algorithm must be AWS4-HMAC-SHA256.").into());
        }
        (field("x-amz-credential")?, field("x-amz-signature")?, Some(field("x-amz-date")?))
    } else {
        return Ok(None);
    };
    let session_token = field("x-amz-security-token").ok();
    Ok(Some(FormSignature { policy: field("policy")?, credential, signature, date, session_token }))
}

/// Returns the field `key` with `${filename}` replaced. The parts are checked first, which bounds the result.
fn key(fields: &Fields, file_name: &str) -> Answer<String> {
    let template = checked_key(required(fields, "key")?.to_owned())?;
    match checked_key(template.replace("${filename}", &checked_key(file_name.to_owned())?))? {
        key if key.is_empty() => Err(invalid_argument("The key is empty, because the file has no name.").into()),
        key => Ok(key),
    }
}

/// Returns the headers that a PutObject of the same object would have.
fn headers(fields: &Fields) -> Answer<BTreeMap<String, String>> {
    let is_header = |name: &str| {
        name.starts_with("x-amz-")
            || STANDARD_HEADERS.contains(&name)
            || ["content-md5", "awsaccesskeyid"].contains(&name)
    };
    let mut headers = fields.clone();
    headers.retain(|name, _| is_header(name));
    headers.extend(fields.get("acl").map(|acl| ("x-amz-acl".to_owned(), acl.clone())));
    if let Some(tagging) = fields.get("tagging") {
        let tags = documents::tagging(tagging.as_bytes())?;
        let pairs = tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value)));
        headers.insert("x-amz-tagging".to_owned(), Vec::from_iter(pairs).join("&"));
    }
    Ok(headers)
}
