//! The AWS managed policies. They are part of the binary, not of the catalog, so an upgrade can extend them.
//!
//! Each has the permissions that the AWS Managed Policy Reference documents, limited to the services that Stator has.

use crate::{ADOPTED_TAG, Document, Entity, EntityKind, LAMBDA_SERVICE, ManagedPolicy, Metadata};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

/// The ARN of the policy of adopted keys and roles. It allows all data, but no administration.
pub const UNRESTRICTED_ARN: &str = "arn:aws:iam::aws:policy/StatorUnrestrictedAccess";

/// The creation time that the policies report: the date of the policy language's version, 2012-10-17.
const CREATED_MS: u64 = 1_350_432_000_000;

/// The admin calls that change nothing and that every access key could make before the cluster had IAM. A new call must
/// not be added, because adopted keys would gain it.
const ADMIN_READS: &str = "stator:DescribeCluster stator:DescribeTableBackups stator:DescribeTableRestore \
    stator:FindLogs stator:GetHeatMap stator:GetMetrics stator:Insights stator:ListConflicts stator:ListMappingLags \
    stator:ListNodes stator:ListRegions stator:ListTables stator:Status stator:Tail";
/// The admin calls that change nothing and were added later.
const NEWER_ADMIN_READS: &str = "stator:GetUsage stator:ListFaults";
const DYNAMODB_READS: &str = "dynamodb:BatchGetItem dynamodb:Describe* dynamodb:List* dynamodb:GetAbacStatus \
    dynamodb:GetItem dynamodb:GetResourcePolicy dynamodb:Query dynamodb:Scan dynamodb:SearchVectors \
    dynamodb:PartiQLSelect dax:Describe* dax:List* dax:GetItem dax:BatchGetItem dax:Query dax:Scan \
    application-autoscaling:Describe* kms:DescribeKey kms:ListAliases";
const DYNAMODB_ALL: &str = "dynamodb:* dax:* application-autoscaling:DeleteScalingPolicy \
    application-autoscaling:DeregisterScalableTarget application-autoscaling:Describe* \
    application-autoscaling:PutScalingPolicy application-autoscaling:RegisterScalableTarget kms:DescribeKey \
    kms:ListAliases iam:GetRole iam:ListRoles";
const TRIGGER_SETUP: &str = "lambda:CreateFunction lambda:ListFunctions lambda:ListEventSourceMappings \
    lambda:CreateEventSourceMapping lambda:DeleteEventSourceMapping lambda:GetFunctionConfiguration \
    lambda:DeleteFunction";
const STREAM_READS: &str = "dynamodb:DescribeStream dynamodb:GetRecords dynamodb:GetShardIterator dynamodb:ListStreams";
const LOG_READS: &str = "logs:Describe* logs:Get* logs:List* logs:FilterLogEvents logs:StartQuery logs:StopQuery \
    logs:StartLiveTail logs:StopLiveTail logs:TestMetricFilter";
const LOG_WRITES: &str = "logs:CreateLogGroup logs:CreateLogStream logs:PutLogEvents";
const ROLE_READS: &str = "iam:GetPolicy iam:GetPolicyVersion iam:GetRole iam:GetRolePolicy \
    iam:ListAttachedRolePolicies iam:ListRolePolicies iam:ListRoles";
const IAM_READS: &str = "iam:Get* iam:List* iam:SimulateCustomPolicy iam:SimulatePrincipalPolicy";
const LAMBDA_READS: &str = "lambda:Get* lambda:List*";
const SQS_READS: &str = "sqs:Get* sqs:List*";
const SNS_READS: &str = "sns:Get* sns:List*";
const RULE_READS: &str = "events:Describe* events:List* events:TestEventPattern";
const SCHEDULE_READS: &str = "scheduler:Get* scheduler:List*";
const KINESIS_READS: &str = "kinesis:Describe* kinesis:Get* kinesis:List*";
const FIREHOSE_READS: &str = "firehose:Describe* firehose:List*";
const SHARD_POLLING: &str = "kinesis:DescribeStream kinesis:DescribeStreamSummary kinesis:GetRecords \
    kinesis:GetShardIterator kinesis:ListShards kinesis:ListStreams kinesis:SubscribeToShard";
const QUEUE_POLLING: &str = "sqs:ReceiveMessage sqs:DeleteMessage sqs:GetQueueAttributes";
const ACM_READS: &str = "acm:Describe* acm:Get* acm:List*";
const WORKFLOW_READS: &str =
    "states:Describe* states:GetExecutionHistory states:List* states:ValidateStateMachineDefinition";
const TAG_READS: &str = "tag:GetResources tag:GetTagKeys tag:GetTagValues";
const S3_READS: &str = "s3:Get* s3:List* s3:Describe*";
const USER_POOL_READS: &str =
    "cognito-idp:AdminGet* cognito-idp:AdminList* cognito-idp:Describe* cognito-idp:Get* cognito-idp:List*";

static POLICIES: LazyLock<BTreeMap<String, Entity>> = LazyLock::new(|| {
    let groups = [general(), lambda(), events(), apis(), workflows(), stator()];
    let general = groups.into_iter().flatten().map(|definition| ("/", definition));
    let all = general.chain(service_roles().into_iter().map(|definition| ("/service-role/", definition)));
    all.map(|(path, (name, statements))| {
        let meta = Metadata::new(EntityKind::Policy, "aws", path, name, name.as_bytes(), CREATED_MS);
        let document = Document::new(&format!("{:#}", json!({ "Version": "2012-10-17", "Statement": statements })));
        (meta.arn.clone(), Entity::Policy(Arc::new(ManagedPolicy::new(meta, String::new(), document))))
    })
    .collect()
});

/// Returns whether `arn` has the form of an AWS managed policy's ARN. The policy may not exist.
pub fn is_aws_managed(arn: &str) -> bool {
    arn.starts_with("arn:aws:iam::aws:policy/")
}

/// Returns all AWS managed policies.
pub fn all() -> impl Iterator<Item = &'static Entity> {
    POLICIES.values()
}

pub(crate) fn get(arn: &str) -> Option<&'static Entity> {
    POLICIES.get(arn)
}

/// A policy's name and its statements.
type Definition = (&'static str, Vec<Value>);

/// Returns a statement that allows actions, given as lists that are separated by blanks, on every resource.
fn allow(actions: &[&str]) -> Value {
    let actions: Vec<&str> = actions.iter().flat_map(|list| list.split_whitespace()).collect();
    json!({ "Effect": "Allow", "Action": actions, "Resource": "*" })
}

fn allow_if(actions: &str, condition: Value) -> Value {
    let mut statement = allow(&[actions]);
    statement["Condition"] = json!({ "StringEquals": condition });
    statement
}

fn general() -> Vec<Definition> {
    let pass_role = || {
        let services = ["application-autoscaling.amazonaws.com", "dax.amazonaws.com"];
        allow_if("iam:PassRole", json!({ "iam:PassedToService": services }))
    };
    // Administering the cluster is no more a power user's task than administering the account is at AWS.
    let all_but_administration = json!({ "Effect": "Allow", "NotAction": ["iam:*", "stator:*"], "Resource": "*" });
    let other_reads = "application-autoscaling:ListTagsForResource kms:Describe* kms:Get* kms:List* \
        sts:GetAccessKeyInfo sqs:ReceiveMessage apigateway:GET cloudfront:Describe* cloudfront:Get* cloudfront:List*";
    let reads = [DYNAMODB_READS, STREAM_READS, IAM_READS, LAMBDA_READS, LOG_READS, S3_READS, ADMIN_READS, other_reads];
    let event_reads = [SQS_READS, SNS_READS, RULE_READS, SCHEDULE_READS, KINESIS_READS, FIREHOSE_READS];
    let reads = [&reads[..], &event_reads, &[ACM_READS, WORKFLOW_READS, TAG_READS, USER_POOL_READS]].concat();
    let function_reads = "lambda:ListFunctions lambda:ListEventSourceMappings lambda:GetFunctionConfiguration";
    let policy_reads = "iam:GetPolicy iam:GetPolicyVersion iam:GetRole";
    let topic_setup = "sns:CreateTopic sns:ListSubscriptions sns:ListSubscriptionsByTopic sns:ListTopics sns:Subscribe";
    let xray = "xray:PutTraceSegments xray:PutTelemetryRecords xray:GetSampling*";
    vec![
        ("AdministratorAccess", vec![json!({ "Effect": "Allow", "Action": "*", "Resource": "*" })]),
        ("PowerUserAccess", vec![all_but_administration, allow(&["iam:ListRoles", ADMIN_READS, NEWER_ADMIN_READS])]),
        ("ReadOnlyAccess", vec![allow(&reads), allow(&[NEWER_ADMIN_READS])]),
        ("ResourceGroupsandTagEditorReadOnlyAccess", vec![allow(&[TAG_READS])]),
        ("IAMFullAccess", vec![allow(&["iam:*"])]),
        ("IAMReadOnlyAccess", vec![allow(&[IAM_READS])]),
        ("AmazonDynamoDBFullAccess", vec![allow(&[DYNAMODB_ALL, TRIGGER_SETUP]), pass_role()]),
        ("AmazonDynamoDBFullAccess_v2", vec![allow(&[DYNAMODB_ALL, function_reads]), pass_role()]),
        ("AmazonDynamoDBReadOnlyAccess", vec![allow(&[DYNAMODB_READS, function_reads, "iam:GetRole iam:ListRoles"])]),
        ("CloudWatchFullAccess", vec![allow(&["cloudwatch:* logs:* sns:*", policy_reads])]),
        ("CloudWatchFullAccessV2", vec![allow(&["cloudwatch:* logs:*", topic_setup, policy_reads])]),
        ("CloudWatchLogsFullAccess", vec![allow(&["logs:*"])]),
        ("CloudWatchLogsReadOnlyAccess", vec![allow(&[LOG_READS])]),
        ("AmazonS3FullAccess", vec![allow(&["s3:*"])]),
        ("AmazonS3ReadOnlyAccess", vec![allow(&[S3_READS])]),
        ("AWSXRayDaemonWriteAccess", vec![allow(&[xray])]),
        ("AWSXrayWriteOnlyAccess", vec![allow(&[xray])]),
    ]
}

fn lambda() -> Vec<Definition> {
    let function_logs = || {
        let mut statement = allow(&["logs:DescribeLogStreams logs:GetLogEvents logs:FilterLogEvents"]);
        statement["Resource"] = json!("arn:aws:logs:*:*:log-group:/aws/lambda/*");
        statement
    };
    let mut insights = allow(&["logs:CreateLogStream logs:PutLogEvents"]);
    insights["Resource"] = json!("arn:aws:logs:*:*:log-group:/aws/lambda-insights:*");
    let lists = "kms:ListAliases logs:DescribeLogGroups";
    let pass_role = allow_if("iam:PassRole", json!({ "iam:PassedToService": LAMBDA_SERVICE }));
    vec![
        ("AWSLambda_FullAccess", vec![allow(&["lambda:*", ROLE_READS, lists]), pass_role, function_logs()]),
        ("AWSLambda_ReadOnlyAccess", vec![allow(&[LAMBDA_READS, ROLE_READS, lists]), function_logs()]),
        ("AWSLambdaInvocation-DynamoDB", vec![allow(&["lambda:InvokeFunction", STREAM_READS])]),
        ("AWSLambdaExecute", vec![allow(&["logs:* s3:GetObject s3:PutObject"])]),
        ("CloudWatchLambdaInsightsExecutionRolePolicy", vec![allow(&["logs:CreateLogGroup"]), insights]),
    ]
}

fn events() -> Vec<Definition> {
    let pass_role = |service: &str| allow_if("iam:PassRole", json!({ "iam:PassedToService": service }));
    let (rules, schedules) = (|| pass_role("events.amazonaws.com"), || pass_role("scheduler.amazonaws.com"));
    vec![
        ("AmazonSQSFullAccess", vec![allow(&["sqs:*"])]),
        ("AmazonSQSReadOnlyAccess", vec![allow(&[SQS_READS])]),
        ("AmazonSNSFullAccess", vec![allow(&["sns:*"])]),
        ("AmazonSNSReadOnlyAccess", vec![allow(&[SNS_READS])]),
        ("AmazonEventBridgeFullAccess", vec![allow(&["events:* scheduler:*"]), rules(), schedules()]),
        ("AmazonEventBridgeReadOnlyAccess", vec![allow(&[RULE_READS, SCHEDULE_READS])]),
        ("AmazonEventBridgeSchedulerFullAccess", vec![allow(&["scheduler:*"]), schedules()]),
        ("AmazonEventBridgeSchedulerReadOnlyAccess", vec![allow(&[SCHEDULE_READS])]),
        ("AmazonKinesisFullAccess", vec![allow(&["kinesis:*"])]),
        ("AmazonKinesisReadOnlyAccess", vec![allow(&[KINESIS_READS])]),
        ("AmazonKinesisFirehoseFullAccess", vec![allow(&["firehose:*"])]),
        ("AmazonKinesisFirehoseReadOnlyAccess", vec![allow(&[FIREHOSE_READS])]),
    ]
}

fn apis() -> Vec<Definition> {
    vec![
        ("AmazonAPIGatewayAdministrator", vec![allow(&["apigateway:*"])]),
        ("AmazonAPIGatewayInvokeFullAccess", vec![allow(&["execute-api:Invoke execute-api:ManageConnections"])]),
        ("AmazonCognitoPowerUser", vec![allow(&["cognito-idp:* iam:ListRoles lambda:GetPolicy lambda:ListFunctions"])]),
        ("AmazonCognitoReadOnly", vec![allow(&[USER_POOL_READS, "iam:ListRoles"])]),
        ("AWSCertificateManagerFullAccess", vec![allow(&["acm:*"])]),
        ("AWSCertificateManagerReadOnly", vec![allow(&[ACM_READS])]),
    ]
}

fn workflows() -> Vec<Definition> {
    vec![
        ("AWSStepFunctionsFullAccess", vec![allow(&["states:*"])]),
        ("AWSStepFunctionsReadOnlyAccess", vec![allow(&[WORKFLOW_READS])]),
    ]
}

fn service_roles() -> Vec<Definition> {
    let log_reads = "logs:DescribeLogGroups logs:DescribeLogStreams logs:GetLogEvents logs:FilterLogEvents";
    vec![
        ("AmazonAPIGatewayPushToCloudWatchLogs", vec![allow(&[LOG_WRITES, log_reads])]),
        ("AWSLambdaBasicExecutionRole", vec![allow(&[LOG_WRITES])]),
        ("AWSLambdaDynamoDBExecutionRole", vec![allow(&[STREAM_READS, LOG_WRITES])]),
        ("AWSLambdaKinesisExecutionRole", vec![allow(&[SHARD_POLLING, LOG_WRITES])]),
        ("AWSLambdaRole", vec![allow(&["lambda:InvokeFunction"])]),
        ("AWSLambdaSQSQueueExecutionRole", vec![allow(&[QUEUE_POLLING, LOG_WRITES])]),
        ("AWSLambdaVPCAccessExecutionRole", vec![allow(&[LOG_WRITES])]),
    ]
}

fn stator() -> Vec<Definition> {
    let unrestricted = vec![
        allow(&[
            "dynamodb:* dax:* lambda:* logs:* application-autoscaling:* kms:* s3:*",
            "sqs:* sns:* events:* scheduler:* kinesis:* firehose:* apigateway:* execute-api:* acm:* cloudfront:*",
            "states:* cloudwatch:* tag:* cognito-idp:*",
        ]),
        // Functions could make no admin call before the cluster had IAM.
        allow_if(ADMIN_READS, json!({ "aws:PrincipalType": "User" })),
        allow_if("iam:PassRole", json!({ (format!("aws:ResourceTag/{ADOPTED_TAG}")): "true" })),
    ];
    let monitoring = vec![allow(&[ADMIN_READS, NEWER_ADMIN_READS])];
    vec![("StatorUnrestrictedAccess", unrestricted), ("StatorMonitoringAccess", monitoring)]
}
