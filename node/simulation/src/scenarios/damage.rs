//! Tests `stator check` itself, because every simulation run relies on it: it must detect every lost or corrupted row.

use super::{
    ScenarioResult,
    api_client::{attributes, create_test_table, keys, number, request_ok},
    context::{LONG_TIMEOUT, TABLE_NODES, never_quiescent, run_scenario_on},
};
use crate::replicas::{integrity_errors, rows_of};
use bytes::Bytes;
use serde_json::json;
use stator_dynamodb_model::api::Operation;
use stator_environment::{Family, WriteBatch};
use std::time::Duration;

const TABLE: &str = "checked";

pub(super) fn damaged_rows(seed: u64) -> ScenarioResult {
    run_scenario_on(&TABLE_NODES[..1], seed, never_quiescent(), async |ctx| {
        let index = |name, key: &[&str]| {
            json!([
                {"IndexName": name, "KeySchema": keys(key), "Projection": {"ProjectionType": "ALL"}},
            ])
        };
        let table = json!({
            "TableName": TABLE, "KeySchema": keys(&["pk", "sk"]),
            "AttributeDefinitions": attributes(&[("pk", "N"), ("sk", "N"), ("grade", "N")]),
            "LocalSecondaryIndexes": index("local", &["pk", "grade"]),
            "GlobalSecondaryIndexes": index("global", &["grade"]),
            "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"},
        });
        create_test_table(ctx, table).await;
        let time_to_live =
            json!({"TableName": TABLE, "TimeToLiveSpecification": {"Enabled": true, "AttributeName": "expires"}});
        request_ok(ctx, Operation::UpdateTimeToLive, time_to_live).await;
        for at in 0..6_u64 {
            let item = json!({
                "pk": number(at / 2), "sk": number(at), "grade": number(at % 3), "expires": number(at + (1 << 32)),
            });
            request_ok(ctx, Operation::PutItem, json!({"TableName": TABLE, "Item": item})).await;
        }
        // Wait until the global index has received all changes, and the table's partitions have recorded them as
        // delivered.
        tokio::time::sleep(Duration::from_secs(10)).await;
        let (cluster, mut result) = (&ctx.cluster, ScenarioResult::default());
        assert!(
            ctx.wait_until(LONG_TIMEOUT, |_| integrity_errors(cluster).is_empty()).await,
            "the check reports damage in intact rows"
        );
        let (catalog, rows) = (
            cluster.newest_catalog().expect("a node is up"),
            cluster.rows(TABLE_NODES[0]).expect("the node has a disk"),
        );
        let tables = [ctx.table.0, catalog.table(TABLE).expect("the table was created").global_indexes[0].id.0];
        let partitions: Vec<u64> = catalog.routing().partitions(ctx.table).map(|partition| partition.id.0).collect();
        let set = |family, key: &Bytes, value: Option<&Bytes>| {
            let mut batch = WriteBatch::default();
            match value {
                Some(value) => batch.put(family, key.clone(), value.clone()),
                None => batch.delete(family, key.clone()),
            }
            rows.write(batch).expect("the disk is healthy");
        };
        for (family, key, value) in
            [rows_of(&*rows, Family::Items, &tables), rows_of(&*rows, Family::Changes, &partitions)].concat()
        {
            let (adjacent_key, garbage) = (Bytes::from([&key[..], &[1]].concat()), Bytes::from_static(b"\xffno row"));
            for (corruption, at, corrupted, original) in [
                ("lost", &key, None, Some(&value)),
                ("overwritten", &key, Some(&garbage), Some(&value)),
                ("duplicated", &adjacent_key, Some(&value), None),
            ] {
                set(family, at, corrupted);
                result.record(integrity_errors(cluster).is_empty().then(|| {
                    format!("the check did not detect that row {family:?} {:02x?} was {corruption}", &key[..])
                }));
                set(family, at, original);
            }
        }
        result
    })
}
