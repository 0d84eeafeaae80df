//! DescribeTableReplicaAutoScaling and UpdateTableReplicaAutoScaling, which expose a table's Application Auto Scaling
//! settings in the format of global tables. Only the local replica is reported with its settings. Those of other
//! replicas are known only in their own regions.

use crate::api::{policies, targets::role_arn};
use stator_aws::{
    arn::Owner,
    model::{FromJson, ToJson},
    reader::{self, Member, Members, Shape, StringRule, Structure},
    render::{self, List, Object},
};
use stator_catalog::{CapacityKind, Catalog, Change, ScalingChange, ScalingResource, TableDescription};
use stator_dynamodb_model::{
    api::{
        ApiError,
        operation::{TableReference, model},
    },
    control::{global_tables, table_json::index_status},
};
use std::collections::BTreeMap;

/// The scaling policy name to use if the request has none.
const POLICY_NAME: &str = "$default";

const POSITIVE: Shape = Shape::Long { min: Some(1), max: None };
const INTEGER: Shape = Shape::Integer { min: None, max: None };

static TRACKING: Structure = Structure {
    name: "AutoScalingTargetTrackingScalingPolicyConfigurationUpdate",
    members: &[
        Member::optional("DisableScaleIn", &Shape::Boolean),
        Member::optional("ScaleInCooldown", &INTEGER),
        Member::optional("ScaleOutCooldown", &INTEGER),
        Member::required("TargetValue", &Shape::Double),
    ],
};
static POLICY: Structure = Structure {
    name: "AutoScalingPolicyUpdate",
    members: &[
        Member::optional("PolicyName", &Shape::String(StringRule::Length(1, 256))),
        Member::required("TargetTrackingScalingPolicyConfiguration", &Shape::Structure(&TRACKING)),
    ],
};
static SETTINGS: Structure = Structure {
    name: "AutoScalingSettingsUpdate",
    members: &[
        Member::optional("MinimumUnits", &POSITIVE),
        Member::optional("MaximumUnits", &POSITIVE),
        Member::optional("AutoScalingDisabled", &Shape::Boolean),
        Member::optional("AutoScalingRoleArn", &Shape::String(StringRule::Length(1, 1_600))),
        Member::optional("ScalingPolicyUpdate", &Shape::Structure(&POLICY)),
    ],
};
static INDEX: Structure = Structure {
    name: "GlobalSecondaryIndexAutoScalingUpdate",
    members: &[
        Member::optional("IndexName", &Shape::NAME),
        Member::optional("ProvisionedWriteCapacityAutoScalingUpdate", &Shape::Structure(&SETTINGS)),
    ],
};
static REPLICA_INDEX: Structure = Structure {
    name: "ReplicaGlobalSecondaryIndexAutoScalingUpdate",
    members: &[
        Member::optional("IndexName", &Shape::NAME),
        Member::optional("ProvisionedReadCapacityAutoScalingUpdate", &Shape::Structure(&SETTINGS)),
    ],
};
static REPLICA: Structure = Structure {
    name: "ReplicaAutoScalingUpdate",
    members: &[
        Member::required("RegionName", &Shape::TEXT),
        Member::optional("ReplicaGlobalSecondaryIndexUpdates", &Shape::list(&Shape::Structure(&REPLICA_INDEX))),
        Member::optional("ReplicaProvisionedReadCapacityAutoScalingUpdate", &Shape::Structure(&SETTINGS)),
    ],
};
static UPDATE_INPUT: Structure = Structure {
    name: "UpdateTableReplicaAutoScalingInput",
    members: &[
        Member::optional(
            "GlobalSecondaryIndexUpdates",
            &Shape::List { of: &Shape::Structure(&INDEX), min: 1, max: usize::MAX },
        ),
        model::TABLE_NAME,
        Member::optional("ProvisionedWriteCapacityAutoScalingUpdate", &Shape::Structure(&SETTINGS)),
        Member::optional("ReplicaUpdates", &Shape::List { of: &Shape::Structure(&REPLICA), min: 1, max: usize::MAX }),
    ],
};
static DESCRIBE_INPUT: Structure =
    Structure { name: "DescribeTableReplicaAutoScalingInput", members: &[model::TABLE_NAME] };

/// A validated DescribeTableReplicaAutoScaling request.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeReplicaAutoScaling {
    /// The table to describe (`TableName`).
    pub table: TableReference,
}

impl DescribeReplicaAutoScaling {
    /// Parses and validates a DescribeTableReplicaAutoScaling request body.
    pub fn parse(body: &[u8]) -> Result<DescribeReplicaAutoScaling, ApiError> {
        let request = reader::read(body, &DESCRIBE_INPUT)?;
        Ok(DescribeReplicaAutoScaling { table: TableReference::read(request.members())? })
    }

    /// Writes the response body, a `TableAutoScalingDescription`.
    pub fn render(&self, table: &TableDescription, catalog: &Catalog, owner: &Owner, out: &mut Vec<u8>) {
        render(table, catalog, owner, out);
    }
}

/// A validated UpdateTableReplicaAutoScaling request.
#[derive(Clone, PartialEq, Debug)]
pub struct UpdateReplicaAutoScaling {
    /// The table to update (`TableName`).
    pub table: TableReference,
    /// The scaling changes to apply, in order. The catalog may reject each one separately.
    changes: Vec<ScalingChange>,
    regions: Vec<String>,
}

impl UpdateReplicaAutoScaling {
    /// Parses and validates an UpdateTableReplicaAutoScaling request body.
    pub fn parse(body: &[u8]) -> Result<UpdateReplicaAutoScaling, ApiError> {
        let request = reader::read(body, &UPDATE_INPUT)?;
        let members = request.members();
        let table = TableReference::read(members)?;
        let resource = |index: Option<&str>, capacity_kind| ScalingResource {
            table: table.name.clone(),
            index: index.map(str::to_owned),
            capacity_kind,
        };
        let (mut changes, mut regions) = (Vec::new(), Vec::new());
        let own = members.structure("ProvisionedWriteCapacityAutoScalingUpdate");
        settings(own, resource(None, CapacityKind::Write), &mut changes)?;
        for index in structures(members, "GlobalSecondaryIndexUpdates") {
            let update = index.structure("ProvisionedWriteCapacityAutoScalingUpdate");
            settings(update, resource(index.text("IndexName"), CapacityKind::Write), &mut changes)?;
        }
        for replica in structures(members, "ReplicaUpdates") {
            regions.push(replica.text("RegionName").unwrap_or_default().to_owned());
            let update = replica.structure("ReplicaProvisionedReadCapacityAutoScalingUpdate");
            settings(update, resource(None, CapacityKind::Read), &mut changes)?;
            for index in structures(replica, "ReplicaGlobalSecondaryIndexUpdates") {
                let update = index.structure("ProvisionedReadCapacityAutoScalingUpdate");
                settings(update, resource(index.text("IndexName"), CapacityKind::Read), &mut changes)?;
            }
        }
        Ok(UpdateReplicaAutoScaling { table, changes, regions })
    }

    /// Returns the catalog changes to apply, in order. Fails if the request updates a replica in another region.
    pub fn changes(&self, owner: &Owner) -> Result<impl Iterator<Item = Change>, ApiError> {
        if let Some(other) = self.regions.iter().find(|region| **region != owner.region) {
            return Err(ApiError::Validation(format!(
                "The table has no replica in the region {other} that can be scaled from here. Send the request to that \
                 region"
            )));
        }
        Ok(self.changes.clone().into_iter().map(Change::Scaling))
    }

    /// Writes the response body, a `TableAutoScalingDescription`.
    pub fn render(&self, table: &TableDescription, catalog: &Catalog, owner: &Owner, out: &mut Vec<u8>) {
        render(table, catalog, owner, out);
    }
}

fn structures<'a>(members: Members<'a>, name: &str) -> impl Iterator<Item = Members<'a>> {
    members.list(name).unwrap_or_default().iter().filter_map(Members::of)
}

/// Converts an `AutoScalingSettingsUpdate` to scaling changes and appends them to `changes`.
fn settings(
    update: Option<Members<'_>>,
    resource: ScalingResource,
    changes: &mut Vec<ScalingChange>,
) -> Result<(), ApiError> {
    let Some(update) = update else { return Ok(()) };
    if update.flag("AutoScalingDisabled") == Some(true) {
        changes.push(ScalingChange::Deregister { resource });
        return Ok(());
    }
    changes.push(ScalingChange::Register {
        resource: resource.clone(),
        min: update.unsigned("MinimumUnits"),
        max: update.unsigned("MaximumUnits"),
        role_arn: update.text("AutoScalingRoleArn").map(str::to_owned),
        suspended: None,
        tags: BTreeMap::new(),
    });
    if let Some(policy) = update.structure("ScalingPolicyUpdate")
        && let Some(configuration) = policy.json("TargetTrackingScalingPolicyConfiguration")
    {
        let name = policy.text("PolicyName").unwrap_or(POLICY_NAME).to_owned();
        let tracking = policies::tracking(&FromJson::from_json(configuration))?;
        changes.push(ScalingChange::PutPolicy { resource, name, tracking });
    }
    Ok(())
}

fn render(table: &TableDescription, catalog: &Catalog, owner: &Owner, out: &mut Vec<u8>) {
    let mut body = Object::begin(out);
    let mut object = Object::begin(body.member("TableAutoScalingDescription"));
    render::string(&table.name, object.member("TableName"));
    render::string(table.status.name(), object.member("TableStatus"));
    let mut replicas = List::begin(object.member("Replicas"));
    let mut replica = Object::begin(replicas.element());
    render::string(&owner.region, replica.member("RegionName"));
    let mut indexes = List::begin(replica.member("GlobalSecondaryIndexes"));
    for index in table.global_indexes.iter().filter(|index| index.vector.is_none()) {
        let mut object = Object::begin(indexes.element());
        render::string(&index.name, object.member("IndexName"));
        render::string(index_status(table.status, index.status).0, object.member("IndexStatus"));
        for (capacity_kind, name) in [
            (CapacityKind::Read, "ProvisionedReadCapacityAutoScalingSettings"),
            (CapacityKind::Write, "ProvisionedWriteCapacityAutoScalingSettings"),
        ] {
            let resource =
                ScalingResource { table: table.name.clone(), index: Some(index.name.clone()), capacity_kind };
            write_settings(&resource, catalog, owner, object.member(name));
        }
        object.end();
    }
    indexes.end();
    for (capacity_kind, name) in [
        (CapacityKind::Read, "ReplicaProvisionedReadCapacityAutoScalingSettings"),
        (CapacityKind::Write, "ReplicaProvisionedWriteCapacityAutoScalingSettings"),
    ] {
        let resource = ScalingResource { table: table.name.clone(), index: None, capacity_kind };
        write_settings(&resource, catalog, owner, replica.member(name));
    }
    render::string("ACTIVE", replica.member("ReplicaStatus"));
    replica.end();
    for (_, other) in
        catalog.regions().replicas(table.id).into_iter().flat_map(|global| global_tables::others(global, owner))
    {
        let mut replica = Object::begin(replicas.element());
        render::string(&other.region, replica.member("RegionName"));
        render::string(global_tables::status(other).0, replica.member("ReplicaStatus"));
        replica.end();
    }
    replicas.end();
    object.end();
    body.end();
}

/// Writes the `AutoScalingSettingsDescription` of one scalable resource.
fn write_settings(resource: &ScalingResource, catalog: &Catalog, owner: &Owner, out: &mut Vec<u8>) {
    let mut object = Object::begin(out);
    let Some(target) = catalog.scalable_target(resource) else {
        render::flag(true, object.member("AutoScalingDisabled"));
        object.end();
        return;
    };
    render::integer(target.min, object.member("MinimumUnits"));
    render::integer(target.max, object.member("MaximumUnits"));
    render::flag(false, object.member("AutoScalingDisabled"));
    render::string(&role_arn(target, owner), object.member("AutoScalingRoleArn"));
    let mut list = List::begin(object.member("ScalingPolicies"));
    for (name, policy) in &target.policies {
        let mut object = Object::begin(list.element());
        render::string(name, object.member("PolicyName"));
        let configuration = policies::configuration(&policy.tracking, None);
        configuration.write_member("TargetTrackingScalingPolicyConfiguration", &mut object);
        object.end();
    }
    list.end();
    object.end();
}
