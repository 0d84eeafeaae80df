//! The consumers of a partition's changes catch up also where nobody writes, say how far they are behind, and come to rest.

use super::{
    Played,
    asking::{attributes, becomes, done, keys, make_streamed, make_table, number, unequal},
    stage::{AMPLE, ELECTED_WITHIN, HOLDERS, Stage, play, play_on},
    sweep::{abandon, place},
};
use crate::cluster::Cluster;
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_item::{NodeId, TableId};
use stator_jobs::AllSettings;
use stator_replica::{Backlog, Replica};
use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};
use tokio::time::sleep;

/// A cluster of one node, in which hours pass quickly.
pub const ALONE: [NodeId; 1] = [NodeId(1)];
pub const DAY_MS: i64 = 24 * 3_600_000;
const TABLE: &str = "consumed";
const SECOND: Duration = Duration::from_secs(1);

pub fn with_partitions(count: u64) -> AllSettings {
    let mut settings = AllSettings::default();
    settings.cluster.partitions_of_new_table = Some(count);
    settings
}

pub fn replicas(cluster: &Cluster) -> impl Iterator<Item = Arc<Replica>> {
    cluster.nodes().into_iter().filter_map(|id| cluster.node(id)).flat_map(|node| node.replicas())
}

/// What waits for a consumer, as all nodes together say.
pub fn backlog(cluster: &Cluster, consumer: &'static str) -> Backlog {
    let all = replicas(cluster).flat_map(|replica| replica.backlogs.of(consumer));
    all.fold(Backlog::default(), |sum, (_, backlog)| sum.and(backlog))
}

/// Waits until no partition owes anything to a consumer or says so, and only leaders have backlogs. What is broken, if that never comes.
pub async fn unrest(cluster: &Cluster) -> Option<String> {
    unrest_within(cluster, AMPLE).await
}

async fn unrest_within(cluster: &Cluster, time: Duration) -> Option<String> {
    let of_replica = |replica: Arc<Replica>| {
        let (leads, backlogs) = (replica.leadership().leads, replica.backlogs.by_consumer());
        let owes = leads && replica.applied(|state| state.owes_consumers()) == Some(true);
        let is_behind = backlogs.values().any(|backlog| !leads || *backlog != Backlog::default());
        let partition = replica.description().id;
        (owes || is_behind)
            .then(|| format!("partition {partition} never rests: leads {leads}, owes {owes}, {backlogs:?}"))
    };
    let by = cluster.world.now() + time;
    loop {
        let found = replicas(cluster).find_map(of_replica);
        if found.is_none() || cluster.world.now() >= by {
            return found;
        }
        sleep(SECOND / 10).await;
    }
}

/// The same, when each leader of the table's partitions has handed over: a former one has to notice that without a write.
pub async fn unrest_after_hand_overs(cluster: &Cluster, table: TableId) -> Option<String> {
    let mut leaders = Vec::new();
    for (id, node) in HOLDERS.into_iter().filter_map(|id| Some((id, cluster.node(id)?))) {
        let led =
            node.replicas().into_iter().filter(|replica| replica.table_id() == table && replica.leadership().leads);
        leaders.extend(led.map(|replica| (node.clone(), id, replica.description().id)));
    }
    for (node, from, partition) in leaders {
        // Nothing depends on whether each of them succeeds.
        node.hand_over(partition, from, NodeId(from.0 % 3 + 1)).await;
    }
    sleep(SECOND).await;
    unrest_within(cluster, SECOND).await
}

/// An item for each value, which has it as `v`, and so many bytes more.
pub async fn fill(stage: &Stage, table: &str, values: Range<i64>, bytes: usize) {
    let item = |v: i64| json!({"pk": {"S": v.to_string()}, "v": number(v), "more": {"S": "x".repeat(bytes)}});
    let puts: Vec<Json> = values.map(|v| json!({"PutRequest": {"Item": item(v)}})).collect();
    for batch in puts.chunks(25) {
        let is_whole = |answer: &Json| answer["UnprocessedItems"] == json!({});
        becomes(stage, Operation::BatchWriteItem, json!({"RequestItems": {table: batch}}), is_whole).await;
    }
}

/// The items of a table or of its index, as far as one page has them.
pub async fn count(stage: &Stage, table: &str, index: Option<&str>) -> u64 {
    let scan = json!({"TableName": table, "IndexName": index, "Select": "COUNT", "ConsistentRead": index.is_none()});
    done(stage, Operation::Scan, scan).await["Count"].as_u64().expect("a number")
}

/// Adds an index whose key is an attribute of that name and type, and waits until it is filled.
pub async fn add_index(stage: &Stage, table: &str, index: &str, key: (&str, &str)) {
    let create =
        json!({"IndexName": index, "KeySchema": keys(&[key.0]), "Projection": {"ProjectionType": "KEYS_ONLY"}});
    let update = json!({
        "TableName": table, "AttributeDefinitions": attributes(&[key]), "GlobalSecondaryIndexUpdates": [{"Create": create}],
    });
    done(stage, Operation::UpdateTable, update).await;
    let is_filled = |answer: &Json| !answer.to_string().contains("CREATING");
    becomes(stage, Operation::DescribeTable, json!({"TableName": table}), is_filled).await;
    stage.catalog_becomes("the index's replicas", |_| true).await;
}

pub async fn delete_index(stage: &Stage, table: &str, index: &str) {
    let update = json!({"TableName": table, "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": index}}]});
    done(stage, Operation::UpdateTable, update).await;
    let is_gone = |answer: &Json| !answer.to_string().contains(index);
    becomes(stage, Operation::DescribeTable, json!({"TableName": table}), is_gone).await;
}

/// Its items expire by `v`, unless that is as small as [`fill`] has it.
async fn make_expiring(stage: &mut Stage) {
    let table =
        json!({"TableName": TABLE, "KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")])});
    make_table(stage, table).await;
    let time_to_live = json!({"TableName": TABLE, "TimeToLiveSpecification": {"Enabled": true, "AttributeName": "v"}});
    done(stage, Operation::UpdateTimeToLive, time_to_live).await;
}

pub(super) fn index_behind(seed: u64) -> Played {
    const INDEXES: [&str; 2] = ["hindered", "sound"];
    /// Two items are a page.
    const BYTES: usize = 150_000;
    play(seed, with_partitions(2), async |stage| {
        let (mut played, victims) = (Played::default(), [NodeId(4), NodeId(5)]);
        make_expiring(stage).await;
        fill(stage, TABLE, 0..20, BYTES).await;
        for index in INDEXES {
            add_index(stage, TABLE, index, ("v", "N")).await;
            played.note(unequal(index, count(stage, TABLE, Some(index)).await, 20));
        }
        // One partition of each index gets nothing of this, and has to be told so.
        fill(stage, TABLE, 20..21, 0).await;
        played.note(unrest(&stage.cluster).await);

        stage.grow_to_five().await;
        let table =
            stage.cluster.newest_catalog().and_then(|catalog| catalog.table(TABLE).cloned()).expect("it was made");
        stage.table = table.global_indexes.iter().find(|index| index.name == INDEXES[0]).expect("it was added").id;
        for is_beside in [true, false] {
            stage.move_to(&stage.pk(0, is_beside), [3, 4, 5]).await;
        }
        victims.into_iter().for_each(|victim| stage.cluster.kill(victim));
        sleep(ELECTED_WITHIN).await;
        fill(stage, TABLE, 21..33, BYTES).await;
        sleep(3 * ELECTED_WITHIN).await;
        played.note(unequal("beside a hindered index", count(stage, TABLE, Some(INDEXES[1])).await, 33));
        let behind = backlog(&stage.cluster, "indexes");
        played.note(unequal(
            "changes that wait, and have an age",
            (behind.count, behind.oldest_ms.is_some()),
            (12, true),
        ));
        for victim in victims {
            stage.bring_back(victim, &mut played).await;
        }
        played.note(unrest(&stage.cluster).await);
        let has_all = |page: &Json| page["Count"] == 33;
        becomes(stage, Operation::Scan, json!({"TableName": TABLE, "IndexName": INDEXES[0]}), has_all).await;

        stage.table = table.id;
        played.note(unrest_after_hand_overs(&stage.cluster, table.id).await);
        delete_index(stage, TABLE, INDEXES[0]).await;
        fill(stage, TABLE, 33..34, 0).await;
        played.note(unrest(&stage.cluster).await);
        let fed: usize = replicas(&stage.cluster).map(|replica| replica.backlogs.of("indexes").len()).sum();
        played.note(unequal("backlogs of two partitions that feed one index", fed, 2));
        played
    })
}

pub(super) fn held_expiries(seed: u64) -> Played {
    const PARTITIONS: usize = 16;
    const HELD_FOR: Duration = Duration::from_secs(30);
    let mut settings = with_partitions(PARTITIONS as u64);
    settings.transactions.old_after = HELD_FOR;
    play_on(&ALONE, seed, settings, async |stage| {
        let mut played = Played::default();
        make_expiring(stage).await;
        let one_of_each: BTreeMap<_, _> =
            (0..500).map(|pk| (stage.partition_of(&pk.to_string()), pk.to_string())).collect();
        let now_s = stage.cluster.environment(ALONE[0]).expect("it runs").clock.wall_ms() / 1_000;
        let put =
            |pk: &str, in_s: u64| json!({"TableName": TABLE, "Item": {"pk": {"S": pk}, "v": number(now_s + in_s)}});
        for (at, pk) in one_of_each.values().enumerate() {
            done(stage, Operation::PutItem, put(pk, 5)).await;
            if at + 1 < PARTITIONS {
                abandon(&stage.cluster, place(stage.table, pk), (stage.table, pk)).await;
            }
        }
        done(stage, Operation::PutItem, put("in an hour", 3_600)).await;
        stage.cluster.jump(ALONE[0], DAY_MS);
        played.note(unequal("items before any expires", count(stage, TABLE, None).await, PARTITIONS as u64 + 1));
        sleep(10 * SECOND).await;
        played.note(unequal(
            "items when the one that is not held has gone",
            count(stage, TABLE, None).await,
            PARTITIONS as u64,
        ));
        let held = Backlog { count: PARTITIONS as u64 - 1, oldest_ms: Some((now_s + 5) * 1_000) };
        played.note(unequal("expired items that wait", backlog(&stage.cluster, "expiry"), held));
        sleep(HELD_FOR).await;
        played.note(unequal("items when none is held any more", count(stage, TABLE, None).await, 1));
        played.note(unrest(&stage.cluster).await);
        played
    })
}

pub(super) fn few_clocks(seed: u64) -> Played {
    play(seed, with_partitions(1), async |stage| {
        let (mut played, victims) = (Played::default(), [3, 4, 5].map(NodeId));
        make_expiring(stage).await;
        stage.grow_to_five().await;
        let soon_s = stage.cluster.environment(HOLDERS[0]).expect("it runs").clock.wall_ms() as i64 / 1_000 + 30;
        fill(stage, TABLE, soon_s..soon_s + 1, 0).await;
        victims.into_iter().for_each(|victim| stage.cluster.kill(victim));
        sleep(60 * SECOND).await;
        played.note(unequal("items while two of five clocks are known", count(stage, TABLE, None).await, 1));
        stage.bring_back(victims[0], &mut played).await;
        becomes(stage, Operation::Scan, json!({"TableName": TABLE}), |page| page["Count"] == 0).await;
        played
    })
}

pub(super) fn ages_of_shards(seed: u64) -> Played {
    let mut settings = with_partitions(2);
    let consumers = &mut settings.consumers;
    (consumers.streams_look_every, consumers.shard_open_for, consumers.shard_listed_for) =
        (SECOND, 20 * SECOND, 60 * SECOND);
    play_on(&ALONE, seed, settings, async |stage| {
        let mut played = Played::default();
        let stream = json!({"StreamArn": make_streamed(stage, TABLE, "KEYS_ONLY").await["LatestStreamArn"]});
        let begun = stage.now();
        fill(stage, TABLE, 0..20, 0).await;
        // Each partition's first shard is closed after 20 seconds, and dropped after 80. Its child has no records, and stays open.
        for (at_s, jump_ms, expected) in [(15, 0, (2, 0)), (25, DAY_MS, (2, 2)), (75, -DAY_MS, (2, 2)), (85, 0, (2, 0))]
        {
            sleep((begun + at_s * SECOND).saturating_sub(stage.now())).await;
            let described = done(stage, Operation::DescribeStream, stream.clone()).await;
            let shards = described["StreamDescription"]["Shards"].as_array().into_iter().flatten();
            let (open, closed): (Vec<_>, Vec<_>) =
                shards.partition(|shard| shard["SequenceNumberRange"]["EndingSequenceNumber"].is_null());
            played.note(unequal(
                &format!("open and closed shards after {at_s} s"),
                (open.len(), closed.len()),
                expected,
            ));
            stage.cluster.jump(ALONE[0], jump_ms);
        }
        played
    })
}
