//! Tests of global tables: request validation, replica descriptions and the legacy 2017.11.29 operations.

use super::*;
use crate::control::global_tables::ReplicaRequest;
use stator_catalog::strong_table::NewRegions;
use stator_catalog::{
    OnDemandLimit, ReplicaAction, ReplicaStatus, ReplicaUpdate, TableClass, TableReplica, TableUpdate,
    global_table::settings::{ReadCapacity, ReplicaSettings, SettingName, SharedSettings},
};
use stator_item::RegionId;

fn parsed(changes: Json) -> Result<UpdateTable, String> {
    UpdateTable::parse(with(json!({"TableName": "music"}), changes).as_bytes()).map_err(text)
}

fn updated(changes: Json) -> Result<TableUpdate, String> {
    parsed(changes).map(|input| input.update)
}

#[test]
fn update_table_parses_replica_create_and_delete() {
    let region = json!({"RegionName": "eu-west-1"});
    let create = ReplicaAction::Create(ReplicaSettings::default());
    for (name, action) in [("Create", create), ("Delete", ReplicaAction::Delete)] {
        let update = ReplicaUpdate { region: "eu-west-1".to_owned(), action };
        assert_eq!(
            parsed(json!({"ReplicaUpdates": [{name: region}]})).map(|input| input.replica),
            Ok(Some(ReplicaRequest::One(update)))
        );
    }
    let eventual = json!({"ReplicaUpdates": [{"Create": region}], "MultiRegionConsistency": "EVENTUAL"});
    assert!(parsed(eventual).is_ok());
}

#[test]
fn update_table_parses_the_start_and_the_end_of_a_strongly_consistent_table() {
    let action = |name: &str, region: &str| json!({name: {"RegionName": region}});
    let request = |changes| parsed(changes).map(|input| input.replica.expect("a change of regions"));
    let (replicas, witness) =
        (vec![("eu-west-1".to_owned(), ReplicaSettings::default())], Some("eu-west-2".to_owned()));
    let create = json!({
        "ReplicaUpdates": [action("Create", "eu-west-1")],
        "GlobalTableWitnessUpdates": [action("Create", "eu-west-2")],
        "MultiRegionConsistency": "STRONG",
    });
    assert_eq!(request(create), Ok(ReplicaRequest::CreateStrong(NewRegions { replicas, witness: witness.clone() })));
    let delete = json!({
        "ReplicaUpdates": [action("Delete", "eu-west-1")],
        "GlobalTableWitnessUpdates": [action("Delete", "eu-west-2")],
    });
    assert_eq!(request(delete), Ok(ReplicaRequest::DeleteAll { replicas: vec!["eu-west-1".to_owned()], witness }));
}

#[test]
fn update_table_parses_per_replica_overrides() {
    let own = json!({
        "RegionName": "eu-west-1",
        "ProvisionedThroughputOverride": {"ReadCapacityUnits": 5},
        "GlobalSecondaryIndexes": [{"IndexName": "by-at", "OnDemandThroughputOverride": {"MaxReadRequestUnits": -1}}],
        "TableClassOverride": "STANDARD_INFREQUENT_ACCESS",
    });
    let units = ReadCapacity { units: Some(5), on_demand: None };
    let unlimited = ReadCapacity { units: None, on_demand: Some(OnDemandLimit::Unlimited) };
    let reads = [(SettingName::Billing, units), (SettingName::Index("by-at".into()), unlimited)];
    let settings = ReplicaSettings { reads: reads.into(), class: Some(TableClass::StandardInfrequentAccess) };
    let update = ReplicaUpdate { region: "eu-west-1".to_owned(), action: ReplicaAction::Update(settings) };
    assert_eq!(
        parsed(json!({"ReplicaUpdates": [{"Update": own}]})).map(|input| input.replica),
        Ok(Some(ReplicaRequest::One(update)))
    );
}

#[test]
fn invalid_replica_updates_are_rejected() {
    let region = json!({"RegionName": "eu-west-1"});
    let (one, two) =
        (json!([{"Create": region}]), json!([{"Create": region}, {"Create": {"RegionName": "eu-west-2"}}]));
    for (changes, expected) in [
        (
            json!({"ReplicaUpdates": [{"Create": region, "Delete": region}]}),
            "Update table operation with more than one type of replica actions not allowed.",
        ),
        (
            json!({"ReplicaUpdates": two}),
            "Update table operation with more than one create or delete replica actions not allowed",
        ),
        (
            json!({"ReplicaUpdates": [{"Update": region}]}),
            "There are no actions specified in the Replica Update Action of the request.",
        ),
        (
            json!({"ReplicaUpdates": one, "BillingMode": "PAY_PER_REQUEST"}),
            "Requests that modify replicas or witnesses must not also modify other fields",
        ),
        (
            json!({"ReplicaUpdates": one, "MultiRegionConsistency": "STRONG"}),
            "Unsupported replica count for global tables with MultiRegionConsistency set to STRONG.",
        ),
        (
            json!({"ReplicaUpdates": two, "GlobalTableWitnessUpdates": one, "MultiRegionConsistency": "STRONG"}),
            "Unsupported replica count for global tables with MultiRegionConsistency set to STRONG.",
        ),
        (
            json!({"ReplicaUpdates": one, "GlobalTableWitnessUpdates": [{"Delete": region}]}),
            "Update table operation with more than one create or delete replica actions not allowed",
        ),
        (
            json!({"ReplicaUpdates": one, "GlobalTableWitnessUpdates": one}),
            "MultiRegionConsistency must be set as STRONG when GlobalTableWitnessUpdates parameter is present.",
        ),
        (
            json!({"MultiRegionConsistency": "STRONG"}),
            "OOMPVWI: MultiRegionConsistency can only be specified with ReplicaUpdates that create a replica",
        ),
        (
            json!({"ReplicaUpdates": [{"Create": {"RegionName": "eu-west-1",
                "OnDemandThroughputOverride": {"MaxReadRequestUnits": 0}}}]}),
            "OOMPVWI: MaxReadRequestUnits of a replica has to be at least 1, or -1 for no limit, not 0",
        ),
        (
            json!({"DisassociationProtectionEnabled": false, "DeletionProtectionEnabled": false}),
            "OOMPVWI: DisassociationProtectionEnabled cannot be changed together with anything else",
        ),
    ] {
        let expected = expected.replace("OOMPVWI", "One or more parameter values were invalid");
        assert_eq!(updated(changes.clone()), Err(format!("ValidationException: {expected}")), "{changes}");
    }
    let arn = "arn:aws:dynamodb:us-east-1:111111111111:table/music";
    create_refused(
        json!({"GlobalTableSourceArn": arn}),
        &format!(
            "OOMPVWI: GlobalTableSourceArn {arn} is not supported, because a cluster has only one account. To add a \
             replica, call UpdateTable with ReplicaUpdates on the source table"
        ),
    );
}

#[test]
fn describe_table_lists_replicas_in_other_regions() {
    let replica = |region: &str, status| TableReplica::new(region.to_owned(), status);
    let replicas = [
        replica("us-east-1", ReplicaStatus::Active),
        replica("eu-west-1", ReplicaStatus::Active),
        replica("eu-west-2", ReplicaStatus::Failed("why".to_owned())),
        replica("eu-west-3", ReplicaStatus::Gone),
    ];
    let global = GlobalTable {
        group: 1,
        replicas: (1..).map(RegionId).zip(replicas).collect(),
        settings: SharedSettings::default(),
        lost: Default::default(),
    };
    let table = TableDescription { settings_replication: Some(false), ..crate::api::fuzz::table() };
    let description = rendered_global_table(&table, None, &[], Some(&global));
    assert_eq!(description["GlobalTableVersion"], "2019.11.21");
    assert_eq!(description["GlobalTableSettingsReplicationMode"], "ENABLED_WITH_OVERRIDES");
    let warm = description["WarmThroughput"].clone();
    let mode = "ENABLED_WITH_OVERRIDES";
    assert_eq!(
        description["Replicas"],
        json!([
            {
                "RegionName": "eu-west-1",
                "ReplicaStatus": "ACTIVE",
                "WarmThroughput": warm,
                "GlobalTableSettingsReplicationMode": mode,
            },
            {
                "RegionName": "eu-west-2",
                "ReplicaStatus": "CREATION_FAILED",
                "ReplicaStatusDescription": "why",
                "WarmThroughput": warm,
                "GlobalTableSettingsReplicationMode": mode,
            },
        ])
    );
}

#[test]
fn legacy_2017_global_table_operations_are_unsupported_or_find_nothing() {
    let answered = |operation, body: Json| {
        let mut out = Vec::new();
        let answer = legacy_global_tables::answer(operation, body.to_string().as_bytes(), &mut out);
        answer.map(|()| String::from_utf8_lossy(&out).into_owned()).map_err(text)
    };
    let region = json!({"RegionName": "eu-west-1"});
    let named = json!({"GlobalTableName": "music"});
    let missing = "GlobalTableNotFoundException: Global table with name: 'music' does not exist.";
    for (operation, body) in [
        (Operation::DescribeGlobalTable, named.clone()),
        (Operation::DescribeGlobalTableSettings, named.clone()),
        (Operation::UpdateGlobalTableSettings, named),
        (Operation::UpdateGlobalTable, json!({"GlobalTableName": "music", "ReplicaUpdates": [{"Delete": region}]})),
    ] {
        assert_eq!(answered(operation, body), Err(missing.to_owned()));
    }
    for (operation, body) in [
        (Operation::CreateGlobalTable, json!({"GlobalTableName": "music", "ReplicationGroup": [region]})),
        (Operation::UpdateGlobalTable, json!({"GlobalTableName": "music", "ReplicaUpdates": [{"Create": region}]})),
    ] {
        assert!(answered(operation, body).is_err_and(|text| text.contains("version 2017.11.29 is not supported")));
    }
    assert_eq!(answered(Operation::ListGlobalTables, json!({})), Ok(r#"{"GlobalTables":[]}"#.to_owned()));
}

#[test]
fn settings_replication_mode_is_parsed_and_described() {
    let mode = |mode: &str| json!({"GlobalTableSettingsReplicationMode": mode});
    assert_eq!(created(mode("ENABLED")).settings_replication, Some(true));
    assert_eq!(updated(mode("DISABLED")).map(|update| update.settings_replication), Ok(Some(false)));
    assert!(updated(mode("ENABLED_WITH_OVERRIDES")).is_err());
    let table = TableDescription { settings_replication: Some(false), ..crate::api::fuzz::table() };
    assert_eq!(rendered_table(&table, None, &[])["GlobalTableSettingsReplicationMode"], "DISABLED");
}
