//! The Rust version of the function in `totals.py`: adds the amount of each new order to its customer's total.
//!
//! A batch may be delivered twice. To count each order only once, a marker item with the order's ID is written in the
//! same transaction as the total.

use aws_config::BehaviorVersion;
use aws_lambda_events::{
    dynamodb::{Event, EventRecord},
    streams::{DynamoDbBatchItemFailure, DynamoDbEventResponse},
};
use aws_sdk_dynamodb::{
    Client,
    error::SdkError,
    operation::transact_write_items::TransactWriteItemsError,
    types::{AttributeValue, CancellationReason, Put, TransactWriteItem, Update, error::TransactionCanceledException},
};
use lambda_runtime::{Error, LambdaEvent, run, service_fn};
use serde::Deserialize;

#[derive(Deserialize)]
struct Order {
    id: String,
    customer: String,
    amount: i64,
}

struct Totals {
    database: Client,
    table: String,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    // Functions reach Stator over plain HTTP on the local machine, so this client is built without TLS.
    let http = aws_smithy_http_client::Builder::new().build_http();
    let config = aws_config::defaults(BehaviorVersion::latest()).http_client(http).load().await;
    let totals = &Totals { database: Client::new(&config), table: std::env::var("TOTALS")? };
    run(service_fn(|event: LambdaEvent<Event>| totals.handle(event.payload))).await
}

impl Totals {
    async fn handle(&self, event: Event) -> Result<DynamoDbEventResponse, Error> {
        let mut response = DynamoDbEventResponse::default();
        for record in event.records {
            let number = record.change.sequence_number.clone();
            if let Err(error) = self.process_record(record).await {
                // Report this record as failed, so that the batch is retried starting from it.
                println!("order not counted: {error}");
                let mut failure = DynamoDbBatchItemFailure::default();
                failure.item_identifier = number;
                response.batch_item_failures.push(failure);
                break;
            }
        }
        Ok(response)
    }

    async fn process_record(&self, record: EventRecord) -> Result<(), Error> {
        if record.event_name == "INSERT" {
            self.count(serde_dynamo::from_item(record.change.new_image)?).await?;
        }
        Ok(())
    }

    async fn count(&self, order: Order) -> Result<(), Error> {
        let counted = Put::builder()
            .table_name(&self.table)
            .item("customer", AttributeValue::S(format!("counted {}", order.id)))
            .condition_expression("attribute_not_exists(customer)")
            .build()?;
        let total = Update::builder()
            .table_name(&self.table)
            .key("customer", AttributeValue::S(order.customer))
            .update_expression("ADD spent :amount")
            .expression_attribute_values(":amount", AttributeValue::N(order.amount.to_string()))
            .build()?;
        let counted = TransactWriteItem::builder().put(counted).build();
        let total = TransactWriteItem::builder().update(total).build();
        let sent = self.database.transact_write_items().transact_items(counted).transact_items(total).send().await;
        match sent.map_err(SdkError::into_service_error) {
            Err(TransactWriteItemsError::TransactionCanceledException(cancelled)) if is_counted(&cancelled) => Ok(()),
            sent => Ok(sent.map(drop)?),
        }
    }
}

/// Returns whether the transaction was cancelled because the order had already been counted.
fn is_counted(cancelled: &TransactionCanceledException) -> bool {
    cancelled.cancellation_reasons().first().and_then(CancellationReason::code) == Some("ConditionalCheckFailed")
}
