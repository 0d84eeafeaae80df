//! The CreateTable and UpdateTable request fields that concern global tables.
//!
//! Replicas are stored in clusters linked to this one, all in the same account. The setting that lets a table be the
//! source of replicas in other accounts is only stored and reported.

use crate::{
    api::ApiError,
    control::{class_name, table_members::invalid},
};
use stator_aws::{
    arn::Owner,
    reader::{Member, Members, Shape, StringRule, Structure},
    render::{self, List, Object},
};
use stator_catalog::{
    GlobalTable, OnDemandLimit, ReplicaAction, ReplicaStatus, ReplicaUpdate, TableClass, TableReplica,
    global_table::settings::{ReadCapacity, ReplicaSettings, SettingName},
    strong_table::{NewRegions, Phase, StrongTable},
};
use stator_item::RegionId;
use std::collections::BTreeMap;

const NO_ACTION: &str = "There are no actions specified in the Replica Update Action of the request.";

const REGION_NAME: Member = Member::required("RegionName", &Shape::TEXT);

static THROUGHPUT: Shape = Shape::Structure(&Structure {
    name: "ProvisionedThroughputOverride",
    members: &[Member::optional("ReadCapacityUnits", &Shape::Long { min: Some(1), max: None })],
});
static ON_DEMAND_THROUGHPUT: Shape = Shape::Structure(&Structure {
    name: "OnDemandThroughputOverride",
    members: &[Member::optional("MaxReadRequestUnits", &Shape::Long { min: None, max: None })],
});
const THROUGHPUT_OVERRIDE: Member = Member::optional("ProvisionedThroughputOverride", &THROUGHPUT);
const ON_DEMAND_OVERRIDE: Member = Member::optional("OnDemandThroughputOverride", &ON_DEMAND_THROUGHPUT);
static INDEX: Structure = Structure {
    name: "ReplicaGlobalSecondaryIndex",
    members: &[Member::required("IndexName", &Shape::NAME), THROUGHPUT_OVERRIDE, ON_DEMAND_OVERRIDE],
};
static INDEXES: Shape = Shape::List { of: &Shape::Structure(&INDEX), min: 1, max: usize::MAX };

/// The request fields shared by the actions that create and update a replica.
const REPLICA_MEMBERS: &[Member] = &[
    REGION_NAME,
    Member::optional("KMSMasterKeyId", &Shape::TEXT),
    THROUGHPUT_OVERRIDE,
    ON_DEMAND_OVERRIDE,
    Member::optional("GlobalSecondaryIndexes", &INDEXES),
    Member::optional(
        "TableClassOverride",
        &Shape::String(StringRule::Enum(&["STANDARD", "STANDARD_INFREQUENT_ACCESS"])),
    ),
];
static CREATE: Structure = Structure { name: "CreateReplicationGroupMemberAction", members: REPLICA_MEMBERS };
static UPDATE: Structure = Structure { name: "UpdateReplicationGroupMemberAction", members: REPLICA_MEMBERS };
static DELETE: Structure = Structure { name: "DeleteReplicationGroupMemberAction", members: &[REGION_NAME] };
static DISASSOCIATE: Structure = Structure {
    name: "DisassociateReplicationGroupMemberAction",
    members: &[
        REGION_NAME,
        Member::required("DisassociationMode", &Shape::String(StringRule::Enum(&["WAIT_FOR_REPLICATION"]))),
    ],
};
static REPLICA_UPDATE: Structure = Structure {
    name: "ReplicationGroupUpdate",
    members: &[
        Member::optional("Create", &Shape::Structure(&CREATE)),
        Member::optional("Update", &Shape::Structure(&UPDATE)),
        Member::optional("Delete", &Shape::Structure(&DELETE)),
        Member::optional("Disassociate", &Shape::Structure(&DISASSOCIATE)),
    ],
};
static REPLICA_UPDATES: Shape = Shape::List { of: &Shape::Structure(&REPLICA_UPDATE), min: 1, max: usize::MAX };

static CREATE_WITNESS: Structure =
    Structure { name: "CreateGlobalTableWitnessGroupMemberAction", members: &[REGION_NAME] };
static DELETE_WITNESS: Structure =
    Structure { name: "DeleteGlobalTableWitnessGroupMemberAction", members: &[REGION_NAME] };
static WITNESS_UPDATE: Structure = Structure {
    name: "GlobalTableWitnessGroupUpdate",
    members: &[
        Member::optional("Create", &Shape::Structure(&CREATE_WITNESS)),
        Member::optional("Delete", &Shape::Structure(&DELETE_WITNESS)),
    ],
};
static WITNESS_UPDATES: Shape = Shape::List { of: &Shape::Structure(&WITNESS_UPDATE), min: 1, max: 1 };

pub(crate) const SOURCE_ARN: Member = Member::optional("GlobalTableSourceArn", &Shape::TABLE_NAME);
pub(crate) const SETTINGS_REPLICATION_MODE: Member = Member::optional(
    "GlobalTableSettingsReplicationMode",
    &Shape::String(StringRule::Enum(&["ENABLED", "DISABLED", "ENABLED_WITH_OVERRIDES"])),
);
pub(crate) const UPDATES: [Member; 4] = [
    Member::optional("ReplicaUpdates", &REPLICA_UPDATES),
    Member::optional("MultiRegionConsistency", &Shape::String(StringRule::Enum(&["EVENTUAL", "STRONG"]))),
    Member::optional("GlobalTableWitnessUpdates", &WITNESS_UPDATES),
    Member::optional("DisassociationProtectionEnabled", &Shape::Boolean),
];

/// Rejects `GlobalTableSourceArn`, because replicas of another account's table are not supported.
pub(crate) fn check_source(members: Members<'_>) -> Result<(), ApiError> {
    match members.text("GlobalTableSourceArn") {
        Some(arn) => invalid(format!(
            "GlobalTableSourceArn {arn} is not supported, because a cluster has only one account. To add a \
                 replica, call UpdateTable with ReplicaUpdates on the source table"
        )),
        None => Ok(()),
    }
}

/// Parses `GlobalTableSettingsReplicationMode`: whether the table may be the source of replicas in other accounts.
pub(crate) fn settings_replication(members: Members<'_>) -> Result<Option<bool>, ApiError> {
    match members.text("GlobalTableSettingsReplicationMode") {
        Some("ENABLED") => Ok(Some(true)),
        Some("DISABLED") => Ok(Some(false)),
        Some(mode) => {
            invalid(format!("GlobalTableSettingsReplicationMode {mode} is only for tables that have replicas"))
        }
        None => Ok(None),
    }
}

/// What the members `ReplicaUpdates`, `GlobalTableWitnessUpdates` and `MultiRegionConsistency` ask for.
#[derive(Clone, PartialEq, Debug)]
pub enum ReplicaRequest {
    /// Creates, updates or deletes one replica.
    One(ReplicaUpdate),
    /// Makes the table a strongly consistent global table.
    CreateStrong(NewRegions),
    /// Deletes several regions at once, which only a strongly consistent global table allows.
    DeleteAll {
        /// The regions of the replicas.
        replicas: Vec<String>,
        /// The region of the witness.
        witness: Option<String>,
    },
}

/// The error text for several actions on a table that is not strongly consistent.
pub const SEVERAL_ACTIONS: &str =
    "Update table operation with more than one create or delete replica actions not allowed";

/// Parses the members that change a table's regions. The catalog checks later whether the change is possible.
pub(crate) fn replica_request(members: Members<'_>) -> Result<Option<ReplicaRequest>, ApiError> {
    let mut updates = Vec::new();
    for update in members.list("ReplicaUpdates").unwrap_or_default().iter().filter_map(Members::of) {
        let (name, action) = only_action(update, &["Create", "Update", "Delete", "Disassociate"])?;
        updates.push(one_update(name, action)?);
    }
    let witness = members.list("GlobalTableWitnessUpdates").unwrap_or_default().iter().find_map(Members::of);
    let witness = witness.map(|update| only_action(update, &["Create", "Delete"])).transpose()?;
    let creates_witness = witness.is_some_and(|(name, _)| name == "Create");
    let witness = witness.map(|(_, action)| action.text("RegionName").unwrap_or_default().to_owned());
    let created = updates.iter().filter_map(|update| match &update.action {
        ReplicaAction::Create(settings) => Some((update.region.clone(), settings.clone())),
        _ => None,
    });
    let created: Vec<_> = created.collect();
    let (actions, consistency) = (updates.len() + witness.iter().len(), members.text("MultiRegionConsistency"));
    let only_deletes = !creates_witness && updates.iter().all(|update| update.action == ReplicaAction::Delete);
    match consistency {
        None | Some("EVENTUAL") if creates_witness => Err(ApiError::validation(
            "MultiRegionConsistency must be set as STRONG when GlobalTableWitnessUpdates parameter is present.",
        )),
        Some(_) if created.is_empty() => {
            invalid("MultiRegionConsistency can only be specified with ReplicaUpdates that create a replica")
        }
        // Strong consistency needs exactly three regions, counting the table's own.
        Some("STRONG") if actions != 2 || created.len() + usize::from(creates_witness) != 2 => {
            Err(ApiError::validation(
                "Unsupported replica count for global tables with MultiRegionConsistency set to STRONG.",
            ))
        }
        Some("STRONG") => Ok(Some(ReplicaRequest::CreateStrong(NewRegions { replicas: created, witness }))),
        _ if actions <= 1 && witness.is_none() => Ok(updates.pop().map(ReplicaRequest::One)),
        _ if only_deletes => {
            let replicas = updates.into_iter().map(|update| update.region).collect();
            Ok(Some(ReplicaRequest::DeleteAll { replicas, witness }))
        }
        _ => Err(ApiError::validation(SEVERAL_ACTIONS)),
    }
}

/// Returns the name and the members of the one action that an element of a list of updates must have.
fn only_action<'a>(update: Members<'a>, names: &[&'static str]) -> Result<(&'static str, Members<'a>), ApiError> {
    let mut given = names.iter().filter_map(|name| Some((*name, update.structure(name)?)));
    match (given.next(), given.next()) {
        (Some(action), None) => Ok(action),
        (None, _) => Err(ApiError::validation(NO_ACTION)),
        _ => {
            Err(ApiError::validation("Update table operation with more than one type of replica actions not allowed."))
        }
    }
}

fn one_update(name: &str, action: Members<'_>) -> Result<ReplicaUpdate, ApiError> {
    let settings = replica_settings(action)?;
    let kind = match name {
        // `KMSMasterKeyId` is ignored, like the table's own KMS key.
        "Create" => ReplicaAction::Create(settings),
        "Update" if settings == ReplicaSettings::default() && !action.has("KMSMasterKeyId") => {
            return Err(ApiError::validation(NO_ACTION));
        }
        "Update" => ReplicaAction::Update(settings),
        "Delete" => ReplicaAction::Delete,
        _ => ReplicaAction::Disassociate,
    };
    Ok(ReplicaUpdate { region: action.text("RegionName").unwrap_or_default().to_owned(), action: kind })
}

/// Parses the settings that a replica overrides: read capacity and table class.
fn replica_settings(action: Members<'_>) -> Result<ReplicaSettings, ApiError> {
    let mut reads = BTreeMap::new();
    let indexes = action.list("GlobalSecondaryIndexes").unwrap_or_default().iter().filter_map(Members::of);
    let named =
        indexes.map(|index| (SettingName::Index(index.text("IndexName").unwrap_or_default().to_owned()), index));
    for (name, members) in std::iter::once((SettingName::Billing, action)).chain(named) {
        let own = read_capacity(members)?;
        if own != ReadCapacity::default() {
            reads.insert(name, own);
        }
    }
    let class = action.text("TableClassOverride").map(|class| match class {
        "STANDARD" => TableClass::Standard,
        _ => TableClass::StandardInfrequentAccess,
    });
    Ok(ReplicaSettings { reads, class })
}

fn read_capacity(members: Members<'_>) -> Result<ReadCapacity, ApiError> {
    let units = members
        .structure("ProvisionedThroughputOverride")
        .and_then(|throughput| throughput.integer("ReadCapacityUnits"));
    let most = members
        .structure("OnDemandThroughputOverride")
        .and_then(|throughput| throughput.integer("MaxReadRequestUnits"));
    let on_demand = most.map(|most| match u64::try_from(most) {
        Ok(units) if units > 0 => Ok(OnDemandLimit::Units(units)),
        Err(_) if most == -1 => Ok(OnDemandLimit::Unlimited),
        _ => invalid(format!("MaxReadRequestUnits of a replica has to be at least 1, or -1 for no limit, not {most}")),
    });
    Ok(ReadCapacity { units: units.and_then(|units| u64::try_from(units).ok()), on_demand: on_demand.transpose()? })
}

/// Writes the members that only a strongly consistent global table has.
pub(crate) fn write_consistency(strong: &StrongTable, table: &mut Object<'_>) {
    // After a failed creation the table is an ordinary one.
    if matches!(strong.phase, Phase::Ended(Some(_))) {
        return;
    }
    render::string("STRONG", table.member("MultiRegionConsistency"));
    // AWS has no status for a witness whose creation has failed.
    let is_listed = |witness: &&TableReplica| !matches!(witness.status, ReplicaStatus::Gone | ReplicaStatus::Failed(_));
    if let Some(witness) = strong.witness.as_ref().filter(is_listed) {
        let mut list = List::begin(table.member("GlobalTableWitnesses"));
        let mut object = Object::begin(list.element());
        render::string(&witness.region, object.member("RegionName"));
        render::string(status(witness).0, object.member("WitnessStatus"));
        object.end();
        list.end();
    }
}

/// Returns the `ReplicaStatus`, and the failure reason if the replica could not be created.
pub fn status(replica: &TableReplica) -> (&'static str, Option<&str>) {
    match &replica.status {
        ReplicaStatus::Creating => ("CREATING", None),
        ReplicaStatus::Failed(reason) => ("CREATION_FAILED", Some(reason)),
        ReplicaStatus::Active => ("ACTIVE", None),
        ReplicaStatus::Disassociating => ("UPDATING", None),
        ReplicaStatus::Deleting { .. } | ReplicaStatus::Gone => ("DELETING", None),
    }
}

/// Returns the table's replicas in regions other than the local one.
pub fn others<'a>(global: &'a GlobalTable, owner: &'a Owner) -> impl Iterator<Item = (RegionId, &'a TableReplica)> {
    let replicas = global.replicas.iter().map(|(id, replica)| (*id, replica));
    replicas.filter(|(_, replica)| replica.status != ReplicaStatus::Gone && replica.region != owner.region)
}

/// Writes the settings that a replica overrides: read capacity and table class.
pub(crate) fn write_settings(settings: &ReplicaSettings, replica: &mut Object<'_>) {
    if let Some(reads) = settings.reads.get(&SettingName::Billing) {
        write_reads(reads, replica);
    }
    let indexes = settings.reads.iter().filter_map(|(name, reads)| match name {
        SettingName::Index(index) => Some((index, reads)),
        _ => None,
    });
    let mut indexes = indexes.peekable();
    if indexes.peek().is_some() {
        let mut list = List::begin(replica.member("GlobalSecondaryIndexes"));
        for (name, reads) in indexes {
            let mut index = Object::begin(list.element());
            render::string(name, index.member("IndexName"));
            write_reads(reads, &mut index);
            index.end();
        }
        list.end();
    }
    if let Some(class) = settings.class {
        let mut summary = Object::begin(replica.member("ReplicaTableClassSummary"));
        render::string(class_name(class), summary.member("TableClass"));
        summary.end();
    }
}

fn write_reads(reads: &ReadCapacity, object: &mut Object<'_>) {
    if let Some(units) = reads.units {
        let mut own = Object::begin(object.member("ProvisionedThroughputOverride"));
        render::integer(units, own.member("ReadCapacityUnits"));
        own.end();
    }
    if let Some(most) = reads.on_demand {
        let mut own = Object::begin(object.member("OnDemandThroughputOverride"));
        let out = own.member("MaxReadRequestUnits");
        match most {
            OnDemandLimit::Units(units) => render::integer(units, out),
            OnDemandLimit::Unlimited => out.extend_from_slice(b"-1"),
        }
        own.end();
    }
}
