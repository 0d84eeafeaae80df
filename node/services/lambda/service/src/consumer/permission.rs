//! Checks that the role of a mapping's function may read the stream.

use crate::permissions::{RoleSession, roles_of};
use stator_catalog::Catalog;
use stator_lambda_model::{
    api::FunctionReference,
    state::{ProcessingResult, TableMapping},
};

/// Caches the decision until the catalog changes, and for at most a second, because a policy may test the time.
#[derive(Default)]
pub(super) struct PolicyChecker {
    /// The catalog revision and the second since the Unix epoch for which `denial` holds.
    decided_for: Option<(u64, u64)>,
    denial: Option<ProcessingResult>,
}

impl PolicyChecker {
    /// Returns the mapping's `LastProcessingResult` if the role may not read the stream, and otherwise `None`.
    pub fn denial(&mut self, catalog: &Catalog, mapping: &TableMapping, now_ms: u64) -> Option<ProcessingResult> {
        let current = (catalog.revision(), now_ms / 1_000);
        if self.decided_for.replace(current) == Some(current) {
            return self.denial;
        }
        let (function, table) =
            (&mapping.settings.function, (mapping.source.table, mapping.source.table_name.as_str()));
        let decision = RoleSession::for_each(catalog, function, now_ms, |role| {
            role.authorize_stream(table, mapping.source.stream)
        });
        self.denial = match decision {
            Ok(()) => None,
            // Do not blame the policies if the function is gone, and therefore has no role.
            Err(_) if FunctionReference::parse(function).is_none_or(|given| roles_of(catalog, &given) == [""]) => {
                Some(ProcessingResult::Problem)
            }
            Err(reason) => {
                if self.denial != Some(ProcessingResult::Denied) {
                    tracing::warn!(mapping = %mapping.id, reason, "an event source mapping may not read its stream");
                }
                Some(ProcessingResult::Denied)
            }
        };
        self.denial
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::{
        BillingSpec, Change, ClusterIdentity, MappingId, NodeInfo, ResourcePolicyChange, Secret, Stamp,
        StartingPosition, StreamView, TableSpec,
    };
    use stator_lambda_model::state::{
        EventSource, FunctionChange, FunctionChangeKind, FunctionCode, FunctionConfiguration, FunctionSpec,
        LambdaCatalog, MappingChange, MappingSettings, UploadedCode,
    };
    use std::collections::BTreeMap;

    const ROLE: &str = "arn:aws:iam::000000000000:role/service/reader";

    fn function() -> Change {
        let configuration = FunctionConfiguration::new("python3.12", ROLE, "app.handle");
        let spec = FunctionSpec { name: "orders".into(), configuration, is_arm: false, tags: BTreeMap::new() };
        let code = UploadedCode { code: FunctionCode { sha256: [1; 32], bytes: 9 }, uploaded_ms: 1_000 };
        let kind = FunctionChangeKind::Create { spec: Box::new(spec), code, publish: false, code_bytes_max: None };
        Change::from(FunctionChange { function: "orders".into(), kind, revision: 1, expected_revision: None })
    }

    /// Returns a catalog with a function and a table, and a mapping from the table's stream to the function.
    fn setup() -> (Catalog, TableMapping) {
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
        let source = EventSource::table(table.id, table.streams[0].label, StartingPosition::Latest);
        let settings = MappingSettings::new("arn:aws:lambda:us-east-1:000000000000:function:orders".into());
        catalog.step(MappingChange::create(MappingId(1), source, settings).into(), &Stamp { now_ms: 1_500 }).unwrap();
        let mapping = catalog.table_mappings().get(MappingId(1)).unwrap();
        (catalog, mapping)
    }

    #[test]
    fn event_source_mapping_is_denied_if_the_stream_policy_denies_the_functions_role() {
        let (mut catalog, mapping) = setup();
        let mut checker = PolicyChecker::default();
        assert_eq!(checker.denial(&catalog, &mapping, 2_000), None, "access should be allowed without a policy");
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
                let stream = stream.then_some(mapping.source.stream);
                let change = ResourcePolicyChange { table: "music".into(), stream, expected: None, document };
                let at = Stamp { now_ms: 1_500 };
                catalog.step(Change::ResourcePolicy(Box::new(change)), &at).expect("the change should be applied");
            }
            assert_eq!(
                checker.denial(&catalog, &mapping, 2_000),
                denied.then_some(ProcessingResult::Denied),
                "{statement}"
            );
        }
    }
}
