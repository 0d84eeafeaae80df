//! Fetches one page of objects with S3's ListObjectsV2.

use super::{S3Objects, request::Request};
use http::Method;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use stator_environment::{Object, ObjectError, objects::LISTED_OBJECTS_MAX};

/// Maximum number of consecutive empty pages to follow. A versioned bucket returns empty pages while it skips deleted
/// objects.
const EMPTY_PAGES_MAX: usize = 1_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    is_truncated: bool,
    next_continuation_token: Option<String>,
    encoding_type: Option<String>,
    #[serde(default)]
    contents: Vec<ListedObject>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedObject {
    key: String,
    size: u64,
    #[serde(rename = "ETag", default)]
    etag: String,
}

impl S3Objects {
    pub(super) async fn page(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Object>, ObjectError> {
        let list_error =
            |reason: &str| ObjectError::Unavailable(format!("failed to list {}: {reason}", self.name_of(prefix)));
        let mut token = None;
        for _ in 0..EMPTY_PAGES_MAX {
            // Request URL-encoded keys, because XML cannot represent every character that a key may contain.
            let mut query = vec![("list-type", "2".to_owned()), ("encoding-type", "url".to_owned())];
            query.push(("prefix", format!("{}{prefix}", self.prefix)));
            query.extend(after.map(|after| ("start-after", format!("{}{after}", self.prefix))));
            query.extend(token.take().map(|token| ("continuation-token", token)));
            let reply = self.send(&Request { key: None, query, ..Request::new(Method::GET, "") }).await?;
            if !reply.status.is_success() {
                return Err(reply.error(&self.name_of(prefix)));
            }
            let listing: Listing = quick_xml::de::from_reader(&reply.body[..])
                .map_err(|error| list_error(&format!("the response is not a valid object listing: {error}")))?;
            if listing.contents.is_empty() && listing.is_truncated {
                token = Some(
                    listing
                        .next_continuation_token
                        .ok_or_else(|| list_error("a truncated page has no continuation token"))?,
                );
                continue;
            }
            let objects = self.objects_of(listing).ok_or_else(|| {
                list_error("the server returned a key that is malformed or outside the requested prefix")
            })?;
            // Callers paginate by the last key. With unsorted keys, they would miss objects or never finish.
            let keys = after.into_iter().chain(objects.iter().map(|object| object.key.as_str()));
            if let Some((key, next_key)) = keys.clone().zip(keys.skip(1)).find(|(key, next_key)| key >= next_key) {
                // The error omits the keys, because it reaches users without permission to list the bucket.
                tracing::warn!(location = %self.name_of(prefix), ?key, ?next_key, "the store listed keys out of order");
                return Err(list_error("the server returned keys out of order; see the log for the two keys"));
            }
            if objects.iter().any(|object| !object.key.starts_with(prefix)) {
                return Err(list_error("the server returned keys outside the requested prefix"));
            }
            return Ok(objects);
        }
        Err(list_error("the server returned too many consecutive empty pages"))
    }

    fn objects_of(&self, listing: Listing) -> Option<Vec<Object>> {
        let is_encoded = listing.encoding_type.as_deref() == Some("url");
        let object = |ListedObject { mut key, size, etag }| {
            if is_encoded {
                key = percent_decode_str(&key.replace('+', " ")).decode_utf8().ok()?.into_owned();
            }
            let key = key.strip_prefix(&self.prefix)?.to_owned();
            Some(Object { key, bytes: size, etag: etag.trim_matches('"').to_owned() })
        };
        listing.contents.into_iter().take(LISTED_OBJECTS_MAX).map(object).collect()
    }
}
