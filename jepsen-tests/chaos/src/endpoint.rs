//! Finds out which workloads an external database can run, and deletes their tables afterwards.

use crate::{
    error::Error,
    request_override::RequestOverride,
    sdk::{SdkClient, to_outcome},
    triggers::FUNCTIONS,
};
use aws_sdk_dynamodb::error::ProvideErrorMetadata;
use serde_json::{Value, json};
use stator_workloads::{Answer, Client, Failure, Operation};
use std::time::{Duration, Instant};

const ITEMS: &[&str] = &["CreateTable", "DescribeTable", "GetItem", "PutItem", "UpdateItem", "DeleteItem"];
const PAGES: &[&str] = &["Query", "Scan"];
const TRANSACTIONS: &[&str] = &["TransactWriteItems", "TransactGetItems"];
const STREAMS: &[&str] = &["DescribeStream", "GetShardIterator", "GetRecords"];
const STATEMENTS: &[&str] = &["BatchGetItem", "BatchWriteItem", "ExecuteStatement", "ExecuteTransaction"];
const BACKUPS: &[&str] = &["CreateBackup", "RestoreTableFromBackup", "RestoreTableToPointInTime"];
const LAMBDA: &str = "Lambda's API";
/// Only the command line of a cluster that the harness has started can set the cache's levels.
const CACHE: &str = "Stator's cache";
/// Parts of the error codes with which servers refuse an operation that they do not have.
const UNKNOWN_OPERATION: [&str; 4] = ["UnknownOperation", "InvalidAction", "NotImplemented", "UnsupportedOperation"];
/// Time allowed for deleting the tables. One that is still being created or changed cannot be deleted yet.
const DELETE_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the operations that a workload uses.
fn operations(workload: &str) -> Vec<&'static str> {
    let more: &[&[&str]] = match workload {
        "bank" | "transact-append" => &[TRANSACTIONS],
        "global-index" => &[&["UpdateTable", "SearchVectors"]],
        "stream" => &[TRANSACTIONS, STREAMS],
        "ttl" => &[&["UpdateTimeToLive"]],
        "trigger" => &[STREAMS, &[LAMBDA]],
        "everything" => &[TRANSACTIONS, STATEMENTS, STREAMS, &["UpdateTimeToLive"]],
        "cached" => &[&[CACHE]],
        "restore" => &[TRANSACTIONS, BACKUPS, &["SearchVectors"]],
        _ => &[],
    };
    [&[ITEMS, PAGES], more].concat().concat()
}

impl SdkClient {
    /// Returns an error that names the operations that `workload` needs and the database `name` lacks.
    pub(crate) async fn require_operations(&self, name: &str, workload: &str) -> Result<(), Error> {
        self.tables("").await.map_err(|error| Error::Cluster(format!("{name} does not answer ListTables: {error}")))?;
        let mut missing = Vec::new();
        for operation in operations(workload) {
            if !self.has_operation(operation).await {
                missing.push(operation);
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        Err(Error::Usage(format!("the workload {workload} needs {}, which {name} lacks", missing.join(", "))))
    }

    /// Sends an empty request, which changes nothing. A database that has the operation finds it invalid.
    async fn has_operation(&self, operation: &str) -> bool {
        let service = match operation {
            CACHE => return false,
            LAMBDA => return self.lambda("GET", FUNCTIONS, &Value::Null).await.is_ok(),
            _ if STREAMS.contains(&operation) => "DynamoDBStreams",
            _ => "DynamoDB",
        };
        let request = RequestOverride::with_target(format!("{service}_20120810.{operation}"), &json!({}));
        let Err(error) = self.client.list_tables().customize().interceptor(request).send().await else { return true };
        let status = error.raw_response().map(|response| response.status().as_u16());
        let code = error.code().unwrap_or_default();
        !matches!(status, Some(404 | 501)) && !UNKNOWN_OPERATION.iter().any(|part| code.contains(part))
    }

    /// Lists the tables whose names start with `prefix`.
    async fn tables(&self, prefix: &str) -> Result<Vec<String>, String> {
        let mut names = Vec::new();
        let pages = self.client.list_tables().into_paginator().items().send().try_collect().await;
        let listed = to_outcome(pages, |listed| {
            names = listed;
            Ok(Answer::Written(None))
        });
        match listed {
            Ok(Answer::Written(_)) => Ok(names.into_iter().filter(|name| name.starts_with(prefix)).collect()),
            Ok(other) => Err(format!("{other:?}")),
            Err(Failure::Definite(text) | Failure::Unknown(text) | Failure::InvalidResponse(text)) => Err(text),
        }
    }

    /// Deletes the tables whose names start with `prefix`, and waits until they are gone.
    pub(crate) async fn delete_tables(&self, prefix: &str) -> Result<(), String> {
        let deadline = Instant::now() + DELETE_TIMEOUT;
        loop {
            let tables = self.tables(prefix).await?;
            if tables.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(format!("{} remain after {} s", tables.len(), DELETE_TIMEOUT.as_secs()));
            }
            for table in tables {
                // The next listing shows whether this has worked.
                let _ = self.call(Operation::DeleteTable { table }).await;
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }
}
