//! A transaction is retried with its request token after its table has changed.

use super::{
    ScenarioResult,
    api_client::{attributes, check_eq, keys, request_ok, with},
    context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES, never_quiescent, run_scenario},
};
use serde_json::{Value as Json, json};
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;

async fn status(ctx: &ScenarioContext, node: NodeId, transaction: &Json, token: &str) -> Option<u16> {
    let request = with(transaction.clone(), json!({"ClientRequestToken": token}));
    ctx.ask(node, Operation::TransactWriteItems, request, LONG_TIMEOUT).await.map(|(status, _)| status)
}

pub(super) fn retry_after_new_index(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        let transaction = ScenarioContext::put_all(&[&ctx.pk(0, true), &ctx.pk(0, false)], 1);
        request_ok(
            ctx,
            Operation::TransactWriteItems,
            with(transaction.clone(), json!({"ClientRequestToken": "used"})),
        )
        .await;
        // The transaction writes `n` as a number, so this index rejects its items.
        let index = json!({"IndexName": "by-n", "KeySchema": keys(&["n"]), "Projection": {"ProjectionType": "ALL"}});
        let update = json!({
            "TableName": ScenarioContext::TABLE, "AttributeDefinitions": attributes(&[("n", "S")]),
            "GlobalSecondaryIndexUpdates": [{"Create": index}],
        });
        request_ok(ctx, Operation::UpdateTable, update).await;
        tokio::time::sleep(LONG_TIMEOUT).await;
        for node in TABLE_NODES {
            result.record(check_eq(
                "the status of the retry",
                status(ctx, node, &transaction, "used").await,
                Some(200),
            ));
            result.record(check_eq(
                "the status with a new token",
                status(ctx, node, &transaction, "new").await,
                Some(400),
            ));
        }
        result
    })
}
