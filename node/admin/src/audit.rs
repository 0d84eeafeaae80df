//! Records every admin socket call in the audit log. Only the request fields listed here are logged, and never an error
//! message, because other fields and error messages may contain secrets.

use super::{join_secrets, remote::read};
use crate::remote::ADMIN_REQUEST_BYTES_MAX;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use prost::Message;
use serde_json::{Value, json};
use stator_audit::{Audit, Event, Identity, OUTCOME_UNKNOWN, truncate_text};
use stator_backup_service::admin::export::decode_export;
use stator_catalog::Catalog;
use stator_cluster::Node;
use stator_faults_service::state::RULES_MAX;
use stator_proto::{
    admin as calls,
    backups::{self, restore_table_request::RestorePoint},
    console, faults, usage,
};
use std::{convert::Infallible, mem, sync::Arc, time::Duration};
use tonic::{Code, Status, body::Body};
use tower::{Service, ServiceExt};

const REQUEST_BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// A response extension that carries the `responseElements` of the audit event.
#[derive(Clone)]
pub(super) struct ResponseElements(pub Value);

/// Serves an admin call if its admin token was valid (`checked`), and records the call in the audit log either way.
pub(super) async fn serve_audited(
    (node, audit): (Arc<Node>, Arc<Audit>),
    server: impl Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    checked: Result<(), Status>,
    call: Request<Body>,
) -> Result<Response<Body>, Status> {
    let (head, body) = call.into_parts();
    let name = stator_proto::method_name(head.uri.path());
    if let Err(refusal) = checked {
        let (identity, error_code) = (Identity::Unauthenticated(None), Some(format!("{:?}", refusal.code())));
        audit.record(Event { identity, error_code, ..Event::internal(name, Value::Null) });
        return Err(refusal);
    }
    let body = tokio::time::timeout(REQUEST_BODY_TIMEOUT, Limited::new(body, ADMIN_REQUEST_BYTES_MAX).collect()).await;
    let body =
        body.map_err(|_| Status::deadline_exceeded("timed out waiting for the body of the admin request: try again"))?;
    let body = body.map_err(Status::from_error)?.to_bytes();
    let event =
        Event { identity: Identity::Operator, ..Event::internal(name, parameters(&node.catalog(), name, &body)) };
    let mut recorded = AuditGuard::start(&audit, event);
    let Ok(mut reply) = server.oneshot(Request::from_parts(head, Body::new(Full::new(body)))).await;
    recorded.event.response =
        reply.extensions_mut().remove().map_or(Value::Null, |ResponseElements(elements)| elements);
    let code = Status::from_header_map(reply.headers()).map(|status| status.code());
    recorded.end(code.filter(|code| *code != Code::Ok).map(|code| format!("{code:?}")));
    Ok(reply)
}

pub(super) fn parameters(catalog: &Catalog, name: &str, body: &[u8]) -> Value {
    // Log the ID of an access key or join secret only if it exists, because the caller may have passed a secret instead
    // of its ID.
    let key = |id: String| json!({ "accessKeyId": stator_iam::credential(catalog, &id).map(|_| &id) });
    let secret = |id: String| json!({ "id": join_secrets::find(catalog, &id).as_ref().map(join_secrets::id) });
    let mut fields = match name {
        "CreateKey" => of(body, create_key),
        "DisableKey" => of(body, |call: calls::DisableKeyRequest| key(call.access_key_id)),
        "DeleteKey" => of(body, |call: calls::DeleteKeyRequest| key(call.access_key_id)),
        "RemoveNode" => of(body, |call: calls::RemoveNodeRequest| json!({ "node": call.id })),
        "HoldNodes" => of(body, |call: calls::HoldNodesRequest| json!({ "durationMs": call.duration_ms })),
        "RotateEncryptionKeys" => {
            of(body, |call: calls::RotateEncryptionKeysRequest| json!({ "dataKey": call.data_key }))
        }
        "Recover" => of(body, |call: calls::RecoverRequest| json!({ "lost": call.lost })),
        "JoinSecret" => {
            of(body, |call: calls::JoinSecretRequest| json!({ "lifetimeMs": call.lifetime_ms, "uses": call.nodes_max }))
        }
        "RevokeJoinSecret" => of(body, |call: calls::RevokeJoinSecretRequest| secret(call.id)),
        "RegionSecret" => of(body, region_secret),
        "AddRegion" => {
            of(body, |call: calls::AddRegionRequest| json!({ "address": call.address, "withKeys": call.with_keys }))
        }
        "DetachTable" => of(body, |call: calls::DetachTableRequest| json!({ "tableName": call.table })),
        "RemoveRegion" => of(body, |call: calls::RemoveRegionRequest| json!({ "region": call.name })),
        "AccelerateTable" => of(body, accelerate_table),
        "SetReplicaCount" => of(body, set_replica_count),
        "DropStreams" => of(body, drop_streams),
        "SplitTable" => of(body, split_table),
        "MergeTable" => of(body, merge_table),
        "ListConflicts" => of(body, |call: calls::ListConflictsRequest| json!({ "tableName": call.table })),
        "StartVerification" => of(body, start_verification),
        "DescribeVerification" | "ListDifferences" => {
            of(body, |call: calls::TableRequest| json!({ "tableName": call.table }))
        }
        "ResolveDifferences" => of(body, resolve_differences),
        "StartExport" => of(body, |call: calls::StartExportRequest| json!({ "tableName": call.table })),
        "ReadExport" => of(body, |call| json!({ "tableName": decode_export(&call).ok().map(|of| of.request.table) })),
        "Insights" => of(body, |call: calls::InsightsRequest| json!({ "tableName": call.table })),
        "Tail" => of(body, |call: calls::TailRequest| json!({ "tableName": call.table })),
        "FindLogs" => of(body, |call: calls::FindLogsRequest| json!({ "functionName": call.function })),
        "CreateBackup" => {
            of(body, |call: backups::CreateBackupRequest| json!({ "tableName": call.table, "backupName": call.name }))
        }
        "DeleteBackup" => of(body, |call: backups::BackupRequest| json!({ "backupId": call.id })),
        "ScheduleBackups" => of(body, |call: backups::ScheduleBackupsRequest| {
            json!({
                "tableName": call.table,
                "intervalMs": call.interval_ms,
                "keepMs": call.keep_ms,
            })
        }),
        "RestoreTable" => of(body, restore),
        "RestoreCluster" => of(body, restore_cluster),
        "ScheduleCopy" => of(body, schedule_copy),
        "CancelRestore" => of(body, |call: backups::CancelRestoreRequest| json!({ "targetTableName": call.target })),
        "StartTestRestore" => of(body, |call: backups::StartTestRestoreRequest| json!({ "tableName": call.table })),
        "EndTestRestore" => of(body, |call: backups::EndTestRestoreRequest| json!({ "tableName": call.table })),
        _ => console_parameters(name, body),
    };
    for member in fields.as_object_mut().into_iter().flat_map(|members| members.values_mut()) {
        if let Value::String(text) = member {
            text.truncate(truncate_text(text).len());
        }
    }
    fields
}

fn of<M: Message + Default>(body: &[u8], to_json: impl FnOnce(M) -> Value) -> Value {
    read(body).map_or(Value::Null, to_json)
}

fn accelerate_table(call: calls::AccelerateTableRequest) -> Value {
    let consistency = call.consistency.map(|_| call.consistency().as_str_name());
    json!({ "tableName": call.table, "consistency": consistency, "forHttp": call.for_http })
}

fn set_replica_count(call: calls::SetReplicaCountRequest) -> Value {
    json!({ "tableName": call.table, "count": call.count })
}

fn console_parameters(name: &str, body: &[u8]) -> Value {
    let table = |name: String| json!({ "tableName": name });
    match name {
        "AddFaults" => of(body, add_faults),
        "ClearFaults" => of(body, clear_faults),
        "DescribeCluster" => of(body, |call: console::DescribeClusterRequest| table(call.table)),
        "DescribeTableBackups" => of(body, |call: console::DescribeTableBackupsRequest| table(call.table)),
        "DescribeTableRestore" => of(body, |call: console::DescribeTableRestoreRequest| table(call.table)),
        "GetHeatMap" => of(body, |call: console::GetHeatMapRequest| table(call.table)),
        "GetMetrics" => of(body, |call: console::GetMetricsRequest| json!({ "node": call.node })),
        "GetUsage" => of(body, get_usage),
        "ListMappingLags" => of(body, |call: console::ListMappingLagsRequest| json!({ "functionName": call.function })),
        _ => Value::Null,
    }
}

/// Lists no more than a valid request can have, because an invalid one is recorded too.
fn add_faults(call: faults::AddFaultsRequest) -> Value {
    let rule = |rule: &faults::Rule| {
        json!({
            "kind": truncate_text(&rule.kind), "tableName": truncate_text(&rule.table),
            "operations": truncate_text(&rule.operations.join(" ")), "probability": rule.probability, "nth": rule.nth,
            "delayMs": rule.delay_ms, "region": truncate_text(&rule.region), "lifetimeMs": rule.lifetime_ms,
        })
    };
    let renewed_ids = Vec::from_iter(call.renewed_ids.iter().take(RULES_MAX));
    json!({ "rules": Vec::from_iter(call.rules.iter().take(RULES_MAX).map(rule)), "renewedIds": renewed_ids })
}

fn clear_faults(call: faults::ClearFaultsRequest) -> Value {
    json!({ "ids": Vec::from_iter(call.ids.iter().take(RULES_MAX)), "all": call.all })
}

fn get_usage(call: usage::GetUsageRequest) -> Value {
    json!({ "name": call.name, "sinceMs": call.since_ms, "untilMs": call.until_ms })
}

fn create_key(calls::CreateKeyRequest { description, root }: calls::CreateKeyRequest) -> Value {
    json!({ "description": description, "root": root })
}

/// Leaves out the value of a key, because it is part of an item.
fn region_secret(call: calls::RegionSecretRequest) -> Value {
    json!({ "lifetimeMs": call.lifetime_ms, "withKeys": call.with_keys })
}

fn drop_streams(call: calls::DropStreamsRequest) -> Value {
    json!({ "tableName": call.table, "lostArchive": call.is_archive_lost })
}

fn split_table(call: calls::SplitTableRequest) -> Value {
    use calls::split_table_request::Selection;
    let (partition, count) = match call.selection {
        Some(Selection::Partition(id)) => (Some(id), None),
        Some(Selection::Count(count)) => (None, Some(count)),
        Some(Selection::Key(_)) | None => (None, None),
    };
    json!({ "tableName": call.table, "indexName": call.index, "partition": partition, "count": count })
}

fn merge_table(call: calls::MergeTableRequest) -> Value {
    use calls::merge_table_request::Selection;
    let (partition, count) = match call.selection {
        Some(Selection::Partition(id)) => (Some(id), None),
        Some(Selection::Count(count)) => (None, Some(count)),
        None => (None, None),
    };
    json!({ "tableName": call.table, "indexName": call.index, "partition": partition, "count": count })
}

fn start_verification(call: calls::StartVerificationRequest) -> Value {
    json!({ "tableName": call.table, "resolution": call.resolution().as_str_name() })
}

fn resolve_differences(call: calls::ResolveDifferencesRequest) -> Value {
    let resolution = call.resolution().as_str_name();
    json!({ "tableName": call.table, "resolution": resolution, "ids": call.ids.join(" "), "all": call.all })
}

fn restore(call: backups::RestoreTableRequest) -> Value {
    let (backup, at_ms) = match call.restore_point {
        Some(RestorePoint::Backup(id)) => (Some(id), None),
        Some(RestorePoint::AtMs(at_ms)) => (None, Some(at_ms)),
        None => (None, None),
    };
    json!({
        "tableName": call.table, "targetTableName": call.target, "backupId": backup, "atMs": at_ms,
        "archive": call.archive, "chain": call.chain,
    })
}

fn restore_cluster(call: backups::RestoreClusterRequest) -> Value {
    json!({ "archive": call.archive, "atMs": call.at_ms, "allowMissing": call.allow_missing })
}

fn schedule_copy(call: backups::ScheduleCopyRequest) -> Value {
    json!({ "location": call.location, "intervalMs": call.interval_ms })
}

/// Records an audit event when dropped, so that a call is logged even if the caller disconnects before it finishes.
pub(crate) struct AuditGuard {
    audit: Arc<Audit>,
    pub event: Event,
}

impl AuditGuard {
    pub fn start(audit: &Arc<Audit>, event: Event) -> AuditGuard {
        AuditGuard { audit: audit.clone(), event: Event { error_code: Some(OUTCOME_UNKNOWN.to_owned()), ..event } }
    }

    /// Records the call's outcome. `error` is the error code if the call failed.
    pub fn end(mut self, error: Option<String>) {
        self.event.error_code = error;
    }
}

impl Drop for AuditGuard {
    fn drop(&mut self) {
        self.audit.record(mem::take(&mut self.event));
    }
}
