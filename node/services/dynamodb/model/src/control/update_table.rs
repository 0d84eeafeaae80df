//! The UpdateTable operation.

use crate::{
    api::{
        ApiError,
        operation::{TableReference, model},
    },
    control::{
        global_indexes,
        global_tables::{self, ReplicaRequest},
        table_members::{self, invalid},
        vector_indexes,
    },
};
use stator_aws::reader::{self, Member, Structure};
use stator_catalog::{Change, GlobalTableChange, TableUpdate};

static INPUT: Structure = Structure {
    name: "UpdateTableInput",
    members: &[
        // Defines the key attributes of a new index. Has no effect if the request creates no index.
        Member::optional("AttributeDefinitions", &table_members::ATTRIBUTE_DEFINITIONS),
        model::TABLE_NAME,
        table_members::BILLING_MODE,
        table_members::PROVISIONED_THROUGHPUT,
        table_members::STREAM_SPECIFICATION,
        table_members::SSE_SPECIFICATION,
        table_members::TABLE_CLASS,
        table_members::DELETION_PROTECTION,
        table_members::ON_DEMAND_THROUGHPUT,
        table_members::WARM_THROUGHPUT,
        Member::optional("GlobalSecondaryIndexUpdates", &global_indexes::INDEX_UPDATES),
        global_tables::UPDATES[0],
        global_tables::UPDATES[1],
        global_tables::UPDATES[2],
        global_tables::UPDATES[3],
        global_tables::SETTINGS_REPLICATION_MODE,
        Member::optional("VectorIndexUpdates", &vector_indexes::INDEX_UPDATES),
    ],
};

const DISABLED_WITH_VIEW_ERROR: &str = "If stream is being disabled, then UpdateViewType must not be specified";

/// A validated UpdateTable request. The response is a [`TableView`](crate::control::TableView) of the updated table.
#[derive(Clone, PartialEq, Debug)]
pub struct UpdateTable {
    /// The table to update (`TableName`).
    pub table: TableReference,
    /// The requested changes to the table's settings, indexes and stream.
    pub update: TableUpdate,
    /// The change to the table's regions. If set, the request has no other changes.
    pub replica: Option<ReplicaRequest>,
    /// The `DisassociationProtectionEnabled` member. If set, the request has no other changes.
    pub disassociation_protection: Option<bool>,
}

impl UpdateTable {
    /// Parses an UpdateTable request body and runs all validation that does not need the catalog.
    pub fn parse(body: &[u8]) -> Result<UpdateTable, ApiError> {
        let request = reader::read_named(body, &INPUT)?;
        let members = request.members();
        let table = TableReference::read(members)?;
        let replica = global_tables::replica_request(members)?;
        let (on_demand_read, on_demand_write) = table_members::on_demand_throughput(members)?;
        let (warm_read_units, warm_write_units) = table_members::warm_throughput(members)?;
        let update = TableUpdate {
            billing_mode: table_members::billing_mode(members),
            throughput: table_members::provisioned_throughput(members),
            on_demand_read,
            on_demand_write,
            warm_read_units,
            warm_write_units,
            class: table_members::table_class(members),
            deletion_protection: members.flag("DeletionProtectionEnabled"),
            sse: table_members::sse(members)?,
            indexes: [global_indexes::updates(members)?, vector_indexes::updates(members)?].concat(),
            stream: table_members::stream(members, DISABLED_WITH_VIEW_ERROR)?,
            settings_replication: global_tables::settings_replication(members)?,
        };
        let disassociation_protection = members.flag("DisassociationProtectionEnabled");
        if disassociation_protection.is_some() && (replica.is_some() || update != TableUpdate::default()) {
            return invalid("DisassociationProtectionEnabled cannot be changed together with anything else");
        }
        if replica.is_some() || disassociation_protection.is_some() {
            return match update == TableUpdate::default() {
                true => Ok(UpdateTable { table, update, replica, disassociation_protection }),
                false => Err(ApiError::validation(
                    "Requests that modify replicas or witnesses must not also modify other fields",
                )),
            };
        }
        if update == TableUpdate::default() {
            return Err(ApiError::validation(
                "At least one of ProvisionedThroughput, BillingMode, UpdateStreamEnabled, GlobalSecondaryIndexUpdates \
                 or SSESpecification or ReplicaUpdates is required",
            ));
        }
        check_exclusive_changes(&update)?;
        Ok(UpdateTable { table, update, replica, disassociation_protection })
    }

    /// Returns the catalog change for this request. `group` is a random id that identifies the table across regions if
    /// this request turns it into a global table. Returns `None` for a request that starts or ends a strongly
    /// consistent global table, which involves more than this region's catalog.
    pub fn change(self, group: u128) -> Option<Change> {
        let table = self.table.name;
        let change = match (self.replica, self.disassociation_protection) {
            (Some(ReplicaRequest::One(update)), _) => GlobalTableChange::UpdateReplicas { table, update, group },
            (Some(_), _) => return None,
            (None, Some(enabled)) => GlobalTableChange::ProtectReplica { table, enabled },
            (None, None) => {
                let (update, avoid) = (Box::new(self.update), Vec::new());
                return Some(Change::UpdateTable { name: table, update, partitions: None, avoid });
            }
        };
        Some(Change::GlobalTable(Box::new(change)))
    }
}

/// Rejects a request that combines other changes with a change that must be the only one. The catalog checks the
/// remaining combinations, because they depend on the table.
fn check_exclusive_changes(update: &TableUpdate) -> Result<(), ApiError> {
    let TableUpdate { class, deletion_protection, sse, warm_read_units, warm_write_units, .. } = *update;
    let nothing = TableUpdate::default;
    for (alone, label) in [
        (TableUpdate { class, ..nothing() }, "TableClass modification"),
        (TableUpdate { deletion_protection, ..nothing() }, "DeletionProtection modification"),
        (TableUpdate { sse, ..nothing() }, "Server-Side Encryption modification"),
        (TableUpdate { warm_read_units, warm_write_units, ..nothing() }, "WarmThroughput"),
    ] {
        if alone != nothing() && alone != *update {
            return invalid(format!("{label} must be the only operation in the request"));
        }
    }
    Ok(())
}
