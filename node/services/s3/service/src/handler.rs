//! Claims S3's requests, dispatches them, and adds a bucket's CORS headers to their replies.

use crate::{
    buckets, deletes, listings, multipart, reads,
    request::{Answer, Reply, Request, XML, add_headers},
    settings,
};
use http::{Method, header, request};
use serde_json::{Value, json};
use stator_aws::{Error, ErrorResponse, rest};
use stator_catalog::Catalog;
use stator_environment::Buckets as OutsideBuckets;
use stator_gateway::{
    Call, Category, ErrorReply, Gateway, Guarded, Handler, RequestId, Service, reply, signed_service,
};
use stator_s3_model::{
    cors,
    error::status_and_code,
    request::{Input, Operation, bucket_and_key, is_virtual_hosted},
    state::Buckets,
    xml::error_xml,
};
use stator_s3_store::ObjectStore;
use std::{borrow::Cow, sync::Arc};

pub use crate::request::S3Error;

/// Fits CompleteMultipartUpload with 10,000 parts, and DeleteObjects with 1,000 long keys.
const LIST_BYTES_MAX: usize = 3 << 20;
/// The most bytes in any other document, which is S3's limit for CORS rules.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;

/// The S3 service.
pub struct S3 {
    /// The objects of the cluster's buckets.
    pub objects: Guarded<Arc<ObjectStore>>,
    /// The buckets of `--buckets`, whose names no new bucket may have.
    pub outside: Option<Guarded<Arc<dyn OutsideBuckets>>>,
    /// Returns this node's catalog.
    pub catalog: Box<dyn Fn() -> Arc<Catalog> + Send + Sync>,
    /// The node's host names, whose subdomains name buckets.
    pub hosts: Vec<String>,
}

/// The state of one request.
pub struct S3Request {
    input: Input,
    is_virtual_hosted: bool,
    /// The request id, which an error repeats in its body.
    id: Option<RequestId>,
    /// The headers that the bucket's CORS rules add to the reply, even to an error.
    cors: Vec<(&'static str, String)>,
}

impl S3Request {
    fn finish(&self, mut reply: Reply) -> Reply {
        add_headers(&mut reply, self.cors.iter().map(|(name, value)| (*name, value)));
        add_headers(&mut reply, self.id.as_ref().map(|id| ("x-amz-request-id", id.as_str())));
        // A browser must not answer a request that has an origin with its cached reply to one without.
        add_headers(&mut reply, [("vary", "Origin, Access-Control-Request-Headers, Access-Control-Request-Method")]);
        reply
    }
}

impl S3 {
    /// Other services accept unsigned requests for their own paths, so an unsigned request is for S3 only if its bucket
    /// exists, or if it is a form.
    fn is_for_s3(&self, head: &request::Parts) -> bool {
        if let Some(service) = signed_service(head) {
            return service == "s3";
        }
        for (name, value) in rest::query(head.uri.query().unwrap_or_default()) {
            match name.as_str() {
                "X-Amz-Credential" => return value.ends_with("/s3/aws4_request"),
                "AWSAccessKeyId" if !head.uri.query().is_some_and(|query| query.contains("Action=")) => return true,
                _ => {}
            }
        }
        let starts = |name, start: &[u8]| head.headers.get(name).is_some_and(|it| it.as_bytes().starts_with(start));
        let bucket = bucket_and_key(head, &self.hosts).0;
        !bucket.is_empty()
            && (head.method == Method::POST && starts(header::CONTENT_TYPE, b"multipart/form-data")
                || starts(header::AUTHORIZATION, b"AWS ")
                || (self.catalog)().section::<Buckets>().get(bucket).is_some())
    }
}

fn cors_headers(catalog: &Catalog, method: &Method, input: &Input) -> Option<Vec<(&'static str, String)>> {
    let (origin, bucket) = (input.header("origin")?, catalog.section::<Buckets>().get(&input.bucket)?);
    if method != Method::OPTIONS {
        return cors::response_headers(&bucket.cors, origin, method.as_str(), "");
    }
    let requested = input.header("access-control-request-headers").unwrap_or_default();
    cors::response_headers(&bucket.cors, origin, input.header("access-control-request-method")?, requested)
}

/// This node's catalog may still have a bucket that has been deleted and created again. The store reports the deletion,
/// and the request is then answered with the leader's catalog.
async fn dispatch_to_current_bucket(request: Request<'_>) -> Answer<Reply> {
    let id_in = |catalog: &Catalog| catalog.section::<Buckets>().get(&request.input.bucket).map(|bucket| bucket.id);
    let (known, revision) = {
        let catalog = request.call.gateway.tables.catalog();
        (id_in(&catalog).filter(|_| request.operation.is_data()), catalog.revision())
    };
    let error = match dispatch(request).await {
        Err(error) if known.is_some() && error.is_no_such_bucket() => error,
        answer => return answer,
    };
    let catalog = request.call.refresh().await?;
    match request.operation.is_upload() {
        false if catalog.revision() != revision => dispatch(request).await,
        // The body cannot be read twice.
        true if id_in(&catalog).is_some_and(|id| Some(id) != known) => {
            Err(Error::Unavailable("The bucket has been deleted and created again. Retry the upload.".to_owned())
                .into())
        }
        _ => Err(error),
    }
}

async fn dispatch(request: Request<'_>) -> Answer<Reply> {
    use Operation::*;
    // The large futures are boxed, so that each request allocates only that of its own operation.
    match request.operation {
        ListBuckets => buckets::list_buckets(&request).await,
        CreateBucket => Box::pin(buckets::create_bucket(&request)).await,
        DeleteBucket => Box::pin(buckets::delete_bucket(&request)).await,
        HeadBucket => buckets::head_bucket(&request).await,
        ListObjects | ListObjectsV2 | ListObjectVersions => Box::pin(listings::list_objects(&request)).await,
        ListMultipartUploads => Box::pin(listings::list_uploads(&request)).await,
        GetObject | HeadObject => Box::pin(reads::get_object(&request)).await,
        PutObject => Box::pin(request.put_object()).await,
        PostObject => Box::pin(request.post_object()).await,
        CopyObject => Box::pin(request.copy_object()).await,
        DeleteObject => Box::pin(deletes::delete_object(&request)).await,
        DeleteObjects => Box::pin(deletes::delete_objects(&request)).await,
        GetObjectTagging | GetObjectAcl | PutObjectAcl => Box::pin(reads::object_setting(&request)).await,
        PutObjectTagging | DeleteObjectTagging => Box::pin(reads::set_object_tags(&request)).await,
        CreateMultipartUpload => Box::pin(multipart::create_upload(&request)).await,
        UploadPart => Box::pin(multipart::upload_part(&request)).await,
        UploadPartCopy => Box::pin(multipart::copy_part(&request)).await,
        CompleteMultipartUpload => Box::pin(multipart::complete_upload(&request)).await,
        AbortMultipartUpload => Box::pin(multipart::abort_upload(&request)).await,
        ListParts => Box::pin(multipart::list_parts(&request)).await,
        _ if request.call.head.method == Method::GET => Box::pin(settings::get_setting(&request)).await,
        _ => Box::pin(settings::put_setting(&request)).await,
    }
}

impl Handler for S3 {
    const NAME: &'static str = "s3";
    type Request = S3Request;
    type Reply = Reply;
    type Error = S3Error;

    fn operation(request: &S3Request) -> Option<Cow<'static, str>> {
        request.input.operation.as_ref().ok().map(|operation| operation.name().into())
    }

    fn category(request: &S3Request) -> Category {
        match request.input.operation {
            Ok(operation) if operation.is_data() => Category::Data,
            _ => Category::Management,
        }
    }

    fn resource(request: &S3Request) -> Option<&str> {
        Some(request.input.bucket.as_str()).filter(|bucket| !bucket.is_empty())
    }

    async fn answer(&self, request: &mut S3Request, call: &Call<'_>) -> Answer<Reply> {
        let body = &call.admitted()?.body.bytes[..];
        let (input, operation) = (&request.input, request.input.operation.clone()?);
        if operation == Operation::Preflight {
            if request.cors.is_empty() {
                // A browser does not repeat a preflight, so this node must not miss a new rule.
                let catalog = call.gateway.tables.newest(call.gateway.request_deadline()).await;
                let message = "No CORS rule of the bucket allows this origin, method and headers.";
                request.cors = cors_headers(&catalog, &call.head.method, input)
                    .ok_or_else(|| ErrorResponse::new(403, "AccessForbidden", message))?;
            }
            return Ok(request.finish(reply::plain(200, "")));
        }
        let checked = Request { s3: self, call, input, operation, body };
        checked.check()?;
        Ok(request.finish(dispatch_to_current_bucket(checked).await?))
    }

    fn audit_parameters(&self, _: (&str, Category), head: &request::Parts, body: &[u8]) -> Value {
        let input = Input::read(head, &self.hosts);
        let policy = str::from_utf8(body).ok().filter(|_| input.operation == Ok(Operation::PutBucketPolicy));
        let fields = [
            ("bucketName", Some(input.bucket.as_str())),
            ("key", Some(input.key.as_str())),
            ("prefix", input.parameter("prefix")),
            ("x-amz-copy-source", input.header("x-amz-copy-source")),
            ("bucketPolicy", policy),
        ];
        fields.into_iter().filter_map(|(name, text)| Some((name, json!(text.filter(|it| !it.is_empty())?)))).collect()
    }
}

impl Service for S3 {
    const SERVES_OBJECTS: bool = true;

    fn claim(&self, head: &request::Parts) -> Option<S3Request> {
        self.is_for_s3(head).then(|| {
            let is_virtual_hosted = is_virtual_hosted(head, &self.hosts);
            S3Request { input: Input::read(head, &self.hosts), is_virtual_hosted, id: None, cors: Vec::new() }
        })
    }

    fn identify(request: &mut S3Request, call: &Call<'_>) {
        request.id = Some(*call.id);
        request.cors =
            cors_headers(&call.gateway.tables.catalog(), &call.head.method, &request.input).unwrap_or_default();
    }

    fn refuse(request: &S3Request, _: &Gateway, S3Error(error): S3Error) -> ErrorReply {
        let ((status, code), id) = (status_and_code(&error), request.id.as_ref().map_or("", RequestId::as_str));
        let mut xml = error_xml(code, error.message.as_deref().unwrap_or(code), id);
        if request.input.header("x-amz-account-id").is_some() {
            // S3 Control wraps its errors.
            xml = xml.replacen("<Error>", "<ErrorResponse><Error>", 1) + "</ErrorResponse>";
        }
        (code.into(), request.finish(reply::typed(status, xml, XML)))
    }

    fn body_bytes_max(request: &S3Request) -> usize {
        match request.input.operation {
            Ok(Operation::CompleteMultipartUpload | Operation::DeleteObjects) => LIST_BYTES_MAX,
            _ => DOCUMENT_BYTES_MAX,
        }
    }

    /// The body of a refused request is streamed too, so that its size does not hide the reason for the refusal.
    fn is_streamed(request: &S3Request) -> bool {
        request.input.operation.as_ref().ok().is_none_or(|operation| operation.is_upload())
    }

    fn bucket_in_host(request: &S3Request) -> Option<&str> {
        Self::resource(request).filter(|_| request.is_virtual_hosted)
    }
}
