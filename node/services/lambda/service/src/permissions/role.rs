//! Decides the requests that a node makes for a function: reading its event sources, and writing to destinations and
//! logs.
//!
//! Source: AWS Lambda Developer Guide, "Defining Lambda function permissions with an execution role".

use super::{FunctionResource, TableResource, caller::lambda_action, direct_invocation_keys};
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, StreamLabel, TableDescription};
use stator_cloudwatch_service::{PUT_METRIC_DATA, condition_keys};
use stator_dynamodb_model::api::operation::ItemAccess;
use stator_iam::{Identity, LAMBDA_SERVICE, Resource, ServiceRole};
use stator_item::{Item, TableId, Value};
use stator_kinesis_model::state::Stream;
use stator_lambda_model::{
    api::{FunctionReference, function_arn},
    state::{FunctionVersion, LATEST, LambdaCatalog, ResolvedQualifier},
};
use stator_policy::{Action, Context, Keys, Request};
use stator_s3_model::state::NamedResource;
use stator_sqs_model::state::Queue;

/// Returns the identity of a function that runs as `role`, in a session that began at `issued_ms`. It has no
/// permissions if the role is missing or does not trust Lambda, unless the cluster has not adopted its functions' roles
/// yet.
pub(crate) fn function_identity(
    catalog: &Catalog,
    function: &str,
    role: &str,
    issued_ms: u64,
    now_ms: u64,
) -> Identity {
    let arn = function_arn(&owner_of(catalog), function, None);
    let Identity { caller, permissions } = ServiceRole { service: LAMBDA_SERVICE, source_arn: &arn, role_arn: role }
        .session(catalog, function, issued_ms, now_ms)
        .unwrap_or_else(|_| Identity::of_unusable_role(catalog, role, function).with_session_keys(issued_ms));
    Identity { caller: caller.with_key("lambda:SourceFunctionArn", vec![arn]), permissions }
}

/// Returns whether a role exists and trusts Lambda for the function with this name. The trust policy can test
/// `aws:SourceAccount` and `aws:SourceArn` (Lambda Developer Guide, "Working with AWS managed policies in the execution
/// role"), which is the function's unqualified ARN.
pub fn may_assume(catalog: &Catalog, function: &str, role: &str, now_ms: u64) -> bool {
    let arn = function_arn(&owner_of(catalog), function, None);
    ServiceRole { service: LAMBDA_SERVICE, source_arn: &arn, role_arn: role }.check_trust(catalog, now_ms).is_ok()
}

/// Returns the roles of the versions that a reference can run: two for a weighted alias, and otherwise one. If the
/// function, version or alias does not exist, its role is the empty string, which names no role.
pub(crate) fn roles_of<'c>(catalog: &'c Catalog, reference: &FunctionReference) -> Vec<&'c str> {
    let roles =
        |versions: Vec<&'c FunctionVersion>| versions.iter().map(|one| one.configuration.role.as_str()).collect();
    versions_of(catalog, reference).map_or_else(|| vec![""], roles)
}

/// Returns the versions that a reference can run, or `None` if the function, version or alias does not exist.
pub(crate) fn versions_of<'c>(catalog: &'c Catalog, reference: &FunctionReference) -> Option<Vec<&'c FunctionVersion>> {
    let function = catalog.functions().get(&reference.name)?;
    let numbers = match function.resolve_qualifier(reference.qualifier.as_deref().unwrap_or(LATEST))? {
        ResolvedQualifier::Latest(_) => vec![None],
        ResolvedQualifier::Version(number, _) => vec![Some(number)],
        ResolvedQualifier::Alias(alias) => {
            std::iter::once(alias.version).chain(alias.additional.map(|(number, _)| Some(number))).collect()
        }
    };
    numbers.into_iter().map(|number| Some(&**function.version(number)?)).collect()
}

pub(crate) use stator_iam::owner_of;

/// A function's session of its execution role. Each `authorize` method fails with the message of the denial.
pub(crate) struct RoleSession<'c> {
    catalog: &'c Catalog,
    owner: Owner,
    identity: Identity,
    now_ms: u64,
}

impl<'c> RoleSession<'c> {
    pub fn new(catalog: &'c Catalog, function: &str, role: &str, now_ms: u64) -> RoleSession<'c> {
        let identity = function_identity(catalog, function, role, now_ms, now_ms);
        RoleSession { catalog, owner: owner_of(catalog), identity, now_ms }
    }

    /// Runs `authorize` with the role of each version that the ARN `function` can run.
    pub fn for_each(
        catalog: &'c Catalog,
        function: &str,
        now_ms: u64,
        authorize: impl Fn(&RoleSession<'c>) -> Result<(), String>,
    ) -> Result<(), String> {
        let Some(reference) = FunctionReference::parse(function) else {
            return authorize(&RoleSession::new(catalog, function, "", now_ms));
        };
        let roles = roles_of(catalog, &reference);
        roles.into_iter().try_for_each(|role| authorize(&RoleSession::new(catalog, &reference.name, role, now_ms)))
    }

    /// Authorizes reading a stream. `name` is the name of its table, which may have been deleted.
    pub fn authorize_stream(&self, (table, name): (TableId, &str), stream: StreamLabel) -> Result<(), String> {
        let resource = TableResource { id: table, name, stream: Some(stream), tags: None };
        ["DescribeStream", "GetRecords", "GetShardIterator"].into_iter().try_for_each(|name| {
            // The records contain the items of all keys, with all attributes.
            let items = if name == "GetRecords" { ItemAccess::all() } else { ItemAccess::default() };
            self.authorize(Action { service: "dynamodb", name }, &resource, &items.without_table(name))
        })
    }

    /// Authorizes a PutItem of each item, in a table whose only key is a string.
    pub fn authorize_items(&self, table: &TableDescription, items: &[Item]) -> Result<(), String> {
        let resource = TableResource { id: table.id, name: &table.name, stream: None, tags: Some(&table.tags) };
        let common =
            Keys::default().with("dynamodb:ReturnValues", ["NONE"]).with("dynamodb:ReturnConsumedCapacity", ["NONE"]);
        items.iter().try_for_each(|item| {
            let Some(Value::String(key)) = item.get(&table.key.hash.name) else {
                return Err(format!("the key of the table {} is not a string", table.name));
            };
            let keys = common
                .clone()
                .with("dynamodb:LeadingKeys", [key.as_str()])
                .with("dynamodb:FirstPartitionKeyValues", [key.as_str()])
                .with("dynamodb:Attributes", item.keys());
            self.authorize(Action { service: "dynamodb", name: "PutItem" }, &resource, &keys)
        })
    }

    /// Authorizes invoking another function.
    pub fn authorize_invoke(&self, target: &FunctionReference) -> Result<(), String> {
        self.authorize(
            lambda_action("InvokeFunction"),
            &FunctionResource::of(self.catalog, target),
            &direct_invocation_keys(),
        )
    }

    /// Authorizes the actions that an event source mapping needs on its queue. The error starts with Lambda's text.
    pub fn authorize_polling(&self, queue: &Queue) -> Result<(), String> {
        ["ReceiveMessage", "DeleteMessage", "GetQueueAttributes"].into_iter().try_for_each(|name| {
            self.authorize(Action { service: "sqs", name }, queue, &()).map_err(|denial| {
                format!("The provided execution role does not have permissions to call {name} on SQS. {denial}")
            })
        })
    }

    /// Authorizes reading a Kinesis stream, through a consumer if `source_arn` names one. The shards can be listed in
    /// two ways, because deployment tools grant only one of them. The error starts with Lambda's text.
    pub fn authorize_kinesis(&self, stream: &Stream, source_arn: &str) -> Result<(), String> {
        let on = |resource: &dyn Resource, name| self.authorize(Action { service: "kinesis", name }, resource, &());
        let decide = || {
            on(stream, "GetRecords")?;
            on(stream, "GetShardIterator")?;
            on(stream, "DescribeStream")
                .or_else(|_| on(stream, "DescribeStreamSummary").and(on(stream, "ListShards")))?;
            let Some(consumer) = stream.consumers.iter().find(|one| one.arn == source_arn) else { return Ok(()) };
            on(consumer, "SubscribeToShard")
        };
        decide().map_err(|denial| {
            format!(
                "Cannot access stream {source_arn}. Please ensure the role can perform the GetRecords, \
                 GetShardIterator, DescribeStream, DescribeStreamSummary, and ListShards Actions on your stream in \
                 IAM. {denial}"
            )
        })
    }

    /// Authorizes writing an object.
    pub fn authorize_object(&self, bucket: &str, key: &str) -> Result<(), String> {
        let action = Action { service: "s3", name: "PutObject" };
        self.authorize(action, &NamedResource::object(bucket, key), &())
    }

    /// Authorizes creating a log stream and writing to it. `tags` supplies the tags of the log group.
    pub fn authorize_log(&self, group: &str, stream: &str, tags: &dyn Context) -> Result<(), String> {
        let arn = self.owner.arn("logs", format_args!("log-group:{group}:log-stream:{stream}"));
        ["CreateLogStream", "PutLogEvents"]
            .into_iter()
            .try_for_each(|name| self.authorize(Action { service: "logs", name }, &arn, tags))
    }

    /// Authorizes publishing the metrics in the function's output. As at AWS, the permission to write the log is
    /// enough, but here a `Deny` of PutMetricData also applies.
    pub fn authorize_metrics(&self, namespace: &str, is_log_allowed: bool) -> Result<(), String> {
        let (Identity { caller, permissions }, context) = (&self.identity, &condition_keys(namespace));
        let (action, resource, now_ms, region) = (PUT_METRIC_DATA, "*", self.now_ms, self.owner.region.as_str());
        let request = Request { caller, action, resource, now_ms, is_secure: true, source: None, region, context };
        if is_log_allowed && !permissions.deny(&request, None) {
            return Ok(());
        }
        self.authorize(action, &resource, context)
    }

    pub fn authorize(&self, action: Action<'_>, resource: &dyn Resource, keys: &dyn Context) -> Result<(), String> {
        self.identity.authorize_on(self.catalog, action, resource, keys, self.now_ms)
    }
}
