//! Checks a stream's resource policy before a trigger reads it. The principal is a session of the function's execution
//! role.
//!
//! Source: AWS Lambda Developer Guide, "Defining Lambda function permissions with an execution role": Lambda reads a
//! stream with the permissions of that role.

use super::function_name;
use stator_aws::arn::Owner;
use stator_catalog::Catalog;
use stator_dynamodb_api::operation::streams::label_text;
use stator_lambda_state::{LambdaCatalog, Mapping};
use stator_policy::{Caller, Policy, Request};

/// The actions that Lambda needs on a stream. If any of them is denied, the trigger reads no records.
const ACTIONS: [&str; 3] = ["dynamodb:DescribeStream", "dynamodb:GetRecords", "dynamodb:GetShardIterator"];

/// Caches the stream's parsed policy with its revision. The policy is `None` if it could not be parsed.
#[derive(Default)]
pub(super) struct PolicyChecker(Option<(u64, Option<Policy>)>);

impl PolicyChecker {
    pub fn is_denied(&mut self, catalog: &Catalog, mapping: &Mapping, now_ms: u64) -> bool {
        let Some(stored) = catalog.resource_policies().get(mapping.table, Some(mapping.stream)) else { return false };
        let function = catalog.functions().get(function_name(&mapping.settings.function));
        // If the function does not exist, no record can be delivered, so there is nothing to deny.
        let (Some(identity), Some(function)) = (catalog.identity(), function) else { return false };
        if self.0.as_ref().is_none_or(|(revision, _)| *revision != stored.revision) {
            self.0 = Some((stored.revision, Policy::parse(&stored.document).ok()));
        }
        // A stored policy that cannot be parsed was written by a newer release. Deny access to be safe.
        let Some((_, Some(policy))) = &self.0 else { return true };
        let owner = Owner::new(&identity.region, &identity.account_id);
        let resource = &*owner.stream_arn(&mapping.table_name, &label_text(mapping.stream));
        let caller = &Caller::session(&owner.account_id, &function.latest.configuration.role, &function.name);
        // The node itself reads the stream, so the request has no source address, and counts as secure.
        let request = |action| Request { caller, action, resource, now_ms, is_secure: true, source: None };
        ACTIONS.iter().any(|action| policy.denies(&request(action)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::{
        BillingSpec, Change, ClusterIdentity, MappingId, NodeInfo, ResourcePolicyChange, Secret, Stamp,
        StartingPosition, StreamView, TableSpec,
    };
    use stator_lambda_state::{
        FunctionChange, FunctionChangeKind, FunctionCode, FunctionConfiguration, FunctionSpec, LoggingConfig,
        MappingSettings, MappingState, ProcessingResult, UploadedCode,
    };
    use std::collections::BTreeMap;

    const ROLE: &str = "arn:aws:iam::000000000000:role/service/reader";

    fn function() -> Change {
        let configuration = FunctionConfiguration {
            runtime: "python3.12".into(),
            role: ROLE.into(),
            handler: "app.handle".into(),
            description: String::new(),
            timeout_s: 3,
            memory_mb: 128,
            ephemeral_mb: 512,
            environment: None,
            is_traced: false,
            logging: LoggingConfig { is_json: false, application_level: None, system_level: None, group: None },
            dead_letter: None,
            layers: Vec::new(),
            has_empty_environment: false,
        };
        let spec = FunctionSpec { name: "orders".into(), configuration, is_arm: false, tags: BTreeMap::new() };
        let code = UploadedCode { code: FunctionCode { sha256: [1; 32], bytes: 9 }, uploaded_ms: 1_000 };
        let kind = FunctionChangeKind::Create { spec: Box::new(spec), code, publish: false, code_bytes_max: None };
        Change::from(FunctionChange { function: "orders".into(), kind, revision: 1, expected_revision: None })
    }

    /// Returns a catalog with a function and a table, and a mapping from the table's stream to the function.
    fn setup() -> (Catalog, Mapping) {
        let mut catalog = Catalog::default();
        let node = NodeInfo { directory: 1, start_counter: 1, format: 1, ..NodeInfo::default() };
        let identity = ClusterIdentity {
            cluster_id: 1,
            region: "us-east-1".into(),
            account_id: "000000000000".into(),
            authority: Secret::default(),
        };
        let plain = TableSpec::plain("music", "id", BillingSpec::OnDemand { throughput: None });
        let table = Box::new(TableSpec { stream: Some(StreamView::KeysOnly), ..plain });
        let create_table = Change::CreateTable { table, partitions: None, tables_max: None, avoid: Vec::new() };
        for change in [Change::InitCluster { identity, node }, function(), create_table] {
            catalog.step(change, &Stamp { now_ms: 1_500 }).expect("the change should be applied");
        }
        let table = catalog.table("music").expect("made");
        let mapping = Mapping {
            id: MappingId(1),
            table: table.id,
            table_name: table.name.clone(),
            stream: table.streams[0].label,
            starting: StartingPosition::Latest,
            settings: MappingSettings::new("arn:aws:lambda:us-east-1:000000000000:function:orders:live".into()),
            state: MappingState::Enabled,
            enabled: true,
            version: 1,
            modified_ms: 1_500,
            result: ProcessingResult::NoRecords,
            tags: BTreeMap::new(),
        };
        (catalog, mapping)
    }

    #[test]
    fn event_source_mapping_is_denied_if_the_stream_policy_denies_the_functions_role() {
        let (mut catalog, mapping) = setup();
        let mut checker = PolicyChecker::default();
        assert!(!checker.is_denied(&catalog, &mapping, 2_000), "access should be allowed without a policy");
        let stream = "arn:aws:dynamodb:us-east-1:000000000000:table/music/stream/1970-01-01T00:00:01.500";
        let session = "arn:aws:sts::000000000000:assumed-role/reader/orders";
        for (of_stream, principal, action, resource, more, denied) in [
            (true, ROLE, "dynamodb:GetRecords", "*", "", true),
            (true, ROLE, "dynamodb:GetShardIterator", stream, "", true),
            (true, session, "dynamodb:Describe*", "arn:aws:dynamodb:*", "", true),
            (true, "000000000000", "*", "*", "", true),
            (true, ROLE, "dynamodb:PutItem", "*", "", false),
            (true, "arn:aws:iam::000000000000:role/other", "*", "*", "", false),
            (true, ROLE, "*", "*", r#", "Condition": {"Bool": {"aws:SecureTransport": "false"}}"#, false),
            (true, ROLE, "*", "*", r#", "Condition": {"DateLessThan": {"aws:EpochTime": "2"}}"#, false),
            (true, ROLE, "*", "*", r#", "Condition": {"DateLessThan": {"aws:EpochTime": "3"}}"#, true),
            (false, ROLE, "*", "*", "", false),
        ] {
            let statement = format!(
                r#"{{"Effect": "Deny", "Principal": {{"AWS": "{principal}"}},
                    "Action": "{action}", "Resource": "{resource}"{more}}}"#
            );
            for (stream, document) in [(true, None), (false, None), (of_stream, Some(statement.clone()))] {
                let document = document.map(|statement| format!(r#"{{"Statement": {statement}}}"#).into());
                let stream = stream.then_some(mapping.stream);
                let change = ResourcePolicyChange { table: "music".into(), stream, expected: None, document };
                let at = Stamp { now_ms: 1_500 };
                catalog.step(Change::ResourcePolicy(Box::new(change)), &at).expect("the change should be applied");
            }
            assert_eq!(checker.is_denied(&catalog, &mapping, 2_000), denied, "{statement}");
        }
    }
}
