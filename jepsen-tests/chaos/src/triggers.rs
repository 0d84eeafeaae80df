//! Workload operations on Lambda triggers. They use a real function, which stores the stream records that it receives
//! in a separate table.

use crate::{
    request_override::RequestOverride,
    sdk::{SdkClient, to_outcome},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value as Json, json};
use stator_workloads::client::{
    Answer, Consistency, Delivery, Failure, MappingOptions, Operation, Outcome, PageSource, Shape, TableStatus, Value,
};
use std::{
    io::{Cursor, Write},
    process::Command,
};
use zip::{ZipWriter, write::SimpleFileOptions};

const FUNCTION: &str = include_str!("triggers/function.py");
pub(crate) const FUNCTIONS: &str = "/2015-03-31/functions";
const MAPPINGS: &str = "/2015-03-31/event-source-mappings";
const TRUST_POLICY: &str = r#"{"Version": "2012-10-17", "Statement":
    {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "lambda.amazonaws.com"}}}"#;
const ROLE_POLICY: &str = r#"{"Version": "2012-10-17", "Statement":
    {"Effect": "Allow", "Action": ["dynamodb:*", "logs:*"], "Resource": "*"}}"#;

impl SdkClient {
    /// Creates the table's event source mapping, or updates the existing one.
    pub(crate) async fn put_mapping(&self, table: &str, shape: MappingOptions) -> Outcome {
        let function = function_name(table);
        let known = self.mapping_id(&function).await?;
        let mut settings = json!({
            "BatchSize": shape.batch_size, "ParallelizationFactor": shape.parallelization,
            "BisectBatchOnFunctionError": shape.bisects, "Enabled": shape.enabled,
            "FunctionResponseTypes": ["ReportBatchItemFailures"],
        });
        let result = match known {
            Some(id) => self.lambda("PUT", &format!("{MAPPINGS}/{id}"), &settings).await,
            None => {
                let Some(stream) = self.prepare(table, &function).await? else { return Ok(Answer::Stream(None)) };
                settings["FunctionName"] = function.into();
                settings["EventSourceArn"] = stream.into();
                settings["StartingPosition"] = "TRIM_HORIZON".into();
                self.lambda("POST", &format!("{MAPPINGS}/"), &settings).await
            }
        };
        match result {
            Ok(_) => Ok(Answer::Mapped),
            Err(failure)
                if ["ResourceConflictException", "ResourceInUseException"]
                    .iter()
                    .any(|code| has_code(&failure, code)) =>
            {
                Ok(Answer::MappingInUse)
            }
            Err(failure) => Err(failure),
        }
    }

    async fn mapping_id(&self, function: &str) -> Result<Option<String>, Failure> {
        match self.lambda("GET", &format!("{MAPPINGS}/?FunctionName={function}"), &Json::Null).await {
            Ok(reply) => Ok(reply["EventSourceMappings"][0]["UUID"].as_str().map(str::to_owned)),
            Err(failure) if has_code(&failure, "ResourceNotFoundException") => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Deletes the table's event source mapping, its function and the function's role, as far as they exist.
    pub(crate) async fn delete_trigger(&self, table: &str) -> Result<(), Failure> {
        let function = function_name(table);
        let mapping = self.mapping_id(&function).await?.map(|id| format!("{MAPPINGS}/{id}"));
        for path in mapping.into_iter().chain([format!("{FUNCTIONS}/{function}")]) {
            match self.lambda("DELETE", &path, &Json::Null).await {
                Err(failure) if !has_code(&failure, "ResourceNotFoundException") => return Err(failure),
                _ => {}
            }
        }
        self.change_role("DeleteRolePolicy", &function, "&PolicyName=data", "NoSuchEntity").await?;
        self.change_role("DeleteRole", &function, "", "NoSuchEntity").await
    }

    /// Creates the function and its table if they do not exist, and returns the ARN of the source table's stream.
    async fn prepare(&self, table: &str, function: &str) -> Result<Option<String>, Failure> {
        match self.create_table(deliveries_table(table), Shape::Hash).await? {
            Answer::Table(TableStatus::Active) | Answer::TableInUse => {}
            other => return Err(Failure::Definite(format!("the function's table is not active yet: {other:?}"))),
        }
        let [trust, policy] = [TRUST_POLICY, ROLE_POLICY].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
        let exists = "EntityAlreadyExists";
        self.change_role("CreateRole", function, &format!("&AssumeRolePolicyDocument={trust}"), exists).await?;
        self.change_role("PutRolePolicy", function, &format!("&PolicyName=data&PolicyDocument={policy}"), exists)
            .await?;
        let code = zipped().map_err(|error| Failure::InvalidResponse(error.to_string()))?;
        let request = json!({
            "FunctionName": function, "Runtime": runtime()?, "Handler": "app.handle", "Timeout": 20,
            "Role": format!("arn:aws:iam::000000000000:role/{function}"), "Code": {"ZipFile": STANDARD.encode(code)},
            "Environment": {"Variables": {"SEEN": deliveries_table(table)}},
        });
        match self.lambda("POST", FUNCTIONS, &request).await {
            Err(failure) if !has_code(&failure, "ResourceConflictException") => return Err(failure),
            _ => {}
        }
        match self.stream_operation(&Operation::StreamOf { table: table.to_owned() }).await? {
            Answer::Stream(stream) => Ok(stream),
            other => Err(Failure::InvalidResponse(format!("a stream was expected, not {other:?}"))),
        }
    }

    /// Sends an IAM request for a role. The error `done_code` means that the change had been made before.
    async fn change_role(&self, action: &str, role: &str, parameters: &str, done_code: &str) -> Result<(), Failure> {
        let interceptor = RequestOverride::with_iam_form(&format!("Action={action}&RoleName={role}{parameters}"));
        // Only the captured reply counts, because the SDK cannot parse IAM's XML.
        let _ = self.client.list_tables().customize().interceptor(interceptor.clone()).send().await;
        let reply = interceptor.reply_text();
        if reply.contains(&format!("<{action}Response")) || reply.contains(done_code) {
            return Ok(());
        }
        Err(Failure::Definite(format!("{action} for the function's role returned {reply:?}")))
    }

    /// Returns the stream records that the trigger's function has received, in order of delivery for each item.
    pub(crate) async fn deliveries(&self, table: &str) -> Outcome {
        let (mut deliveries, mut after) = (Vec::new(), None);
        loop {
            let of = PageSource::Scan;
            let (items, next) = match self.page(deliveries_table(table), of, Consistency::Strong, None, after).await? {
                Answer::Page { items, next } => (items, next),
                Answer::NoSuchTable => return Ok(Answer::Deliveries(Vec::new())),
                other => return Err(Failure::InvalidResponse(format!("a page was expected, not {other:?}"))),
            };
            for item in &items {
                let (Some(Value::Text(pk)), Some(Value::List(seen))) = (item.get("pk"), item.get("seen")) else {
                    return Err(Failure::InvalidResponse(format!("unexpected item in the function's table: {item:?}")));
                };
                deliveries.extend(seen.iter().map(|v| Delivery { pk: pk.clone(), v: *v }));
            }
            if next.is_none() {
                return Ok(Answer::Deliveries(deliveries));
            }
            after = next;
        }
    }

    /// Sends a Lambda API request, and returns the JSON body of a successful reply.
    pub(crate) async fn lambda(&self, method: &'static str, path: &str, body: &Json) -> Result<Json, Failure> {
        let interceptor = RequestOverride::with_path(method, path, body);
        let mut reply = Json::Null;
        let outcome =
            to_outcome(self.client.list_tables().customize().interceptor(interceptor.clone()).send().await, |_| {
                let empty = (method == "DELETE").then_some(Json::Null);
                reply = interceptor.reply().or(empty).ok_or("the reply is not JSON")?;
                Ok(Answer::Mapped)
            });
        match outcome {
            Ok(Answer::Mapped) => Ok(reply),
            Ok(Answer::NoSuchTable) => Err(Failure::InvalidResponse("ResourceNotFoundException".to_owned())),
            Ok(Answer::TableInUse) => Err(Failure::InvalidResponse("ResourceInUseException".to_owned())),
            Ok(other) => Err(Failure::InvalidResponse(format!("{method} {path}: {other:?}"))),
            Err(failure) => Err(failure),
        }
    }
}

fn has_code(failure: &Failure, code: &str) -> bool {
    matches!(failure, Failure::InvalidResponse(message) if message.starts_with(code))
}

/// Returns the name of the table's function, which is also that of the function's role.
fn function_name(table: &str) -> String {
    format!("{table}-function")
}

fn deliveries_table(table: &str) -> String {
    format!("{table}-seen")
}

/// Returns the Lambda runtime name that matches the locally installed Python.
fn runtime() -> Result<String, Failure> {
    let print = "import sys; print(f'python3.{sys.version_info.minor}')";
    let found = Command::new("python3").args(["-c", print]).output();
    let found = found.map_err(|error| Failure::InvalidResponse(format!("functions need python3: {error}")))?;
    Ok(String::from_utf8_lossy(&found.stdout).trim().to_owned())
}

fn zipped() -> zip::result::ZipResult<Vec<u8>> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    zip.start_file("app.py", SimpleFileOptions::default())?;
    zip.write_all(FUNCTION.as_bytes())?;
    Ok(zip.finish()?.into_inner())
}
