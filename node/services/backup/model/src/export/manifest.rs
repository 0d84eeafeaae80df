//! The object keys and manifests of an export. Where AWS's guide differs from real exports, this module follows the
//! real exports: checksums are in `.md5` files, keys include the prefix, times have milliseconds, and the summary has
//! all of its fields.

use crate::{
    api::exports::export_arn,
    export::md5,
    state::export::{DataFile, Export, ExportFormat},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::Serialize;
use stator_aws::{arn::Owner, date_time};

const FILES: &str = "manifest-files.json";

/// Returns the key of the empty `_started` object, which is written first to verify that the bucket is writable.
pub fn started_key(export: &Export) -> String {
    export.object_key("_started")
}

/// Returns the key prefix of this export's data files. It is unique to the export, although incremental exports share a
/// folder.
pub fn data_prefix(export: &Export) -> String {
    let folder = match export.request.incremental {
        None => export.object_key("data/"),
        Some(_) => export.request.object_key("data", ""),
    };
    folder + &base32(u128::from_be_bytes(md5(export.id.to_string().as_bytes())), 21)
}

/// Returns the key of the data file with this zero-based number. As in DynamoDB, the name has 26 characters of
/// `a-z2-7`.
pub fn data_key(export: &Export, number: usize) -> String {
    let extension = match export.request.format {
        ExportFormat::Json => "json.gz",
        ExportFormat::Ion => "ion.gz",
        ExportFormat::Parquet => "parquet",
    };
    format!("{}{}.{extension}", data_prefix(export), base32(number as u128, 5))
}

/// Returns the lowest `digits` base-32 digits of `number`. The alphabet is in byte order, so a listing returns files in
/// numerical order.
fn base32(number: u128, digits: usize) -> String {
    const DIGITS: &[u8; 32] = b"234567abcdefghijklmnopqrstuvwxyz";
    (0..digits).rev().map(|position| char::from(DIGITS[(number >> (5 * position)) as usize % 32])).collect()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FileLine<'a> {
    item_count: u64,
    md5_checksum: String,
    etag: &'a str,
    data_file_s3_key: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary<'a> {
    version: &'static str,
    export_arn: String,
    start_time: String,
    end_time: String,
    table_arn: String,
    table_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    export_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    export_from_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    export_to_time: Option<String>,
    s3_bucket: &'a str,
    s3_prefix: Option<&'a str>,
    s3_sse_algorithm: &'static str,
    s3_sse_kms_key_id: Option<&'a str>,
    manifest_files_s3_key: String,
    billed_size_bytes: u64,
    item_count: u64,
    output_format: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    output_view: Option<&'static str>,
    export_type: &'static str,
}

/// Returns the keys and contents of the manifests and their checksum files, in the order in which to write them.
/// `etags` has one entry per data file.
pub fn manifests(export: &Export, etags: &[String], owner: &Owner, ended_ms: u64) -> [(String, Vec<u8>); 4] {
    debug_assert_eq!(etags.len(), export.files.len());
    let mut files = Vec::new();
    for (number, (DataFile { items, md5, .. }, etag)) in export.files.iter().zip(etags).enumerate() {
        let (md5_checksum, data_file_s3_key) = (STANDARD.encode(md5), data_key(export, number));
        files.extend(json(&FileLine { item_count: *items, md5_checksum, etag, data_file_s3_key }));
        files.push(b'\n');
    }
    let summary = json(&summary(export, owner, ended_ms));
    let [files_md5, summary_md5] = [&files, &summary].map(|manifest| STANDARD.encode(md5(manifest)).into_bytes());
    [
        (export.object_key(FILES), files),
        (export.object_key("manifest-files.md5"), files_md5),
        (export.summary_key(), summary),
        (export.object_key("manifest-summary.md5"), summary_md5),
    ]
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers always serialize to JSON")
}

fn summary<'a>(export: &'a Export, owner: &Owner, ended_ms: u64) -> Summary<'a> {
    let time = |ms| format!("{}Z", date_time::milliseconds(ms));
    let (request, incremental) = (&export.request, export.request.incremental);
    Summary {
        version: if incremental.is_some() { "2023-08-01" } else { "2020-06-30" },
        export_arn: export_arn(export, owner),
        start_time: time(export.id.created_ms),
        end_time: time(ended_ms),
        table_arn: owner.table_arn(&request.table),
        table_id: owner.table_uuid(&request.table, export.table, export.table_created_ms),
        export_time: incremental.is_none().then(|| time(export.time_ms)),
        export_from_time: incremental.map(|incremental| time(incremental.from_ms)),
        export_to_time: incremental.map(|_| time(export.time_ms)),
        s3_bucket: &request.bucket,
        s3_prefix: request.prefix.as_deref(),
        s3_sse_algorithm: if request.kms.is_some() { "KMS" } else { "AES256" },
        s3_sse_kms_key_id: request.kms.as_ref().and_then(Option::as_deref),
        manifest_files_s3_key: export.object_key(FILES),
        billed_size_bytes: export.read_bytes,
        item_count: export.items,
        output_format: request.format.name(),
        output_view: incremental.map(|incremental| incremental.view.name()),
        export_type: request.type_name(),
    }
}
