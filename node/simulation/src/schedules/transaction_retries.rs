//! A transaction is retried with its request token after its table has changed.

use super::{
    Played,
    asking::{attributes, done, keys, unequal, with},
    stage::{AMPLE, HOLDERS, Stage, never_quiescent, play},
};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_item::NodeId;

async fn status(stage: &Stage, node: NodeId, transaction: &Json, token: &str) -> Option<u16> {
    let request = with(transaction.clone(), json!({"ClientRequestToken": token}));
    stage.ask(node, Operation::TransactWriteItems, request, AMPLE).await.map(|(status, _)| status)
}

pub(super) fn retry_after_new_index(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        let transaction = Stage::put_all(&[&stage.pk(0, true), &stage.pk(0, false)], 1);
        done(stage, Operation::TransactWriteItems, with(transaction.clone(), json!({"ClientRequestToken": "used"})))
            .await;
        // The transaction writes `n` as a number, so this index rejects its items.
        let index = json!({"IndexName": "by-n", "KeySchema": keys(&["n"]), "Projection": {"ProjectionType": "ALL"}});
        let update = json!({
            "TableName": Stage::TABLE, "AttributeDefinitions": attributes(&[("n", "S")]),
            "GlobalSecondaryIndexUpdates": [{"Create": index}],
        });
        done(stage, Operation::UpdateTable, update).await;
        tokio::time::sleep(AMPLE).await;
        for node in HOLDERS {
            played.note(unequal("the status of the retry", status(stage, node, &transaction, "used").await, Some(200)));
            played.note(unequal(
                "the status with a new token",
                status(stage, node, &transaction, "new").await,
                Some(400),
            ));
        }
        played
    })
}
