//! The operations with their routes and IAM actions.
//!
//! Source: Amazon S3 API Reference, and S3 User Guide, "Required permissions for Amazon S3 API operations".

use super::Input;
use crate::error::{invalid_request, not_implemented};
use http::Method;
use stator_aws::ErrorResponse;

/// What the path of a request names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Account,
    Bucket,
    Object,
    /// The operation has no route of its own.
    Other,
}

macro_rules! operations {
    ($($name:ident: $method:literal $level:ident $subresource:literal => $action:literal,)*) => {
        /// An operation that the service answers.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Operation {
            $(#[doc = concat!("Needs `s3:", $action, "`.")] $name,)*
        }

        /// Each operation with its method, its level and the query parameter that selects it.
        const ROUTES: &[(Operation, &str, Level, &str)] =
            &[$((Operation::$name, $method, Level::$level, $subresource),)*];

        impl Operation {
            /// Returns the name in AWS's model.
            pub fn name(self) -> &'static str {
                match self {
                    $(Operation::$name => stringify!($name),)*
                }
            }

            /// Returns the name of the IAM action, without `s3:`.
            pub fn action(self) -> &'static str {
                match self {
                    $(Operation::$name => $action,)*
                }
            }
        }
    };
}

operations! {
    ListBuckets: "GET" Account "" => "ListAllMyBuckets",
    CreateBucket: "PUT" Bucket "" => "CreateBucket",
    HeadBucket: "HEAD" Bucket "" => "ListBucket",
    DeleteBucket: "DELETE" Bucket "" => "DeleteBucket",
    GetBucketLocation: "GET" Bucket "location" => "GetBucketLocation",
    GetBucketPolicy: "GET" Bucket "policy" => "GetBucketPolicy",
    PutBucketPolicy: "PUT" Bucket "policy" => "PutBucketPolicy",
    DeleteBucketPolicy: "DELETE" Bucket "policy" => "DeleteBucketPolicy",
    GetBucketPolicyStatus: "GET" Bucket "policyStatus" => "GetBucketPolicyStatus",
    GetPublicAccessBlock: "GET" Bucket "publicAccessBlock" => "GetBucketPublicAccessBlock",
    PutPublicAccessBlock: "PUT" Bucket "publicAccessBlock" => "PutBucketPublicAccessBlock",
    DeletePublicAccessBlock: "DELETE" Bucket "publicAccessBlock" => "PutBucketPublicAccessBlock",
    GetBucketCors: "GET" Bucket "cors" => "GetBucketCORS",
    PutBucketCors: "PUT" Bucket "cors" => "PutBucketCORS",
    DeleteBucketCors: "DELETE" Bucket "cors" => "PutBucketCORS",
    GetBucketTagging: "GET" Bucket "tagging" => "GetBucketTagging",
    PutBucketTagging: "PUT" Bucket "tagging" => "PutBucketTagging",
    DeleteBucketTagging: "DELETE" Bucket "tagging" => "PutBucketTagging",
    GetBucketEncryption: "GET" Bucket "encryption" => "GetEncryptionConfiguration",
    PutBucketEncryption: "PUT" Bucket "encryption" => "PutEncryptionConfiguration",
    DeleteBucketEncryption: "DELETE" Bucket "encryption" => "PutEncryptionConfiguration",
    GetBucketAcl: "GET" Bucket "acl" => "GetBucketAcl",
    PutBucketAcl: "PUT" Bucket "acl" => "PutBucketAcl",
    GetBucketOwnershipControls: "GET" Bucket "ownershipControls" => "GetBucketOwnershipControls",
    GetBucketVersioning: "GET" Bucket "versioning" => "GetBucketVersioning",
    GetBucketAccelerateConfiguration: "GET" Bucket "accelerate" => "GetAccelerateConfiguration",
    GetBucketLogging: "GET" Bucket "logging" => "GetBucketLogging",
    GetBucketRequestPayment: "GET" Bucket "requestPayment" => "GetBucketRequestPayment",
    GetBucketWebsite: "GET" Bucket "website" => "GetBucketWebsite",
    GetBucketLifecycleConfiguration: "GET" Bucket "lifecycle" => "GetLifecycleConfiguration",
    GetBucketReplication: "GET" Bucket "replication" => "GetReplicationConfiguration",
    GetObjectLockConfiguration: "GET" Bucket "object-lock" => "GetBucketObjectLockConfiguration",
    ListObjects: "GET" Bucket "" => "ListBucket",
    ListObjectsV2: "GET" Bucket "list-type" => "ListBucket",
    ListObjectVersions: "GET" Bucket "versions" => "ListBucketVersions",
    ListMultipartUploads: "GET" Bucket "uploads" => "ListBucketMultipartUploads",
    DeleteObjects: "POST" Bucket "delete" => "DeleteObject",
    PostObject: "POST" Bucket "" => "PutObject",
    PutObject: "PUT" Object "" => "PutObject",
    CopyObject: "PUT" Other "" => "PutObject",
    GetObject: "GET" Object "" => "GetObject",
    HeadObject: "HEAD" Object "" => "GetObject",
    DeleteObject: "DELETE" Object "" => "DeleteObject",
    GetObjectTagging: "GET" Object "tagging" => "GetObjectTagging",
    PutObjectTagging: "PUT" Object "tagging" => "PutObjectTagging",
    DeleteObjectTagging: "DELETE" Object "tagging" => "DeleteObjectTagging",
    GetObjectAcl: "GET" Object "acl" => "GetObjectAcl",
    PutObjectAcl: "PUT" Object "acl" => "PutObjectAcl",
    CreateMultipartUpload: "POST" Object "uploads" => "PutObject",
    UploadPart: "PUT" Object "uploadId" => "PutObject",
    UploadPartCopy: "PUT" Other "" => "PutObject",
    CompleteMultipartUpload: "POST" Object "uploadId" => "PutObject",
    AbortMultipartUpload: "DELETE" Object "uploadId" => "AbortMultipartUpload",
    ListParts: "GET" Object "uploadId" => "ListMultipartUploadParts",
    ListTagsForResource: "GET" Other "" => "ListTagsForResource",
    TagResource: "POST" Other "" => "TagResource",
    UntagResource: "DELETE" Other "" => "UntagResource",
    Preflight: "OPTIONS" Other "" => "",
}

/// The query parameters that select a feature which is refused, or of which only the absence can be read.
const REFUSED: [(&str, &str); 28] = [
    ("abac", "the ABAC setting: a bucket's tags always apply to policies"),
    ("accelerate", "transfer acceleration"),
    ("analytics", "storage class analysis"),
    ("annotation", "object annotations"),
    ("attributes", "GetObjectAttributes: use HeadObject"),
    ("intelligent-tiering", "intelligent tiering"),
    ("inventory", "inventories"),
    ("legal-hold", "object lock"),
    ("lifecycle", "lifecycle rules"),
    ("logging", "server access logs: use the audit log"),
    ("metadataAnnotationTable", "metadata tables"),
    ("metadataConfiguration", "metadata tables"),
    ("metadataInventoryTable", "metadata tables"),
    ("metadataJournalTable", "metadata tables"),
    ("metadataTable", "metadata tables"),
    ("metrics", "request metrics of buckets"),
    ("notification", "this request for notifications"),
    ("object-lock", "object lock"),
    ("ownershipControls", "changes of the object ownership, which is always BucketOwnerEnforced"),
    ("renameObject", "RenameObject"),
    ("replication", "replication"),
    ("requestPayment", "Requester Pays"),
    ("restore", "RestoreObject"),
    ("retention", "object lock"),
    ("select", "S3 Select"),
    ("session", "directory buckets"),
    ("versioning", "versioning"),
    ("website", "website hosting"),
];

/// The query parameters that a write may have besides `x-*` and its subresource. Signature Version 2 has the last five.
const WRITE_PARAMETERS: [&str; 7] =
    ["partNumber", "versionId", "AWSAccessKeyId", "Expires", "Signature", "content-md5", "content-type"];

impl Operation {
    pub(super) fn of(method: &Method, input: &Input) -> Result<Operation, ErrorResponse> {
        if method == Method::OPTIONS {
            return Ok(Operation::Preflight);
        }
        let level = match (input.bucket.is_empty(), input.key.is_empty()) {
            (true, _) => Level::Account,
            (false, true) => Level::Bucket,
            (false, false) => Level::Object,
        };
        let has = |name: &str| input.parameter(name).is_some();
        let routes = || ROUTES.iter().filter(|route| route.1 == method.as_str() && route.2 == level);
        let selected = routes().find(|route| !route.3.is_empty() && has(route.3));
        if let Some((_, feature)) = REFUSED.iter().find(|(name, _)| selected.is_none() && has(name)) {
            return Err(not_implemented(feature));
        }
        // A write with an unknown subresource must not replace or delete the object. A read may have any parameter.
        let is_unknown = |name: &str| match *method {
            Method::GET | Method::HEAD => name == "torrent" || ROUTES.iter().any(|route| route.3 == name),
            _ => !WRITE_PARAMETERS.contains(&name) && !name.starts_with("x-") && !name.starts_with("X-"),
        };
        if let Some((name, _)) = input.query.iter().find(|(name, _)| selected.is_none() && is_unknown(name)) {
            return Err(not_implemented(&format!("{method} with the parameter {name:.64} on this resource")));
        }
        let route = selected.or_else(|| routes().find(|route| route.3.is_empty()));
        let not_allowed = || ErrorResponse::new(405, "MethodNotAllowed", "The resource does not allow this method.");
        let operation = match (route.ok_or_else(not_allowed)?.0, input.header("x-amz-copy-source")) {
            (Operation::PutObject, _) if has("partNumber") => return Err(invalid_request("A part needs an uploadId.")),
            (Operation::PutObject, Some(_)) => Operation::CopyObject,
            (Operation::UploadPart, Some(_)) => Operation::UploadPartCopy,
            (operation, _) => operation,
        };
        // Some SDKs name the operation, which reveals a bucket in a host name that the node does not know.
        if input.parameter("x-id").is_some_and(|named| named.contains("Object") && level != Level::Object)
            && input.parameter("x-id") != Some(operation.name())
        {
            return Err(invalid_request(
                "The bucket seems to be in the host name. Use path-style addressing, or start the nodes with \
                 --allow-host and the host of the endpoint.",
            ));
        }
        Ok(operation)
    }

    pub(super) fn of_control(method: &Method) -> Result<Operation, ErrorResponse> {
        match *method {
            Method::GET => Ok(Operation::ListTagsForResource),
            Method::POST => Ok(Operation::TagResource),
            Method::DELETE => Ok(Operation::UntagResource),
            _ => Err(not_implemented("this operation of S3 Control")),
        }
    }

    /// Returns whether the operation reads, lists or writes objects, and not the settings of a bucket.
    pub fn is_data(self) -> bool {
        use Operation::*;
        ROUTES.iter().any(|route| route.0 == self && route.2 == Level::Object)
            || matches!(self, CopyObject | UploadPartCopy | DeleteObjects | PostObject | HeadBucket | Preflight)
            || matches!(self, ListObjects | ListObjectsV2 | ListObjectVersions | ListMultipartUploads)
    }

    /// Returns whether the request's body is an object or a part, which is streamed.
    pub fn is_upload(self) -> bool {
        matches!(self, Operation::PutObject | Operation::PostObject | Operation::UploadPart)
    }
}
