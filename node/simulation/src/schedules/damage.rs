//! `stator check` judges the rows of every run, so it has to be judged itself: no row may be lost or spoilt without its noticing.

use super::{
    Played,
    asking::{attributes, done, keys, make_table, number},
    stage::{AMPLE, HOLDERS, never_quiescent, play_on},
};
use crate::replicas::{damage, rows_of};
use bytes::Bytes;
use serde_json::json;
use stator_api::Operation;
use stator_environment::{Family, WriteBatch};
use std::time::Duration;

const TABLE: &str = "checked";

pub(super) fn damaged_rows(seed: u64) -> Played {
    play_on(&HOLDERS[..1], seed, never_quiescent(), async |stage| {
        let index = |name, key: &[&str]| json!([{"IndexName": name, "KeySchema": keys(key), "Projection": {"ProjectionType": "ALL"}}]);
        let table = json!({
            "TableName": TABLE, "KeySchema": keys(&["pk", "sk"]), "AttributeDefinitions": attributes(&[("pk", "N"), ("sk", "N"), ("grade", "N")]),
            "LocalSecondaryIndexes": index("local", &["pk", "grade"]), "GlobalSecondaryIndexes": index("global", &["grade"]),
            "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"},
        });
        make_table(stage, table).await;
        let time_to_live =
            json!({"TableName": TABLE, "TimeToLiveSpecification": {"Enabled": true, "AttributeName": "expires"}});
        done(stage, Operation::UpdateTimeToLive, time_to_live).await;
        for at in 0..6_u64 {
            let item = json!({"pk": number(at / 2), "sk": number(at), "grade": number(at % 3), "expires": number(at + (1 << 32))});
            done(stage, Operation::PutItem, json!({"TableName": TABLE, "Item": item})).await;
        }
        // The global index has everything by then, and the table knows it.
        tokio::time::sleep(Duration::from_secs(10)).await;
        let (cluster, mut played) = (&stage.cluster, Played::default());
        assert!(stage.comes(AMPLE, |_| damage(cluster).is_empty()).await, "sound rows are damaged");
        let (catalog, rows) =
            (cluster.newest_catalog().expect("a node is up"), cluster.rows(HOLDERS[0]).expect("it has a disk"));
        let tables = [stage.table.0, catalog.table(TABLE).expect("it was made").global_indexes[0].id.0];
        let partitions: Vec<u64> = catalog.routing().partitions(stage.table).map(|partition| partition.id.0).collect();
        let set = |family, key: &Bytes, value: Option<&Bytes>| {
            let mut batch = WriteBatch::default();
            match value {
                Some(value) => batch.put(family, key.clone(), value.clone()),
                None => batch.delete(family, key.clone()),
            }
            rows.write(batch).expect("the disk is sound");
        };
        for (family, key, value) in
            [rows_of(&*rows, Family::Items, &tables), rows_of(&*rows, Family::Changes, &partitions)].concat()
        {
            let (beside, garbage) = (Bytes::from([&key[..], &[1]].concat()), Bytes::from_static(b"\xffno row"));
            for (harm, at, harmful, sound) in [
                ("lost", &key, None, Some(&value)),
                ("overwritten", &key, Some(&garbage), Some(&value)),
                ("there twice", &beside, Some(&value), None),
            ] {
                set(family, at, harmful);
                played.note(
                    damage(cluster)
                        .is_empty()
                        .then(|| format!("nobody sees that {family:?} {:02x?} is {harm}", &key[..])),
                );
                set(family, at, sound);
            }
        }
        played
    })
}
