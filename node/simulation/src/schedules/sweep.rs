//! The sweep ends transactions whose coordinator is gone: as they were decided, not too early, and leaving nothing.

use super::{
    Played,
    asking::{done, unequal},
    stage::{AMPLE, HOLDERS, Stage, play},
};
use crate::{client::NODE_WAIT, cluster::Cluster};
use serde_json::json;
use stator_api::Operation;
use stator_cluster::Consistency;
use stator_item::{Item, Key, KeyPart, TableId, Timestamp, Token, Value, row::item_encoding};
use stator_jobs::AllSettings;
use stator_partition::{
    Ask, PartitionState, Reply,
    items::Put,
    transactions::{Decide, Decision, Place, Prepare, TransactionId, TransactionWrite, Verdict},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;

/// More than one look finds, and than are ended at once.
const MANY: usize = 140;

pub fn place(table: TableId, pk: &str) -> Place {
    Place { table, token: Token::of(&KeyPart::String(pk.into())) }
}

async fn ask<A: Ask>(cluster: &Cluster, at: Place, command: A) -> A::Answer {
    let node = cluster.node(HOLDERS[0]).expect("it runs");
    let answer = node.door().ask((at.table, at.token), command, Consistency::Strong, node.deadline(NODE_WAIT)).await;
    answer.expect("the partition answers")
}

/// Leaves the intent to put an item that has only its key, as a coordinator does that dies.
pub async fn abandon(cluster: &Cluster, home: Place, (table, pk): (TableId, &str)) -> (TransactionId, Timestamp) {
    let environment = cluster.environment(HOLDERS[0]).expect("it runs");
    let birth = Timestamp { wall_ms: environment.clock.wall_ms(), counter: 0, node: 0 };
    let transaction = TransactionId { birth, number: environment.random.next_u128() };
    let put = Put {
        key: Key { hash: KeyPart::String(pk.into()), range: None },
        item: item_encoding(&Item::from([("pk".to_owned(), Value::String(pk.into()))])).into(),
        options: Default::default(),
    };
    let prepare = Prepare { transaction, home, writes: vec![TransactionWrite::Put(put)], request: None };
    match ask(cluster, place(table, pk), prepare).await {
        Reply::Prepared(prepared) => (transaction, prepared.timestamp),
        other => panic!("no intent: {other:?}"),
    }
}

/// Whether the home takes the commit of a transaction with this one item.
async fn commits(stage: &Stage, home: Place, pk: &str, (transaction, prepared): (TransactionId, Timestamp)) -> bool {
    let verdict = Verdict::Commit { prepared, participants: vec![place(stage.table, pk)], request: None };
    ask(&stage.cluster, home, Decide { transaction, verdict }).await != Decision::Aborted
}

/// The intents and commits that leaders have.
pub fn unfinished(stage: &Stage) -> usize {
    let replicas = HOLDERS.into_iter().filter_map(|id| stage.cluster.node(id)).flat_map(|node| node.replicas());
    let count = |state: &PartitionState| state.unfinished_transactions().count();
    replicas.filter(|replica| replica.leadership().leads).filter_map(|replica| replica.applied(count)).sum()
}

pub(super) fn sweep(seed: u64) -> Played {
    play(seed, AllSettings::default(), async |stage| {
        let (mut played, stage, old_after) =
            (Played::default(), &*stage, AllSettings::default().transactions.old_after);
        // Leaders spread, and a new one sees all for the first time.
        sleep(Duration::from_secs(20)).await;
        let (cluster, table, home) = (&stage.cluster, stage.table, place(stage.table, &stage.pk(0, true)));
        let [early, slow, late, homeless] = [0, 1, 2, 3].map(|number| stage.pk(number, false));
        let of_early = abandon(cluster, home, (table, &early)).await;
        played.note(unequal("a commit at once is taken", commits(stage, home, &early, of_early).await, true));
        let of_slow = abandon(cluster, home, (table, &slow)).await;
        let of_late = abandon(cluster, home, (table, &late)).await;
        abandon(cluster, Place { table: TableId(1_000), ..home }, (table, &homeless)).await;
        sleep(old_after - Duration::from_millis(500)).await;
        played.note(unequal("intents and commits that are not old yet", unfinished(stage), 5));
        played.note(unequal("a slow commit is taken", commits(stage, home, &slow, of_slow).await, true));
        sleep(Duration::from_secs(2)).await;
        played.note(unequal("all have ended but the young commit", unfinished(stage), 1));
        played.note(unequal("a commit after the sweep is taken", commits(stage, home, &late, of_late).await, false));

        for number in 0..MANY {
            abandon(cluster, home, (table, &format!("many {number}"))).await;
        }
        stage.comes(AMPLE, |stage| unfinished(stage) == 0).await;
        played.note(unequal("intents and commits in the end", unfinished(stage), 0));
        let page = done(stage, Operation::Scan, json!({"TableName": Stage::TABLE, "ConsistentRead": true})).await;
        let items = page["Items"].as_array().into_iter().flatten().filter_map(|item| item["pk"]["S"].as_str());
        played.note(unequal("the table has", items.collect(), BTreeSet::from([&*early, &*slow])));
        played
    })
}
