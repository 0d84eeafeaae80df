use super::*;
use bytes::Bytes;
use http::{Request, Response};
use serde_json::json;

const FUNCTION: &str = "arn:aws:lambda:us-east-1:000000000000:function:f:live";

fn resource(name: &str) -> Resource {
    Resource::parse(&if name == FUNCTION { name.to_owned() } else { format!("arn:aws:states:::{name}") }).unwrap()
}

fn action(name: &str) -> Action {
    Action::of(&resource(name)).unwrap()
}

fn try_request(name: &str, parameters: &Value) -> Result<Request<Bytes>, String> {
    let caller = Caller { resource: &resource(name), execution_arn: "E", machine_arn: "M", request_id: "ID" };
    action(name).request(parameters, caller).map_err(|failure| format!("{failure:?}"))
}

fn response(status: u16, headers: &[(&str, &str)], body: &str) -> Response<Bytes> {
    let head =
        headers.iter().fold(Response::builder().status(status), |head, (name, value)| head.header(*name, *value));
    head.body(body.to_owned().into()).unwrap()
}

#[test]
fn check_accepts_supported_tasks_with_paths_and_expressions() {
    for (name, parameters) in [
        (FUNCTION, json!({"anything": 1})),
        ("lambda:invoke.waitForTaskToken", json!({"FunctionName.$": "$.f", "Payload": {"x.$": "$"}})),
        ("dynamodb:putItem", json!({"TableName": "t", "Item": {"a": {"S.$": "$.a"}, "b.$": "$.b", "c": "text"}})),
        ("dynamodb:getItem", json!("{% $states.input %}")),
        ("events:putEvents", json!({"Entries": ["{% $entry %}", {"Detail": {"a": 1}, "Time": "{% $now() %}"}]})),
        ("states:startExecution.sync:2", json!({"StateMachineArn": "arn", "Input": {"a.$": "$"}})),
        ("aws-sdk:cloudwatchlogs:filterLogEvents", json!({"LogGroupName": "g"})),
        ("aws-sdk:kinesis:putRecord", json!({"StreamArn": "arn", "Data": {}, "PartitionKey": "k"})),
    ] {
        assert_eq!(check(&resource(name), Some(&parameters)), Ok(()), "{name}");
    }
}

#[test]
fn check_refuses_unsupported_resources_and_parameters_by_name() {
    for (name, parameters, expected) in [
        ("ecs:runTask", json!({}), "integration ecs:runTask"),
        ("dynamodb:query", json!({}), "integration dynamodb:query"),
        ("aws-sdk:s3:createBucket", json!({}), "aws-sdk:s3:createBucket"),
        ("aws-sdk:cloudwatchlogs:startQuery", json!({}), "cloudwatchlogs:startQuery"),
        ("aws-sdk:kinesis:subscribeToShard", json!({}), "subscribeToShard"),
        ("lambda:invoke.sync", json!({}), "pattern .sync"),
        ("dynamodb:putItem.waitForTaskToken", json!({}), "pattern .waitForTaskToken"),
        ("sqs:sendMessage", json!({"QueueUrl": "u"}), "'MessageBody' is required"),
        ("sns:publish", json!({"Message": "m", "PhoneNumber.$": "$"}), "support the field 'PhoneNumber'"),
        ("aws-sdk:sfn:describeExecution", json!({"executionArn": "a"}), "Did you mean 'ExecutionArn'?"),
        ("events:putEvents", json!({"Entries": [{"Details": {}}]}), "'Details' is not supported"),
        ("events:putEvents", json!({"Entries": {}}), "'Entries' must be an array"),
    ] {
        let error = check(&resource(name), Some(&parameters)).unwrap_err();
        assert!(error.contains(expected), "{name}: {error}");
    }
}

#[test]
fn request_converts_parameters_to_the_protocol_of_the_service() {
    let check = |name: &str, parameters: Value, line: &str, body: &str| {
        let request = try_request(name, &parameters).unwrap();
        assert_eq!(format!("{} {}", request.method(), request.uri()), line);
        assert_eq!(request.body(), body);
    };
    let invocations = "POST /2015-03-31/functions/arn%3Aaws%3Alambda%3Aus-east-1%3A000000000000%3Afunction%3Af%3Alive";
    check(FUNCTION, json!("text"), &format!("{invocations}/invocations"), r#""text""#);
    let invoke = json!({"FunctionName": "a/b", "Qualifier": "1", "Payload": null});
    check("lambda:invoke", invoke, "POST /2015-03-31/functions/a%2Fb/invocations?Qualifier=1", "{}");
    let send = json!({"QueueUrl": "u", "MessageBody": {"a.$": 1}, "DelaySeconds": null});
    check("sqs:sendMessage", send, "POST /", r#"{"QueueUrl":"u","MessageBody":"{\"a.$\":1}"}"#);
    let events = json!({"Entries": [{"Time": "1970-01-01T01:00:01.5+01:00", "Resources": ["r"]}]});
    check("events:putEvents", events, "POST /", r#"{"Entries":[{"Time":1.5,"Resources":["r","M","E"]}]}"#);
    let record = json!({"StreamArn": "a", "Data": "hi", "PartitionKey": 1});
    check("aws-sdk:kinesis:putRecord", record, "POST /", r#"{"StreamARN":"a","Data":"aGk=","PartitionKey":"1"}"#);
    let transaction =
        json!({"TransactItems": [{"Put": {"TableName": "t", "Item": {"a": {"Bool": true}, "b": {"B": "AA=="}}}}]});
    let body = r#"{"TransactItems":[{"Put":{"TableName":"t","Item":{"a":{"BOOL":true},"b":{"B":"AA=="}}}}],"#;
    check(
        "aws-sdk:dynamodb:transactWriteItems",
        transaction,
        "POST /",
        &[body, r#""ClientRequestToken":"ID"}"#].concat(),
    );
    let publish = json!({"Message": "a&b", "MessageAttributes": {"k": {"DataType": "String"}}});
    let form = "Action=Publish&Version=2010-03-31&Message=a%26b&MessageAttributes.entry.1.Name=k\
                &MessageAttributes.entry.1.Value.DataType=String";
    check("sns:publish", publish, "POST /", form);
    check("aws-sdk:scheduler:deleteSchedule", json!({"Name": "s"}), "DELETE /schedules/s?clientToken=ID", "");
}

#[test]
fn request_with_invalid_parameters_is_a_runtime_error() {
    let deep = (0..100).fold(json!({"S": "x"}), |inner, _| json!({ "L": [inner] }));
    for (name, parameters, expected) in [
        ("lambda:invoke", json!([]), "must be an object"),
        ("lambda:invoke", json!({"FunctionName.$": "f"}), "not supported"),
        ("lambda:invoke", json!({"FunctionName": "f", "ClientContext": "a\nb"}), "not valid in an HTTP request"),
        ("sqs:sendMessage", json!({"QueueUrl": "u"}), "'MessageBody' is required"),
        ("dynamodb:putItem", json!({"TableName": "t", "Item": {"a": deep}}), "levels deep"),
    ] {
        let error = try_request(name, &parameters).unwrap_err();
        assert!(error.contains("States.Runtime") && error.contains(expected), "{error}");
    }
}

#[test]
fn request_with_a_null_or_empty_part_of_its_path_fails_with_an_error_that_can_be_caught() {
    for name in [json!(null), json!("")] {
        let error = try_request("aws-sdk:lambda:getFunction", &json!({ "FunctionName": name })).unwrap_err();
        assert!(error.contains("Lambda.SdkClientException") && error.contains("'FunctionName'"), "{error}");
    }
}

#[test]
fn sdk_result_has_capitalized_members_and_text_for_timestamps_and_blobs() {
    let check = |name: &str, body: &str, expected: Value| {
        assert_eq!(action(name).result(&response(200, &[], body)), Ok(expected));
    };
    let started = json!({"ExecutionArn": "a", "StartDate": "1970-01-01T00:00:01.500Z"});
    check("aws-sdk:sfn:startExecution", r#"{"executionArn":"a","startDate":1.5}"#, started);
    let item = json!({"Item": {"a": {"M": {"b": {"Nul": true}}}, "c": {"B": "aGk="}}});
    check("aws-sdk:dynamodb:getItem", r#"{"Item":{"a":{"M":{"b":{"NULL":true}}},"c":{"B":"aGk="}}}"#, item);
    let records = json!({"Records": [{"Data": "hi"}, {"Data": "/w=="}]});
    check("aws-sdk:kinesis:getRecords", r#"{"Records":[{"Data":"aGk="},{"Data":"/w=="}]}"#, records);
    check("aws-sdk:lambda:invoke", "[1]", json!({"StatusCode": 200, "Payload": "[1]"}));
    let xml = "<PublishBatchResponse><PublishBatchResult><Failed><member><Id>a&lt;</Id><SenderFault>true</SenderFault>\
               </member></Failed></PublishBatchResult></PublishBatchResponse>";
    check("aws-sdk:sns:publishBatch", xml, json!({"Failed": [{"Id": "a<", "SenderFault": true}]}));
}

#[test]
fn function_result_is_the_payload_and_invoke_wraps_it() {
    let reply = response(200, &[("x-amz-executed-version", "3"), ("x-amzn-requestid", "R")], r#"{"a":1}"#);
    assert_eq!(action(FUNCTION).result(&reply), Ok(json!({"a": 1})));
    let result = action("lambda:invoke").result(&reply).unwrap();
    let names = Vec::from_iter(result.as_object().unwrap().keys());
    assert_eq!(names, ["ExecutedVersion", "Payload", "SdkHttpMetadata", "SdkResponseMetadata", "StatusCode"]);
    assert_eq!((&result["Payload"], &result["SdkResponseMetadata"]["RequestId"]), (&json!({"a": 1}), &json!("R")));
    assert_eq!(result["SdkHttpMetadata"]["HttpHeaders"]["X-Amz-Executed-Version"], "3");
}

#[test]
fn error_name_depends_on_the_integration() {
    let json_error = |code: &str| response(400, &[], &format!(r#"{{"__type":"a.b#{code}","message":"m"}}"#));
    let function_error = |body: &str| response(200, &[("x-amz-function-error", "Unhandled")], body);
    let not_found = "<ErrorResponse><Error><Code>NotFound</Code></Error></ErrorResponse>";
    for (name, reply, expected) in [
        ("dynamodb:getItem", json_error("ResourceNotFoundException"), "DynamoDB.ResourceNotFoundException"),
        ("aws-sdk:dynamodb:getItem", json_error("ResourceNotFoundException"), "DynamoDb.ResourceNotFoundException"),
        ("dynamodb:getItem", json_error("ValidationException"), "DynamoDB.AmazonDynamoDBException"),
        ("aws-sdk:dynamodb:getItem", json_error("ValidationException"), "DynamoDb.DynamoDbException"),
        ("sqs:sendMessage", json_error("QueueDoesNotExist"), "SQS.QueueDoesNotExistException"),
        ("aws-sdk:sfn:stopExecution", json_error("ExecutionDoesNotExist"), "Sfn.ExecutionDoesNotExistException"),
        ("sns:publish", response(404, &[], not_found), "SNS.NotFoundException"),
        ("events:putEvents", response(200, &[], r#"{"FailedEntryCount":1}"#), "EventBridge.FailedEntry"),
        (
            FUNCTION,
            response(429, &[("x-amzn-errortype", "TooManyRequestsException")], ""),
            "Lambda.TooManyRequestsException",
        ),
        (FUNCTION, function_error(r#"{"errorType":"OutOfStock"}"#), "OutOfStock"),
        ("lambda:invoke", function_error("{}"), "Lambda.Unknown"),
        (FUNCTION, response(200, &[], &"1".repeat(1 << 20)), "States.DataLimitExceeded"),
    ] {
        assert_eq!(action(name).result(&reply).unwrap_err().error.as_deref(), Some(expected));
    }
}

#[test]
fn request_with_an_unknown_outcome_is_retried_only_if_it_is_idempotent() {
    let failed_entry = |code: &str| format!(r#"{{"Entries":[{{"EventId":"a"}},{{"ErrorCode":"{code}"}}]}}"#);
    for (name, status, body, expected) in [
        ("dynamodb:updateItem", 503, "", true),
        ("dynamodb:updateItem", 500, "", false),
        ("dynamodb:updateItem", 400, r#"{"__type":"a#TransactionInProgressException"}"#, true),
        ("dynamodb:updateItem", 400, r#"{"__type":"a#ProvisionedThroughputExceededException"}"#, false),
        ("dynamodb:getItem", 500, "", true),
        ("aws-sdk:dynamodb:transactWriteItems", 500, "", true),
        ("sqs:sendMessage", 500, "", true),
        ("aws-sdk:kinesis:putRecords", 500, "", false),
        (FUNCTION, 500, "", false),
        ("aws-sdk:sfn:startExecution", 500, "", true),
        ("aws-sdk:sfn:startSyncExecution", 500, "", false),
        ("events:putEvents", 200, &failed_entry("InternalException"), true),
        ("events:putEvents", 200, &failed_entry("MalformedDetail"), false),
    ] {
        assert_eq!(action(name).should_retry(&response(status, &[], body)), expected, "{name} {status} {body}");
    }
}
