//! The two operations of S3 for bucket notifications, Stator's own operations, and the webhook.

mod destinations;
mod routing;
mod settings;
pub(crate) mod webhook;

use crate::{
    listing::ListingError,
    polling::{PollError, Poller},
    state::{Configuration, api::EventSource, invalid_argument},
};
use http::{HeaderValue, Response, request};
use routing::{Operation, Routed};
use serde_json::{Value, json};
use stator_aws::{Error, ErrorResponse};
use stator_cluster::PartitionClient;
use stator_environment::{Buckets, ObjectError};
use stator_gateway::{
    Action, Call, Category, ErrorReply, Gateway, Guarded, Handler, ReplyBody, RequestId, Service, reply,
};
use stator_messages::Refusal;
use stator_messaging::{Messages, MessagesError};
use stator_s3_model::state::NamedResource;
use stator_s3_model::{error::status_and_code, xml::error_xml};
use std::{borrow::Cow, sync::Arc};

const XML: HeaderValue = HeaderValue::from_static("application/xml");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// The most bytes in a notification configuration.
const CONFIGURATION_BYTES_MAX: usize = 64 << 10;

type Answer<T> = Result<T, ErrorResponse>;

/// The part of S3's API for notifications. Without buckets, it answers every request with `NoSuchBucket`.
pub struct S3 {
    poller: Option<Guarded<Poller>>,
    partition_client: Guarded<Arc<dyn PartitionClient>>,
    refresher: webhook::CatalogRefresher,
    /// The node's host names, whose subdomains name buckets.
    hosts: Vec<String>,
}

/// The state of one request.
pub struct S3Request {
    routed: Routed,
    /// The request id, which an error repeats in its body.
    id: Option<RequestId>,
}

impl S3 {
    /// Returns the service for the cluster's own buckets and those of `--buckets`.
    pub fn new(
        messages: Guarded<Messages>,
        partition_client: Guarded<Arc<dyn PartitionClient>>,
        buckets: Option<Guarded<Arc<dyn Buckets>>>,
        hosts: Vec<String>,
    ) -> S3 {
        S3 {
            hosts,
            poller: buckets
                .map(|buckets| messages.zip(buckets).map(|(messages, buckets)| Poller::new(messages, buckets))),
            partition_client,
            refresher: webhook::CatalogRefresher::new(),
        }
    }
}

fn action(name: &str) -> Action<'_> {
    Action { service: "s3", name }
}

impl Handler for S3 {
    const NAME: &'static str = "s3";
    type Request = S3Request;
    type Reply = Response<ReplyBody>;
    type Error = ErrorResponse;

    fn operation(request: &S3Request) -> Option<Cow<'static, str>> {
        request.routed.operation.as_ref().ok().map(|operation| operation.name().into())
    }

    fn category(request: &S3Request) -> Category {
        match request.routed.operation {
            Ok(Operation::ReceiveEvents) => Category::Data,
            Ok(Operation::ListBuckets) => Category::Monitoring,
            _ => Category::Management,
        }
    }

    fn resource(request: &S3Request) -> Option<&str> {
        Some(request.routed.bucket.as_str()).filter(|bucket| !bucket.is_empty())
    }

    async fn answer(&self, request: &mut S3Request, call: &Call<'_>) -> Answer<Self::Reply> {
        let operation = request.routed.operation.clone()?;
        let body = &call.admitted().map_err(|error| explain_signature(error, call.head))?.body.bytes[..];
        let poller = || self.poller.as_ref().ok_or_else(|| no_such_bucket("this node has no buckets"));
        let bucket = request.routed.bucket.as_str();
        let authorize = |name, resource| -> Answer<_> {
            let allowed = call.authorize(action(name), &NamedResource::bucket(resource))?;
            let partition_client = self.partition_client.get(allowed);
            Ok(settings::Request { call, allowed, poller: poller()?.get(allowed), partition_client, bucket })
        };
        Ok(match operation {
            Operation::GetNotification => {
                reply::typed(200, authorize("GetBucketNotification", bucket)?.get_notification().await?, XML)
            }
            Operation::PutNotification => {
                authorize("PutBucketNotification", bucket)?.put_notification(body).await?;
                reply::plain(200, "")
            }
            Operation::PutSource => {
                let source = authorize("PutBucketNotification", bucket)?.put_source(body).await?;
                reply::typed(200, json!(source).to_string(), JSON)
            }
            Operation::ListBuckets => {
                let buckets = authorize("ListAllMyBuckets", "*")?.list_buckets().await?;
                reply::typed(200, json!(buckets).to_string(), JSON)
            }
            Operation::ReceiveEvents => {
                webhook::receive(call, poller()?, &self.refresher, body).await.map(|()| reply::plain(200, ""))?
            }
        })
    }

    fn audit_parameters(&self, _: (&str, Category), head: &request::Parts, body: &[u8]) -> Value {
        let Some(Routed { operation: Ok(operation), bucket }) = routing::route(head, &self.hosts) else {
            return json!({});
        };
        match operation {
            Operation::GetNotification => json!({"bucketName": bucket}),
            Operation::PutNotification => {
                json!({"bucketName": bucket, "notificationConfiguration": Configuration::from_xml(body).ok()})
            }
            Operation::PutSource => {
                json!({"bucketName": bucket, "source": serde_json::from_slice::<EventSource>(body).ok()})
            }
            Operation::ListBuckets | Operation::ReceiveEvents => json!({}),
        }
    }
}

impl Service for S3 {
    const ACCEPTS_UNSIGNED: bool = true;

    fn claim(&self, head: &request::Parts) -> Option<S3Request> {
        routing::route(head, &self.hosts).map(|routed| S3Request { routed, id: None })
    }

    fn identify(request: &mut S3Request, call: &Call<'_>) {
        request.id = Some(*call.id);
    }

    fn refuse(request: &S3Request, _: &Gateway, error: ErrorResponse) -> ErrorReply {
        let (status, code) = status_and_code(&error);
        let id = request.id.as_ref().map_or("", RequestId::as_str);
        (code.into(), reply::typed(status, error_xml(code, error.message.as_deref().unwrap_or(code), id), XML))
    }

    fn body_bytes_max(request: &S3Request) -> usize {
        match request.routed.operation {
            Ok(Operation::ReceiveEvents) => crate::state::webhook::BODY_BYTES_MAX,
            _ => CONFIGURATION_BYTES_MAX,
        }
    }
}

/// S3's clients may leave the body out of the signature, which the gateway does not accept.
fn explain_signature(error: Error, head: &request::Parts) -> Error {
    let is_unsigned = |hash: &HeaderValue| hash == "UNSIGNED-PAYLOAD" || hash.as_bytes().starts_with(b"STREAMING-");
    match error {
        Error::InvalidSignature(_) if head.headers.get("x-amz-content-sha256").is_some_and(is_unsigned) => {
            Error::InvalidSignature("The signature must cover the whole body. Turn on payload signing.".to_owned())
        }
        other => other,
    }
}

fn no_such_bucket(reason: &str) -> ErrorResponse {
    ErrorResponse::new(404, "NoSuchBucket", format!("The specified bucket does not exist: {reason}"))
}

impl From<PollError> for ErrorResponse {
    fn from(error: PollError) -> ErrorResponse {
        let text = error.to_string();
        match error {
            PollError::Listing(ListingError::Store(ObjectError::NoSuchBucket(_))) => no_such_bucket(&text),
            PollError::Listing(ListingError::Store(ObjectError::Denied(_)) | ListingError::TooLarge(_)) => {
                invalid_argument(text)
            }
            PollError::Messages(
                MessagesError::Throttled(_) | MessagesError::Refused(Refusal::Full | Refusal::QuotaExceeded),
            ) => Error::Throttled(text).into(),
            PollError::Listing(_) | PollError::NoCatalog => Error::Unavailable(text).into(),
            PollError::Messages(_) | PollError::Format(_) => Error::Internal(text).into(),
        }
    }
}
