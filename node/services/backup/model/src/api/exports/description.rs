//! Renders the `ExportDescription` object.

use crate::state::export::{Export, ExportFilter, ExportState};
use stator_aws::{
    arn::Owner,
    render::{self, Object, seconds},
};
use stator_item::json::write_item_json;

/// Returns an export's ARN, such as
/// `arn:aws:dynamodb:us-east-1:000000000000:table/name/export/01792884000001-0a1b2c3d`.
pub fn export_arn(export: &Export, owner: &Owner) -> String {
    format!("{}/export/{}", owner.table_arn(&export.request.table), export.id)
}

pub(super) fn status(export: &Export) -> &'static str {
    match export.state {
        ExportState::Data(_) | ExportState::Manifests { .. } => "IN_PROGRESS",
        ExportState::Completed { .. } => "COMPLETED",
        ExportState::Failed { .. } => "FAILED",
    }
}

/// Writes the response body of ExportTableToPointInTime and DescribeExport.
pub fn render_export(export: &Export, owner: &Owner, out: &mut Vec<u8>) {
    let request = &export.request;
    let mut body = Object::begin(out);
    let mut object = Object::begin(body.member("ExportDescription"));
    let texts = [
        ("ClientToken", Some(request.token.as_str())),
        // DynamoDB returns `DestinationType` although its API model does not list that field.
        ("DestinationType", Some("S3")),
        ("ExportArn", Some(&export_arn(export, owner))),
        ("ExportFormat", Some(request.format.name())),
        ("ExportStatus", Some(status(export))),
        ("ExportType", request.has_type.then(|| request.type_name())),
        ("S3Bucket", Some(&request.bucket)),
        ("S3BucketOwner", request.bucket_owner.as_deref()),
        ("S3Prefix", request.prefix.as_deref()),
        ("S3SseAlgorithm", Some(if request.kms.is_some() { "KMS" } else { "AES256" })),
        ("S3SseKmsKeyId", request.kms.as_ref().and_then(Option::as_deref)),
        ("TableArn", Some(&owner.table_arn(&request.table))),
        ("TableId", Some(&owner.table_uuid(&request.table, export.table, export.table_created_ms))),
    ];
    write_texts(&texts, &mut object);
    seconds(export.id.created_ms, object.member("StartTime"));
    if let Some(incremental) = request.incremental {
        let mut period = Object::begin(object.member("IncrementalExportSpecification"));
        seconds(incremental.from_ms, period.member("ExportFromTime"));
        seconds(export.time_ms, period.member("ExportToTime"));
        render::string(incremental.view.name(), period.member("ExportViewType"));
        period.end();
    } else {
        seconds(export.time_ms, object.member("ExportTime"));
    }
    if let Some(filter) = &request.filter {
        write_filter(filter, object.member("FilterSpecification"));
    }
    match &export.state {
        ExportState::Data(_) | ExportState::Manifests { .. } => {}
        ExportState::Completed { ended_ms } => {
            seconds(*ended_ms, object.member("EndTime"));
            render::string(&export.summary_key(), object.member("ExportManifest"));
            render::integer(export.items, object.member("ItemCount"));
            render::integer(export.read_bytes, object.member("BilledSizeBytes"));
        }
        ExportState::Failed { ended_ms, code, message } => {
            seconds(*ended_ms, object.member("EndTime"));
            render::string(code, object.member("FailureCode"));
            render::string(message, object.member("FailureMessage"));
        }
    }
    object.end();
    body.end();
}

fn write_texts(texts: &[(&str, Option<&str>)], object: &mut Object<'_>) {
    for (name, text) in texts {
        if let Some(text) = text {
            render::string(text, object.member(name));
        }
    }
}

fn write_filter(filter: &ExportFilter, out: &mut Vec<u8>) {
    let mut object = Object::begin(out);
    let expressions = [
        ("FilterExpression", filter.condition.as_deref()),
        ("KeyConditionExpression", filter.key_condition.as_deref()),
        ("ProjectionExpression", filter.projection.as_deref()),
    ];
    write_texts(&expressions, &mut object);
    if !filter.names.is_empty() {
        let mut names = Object::begin(object.member("ExpressionAttributeNames"));
        filter.names.iter().for_each(|(placeholder, name)| render::string(name, names.member(placeholder)));
        names.end();
    }
    if !filter.values.is_empty() {
        write_item_json(&filter.values, object.member("ExpressionAttributeValues"));
    }
    object.end();
}
