//! The operations on DAX parameter groups, their parameters, and subnet groups.

use super::{
    DaxFault, DeferredReply, GROUP_NAME, MAX_RESULTS, NEXT_TOKEN, PlanOutcome, TEXT, View, change, page, text, texts,
};
use crate::{
    error_table::ApiError,
    reader::{Member, Members, Shape, Structure},
};
use serde_json::{Value, json};
use stator_catalog::{DaxChange, DaxKind, DaxParameterGroup, DaxResource, DaxSubnetGroup, DaxUpdate};

const RECORD_TTL: &str = "record-ttl-millis";
const QUERY_TTL: &str = "query-ttl-millis";
const DEFAULT_TTL_MS: u32 = 300_000;

const PARAMETER_GROUP_NAME: Member = Member::required("ParameterGroupName", &GROUP_NAME);
const SUBNET_GROUP_NAME: Member = Member::required("SubnetGroupName", &GROUP_NAME);
const DESCRIPTION: Member = Member::optional("Description", &TEXT);
static NAMES: Shape = Shape::List { of: &GROUP_NAME, min: 0, max: 100 };
/// A list of subnet ids: at least 1 and at most 20, which is DAX's quota.
static SUBNETS: Shape = Shape::List { of: &GROUP_NAME, min: 1, max: 20 };
static NAME_VALUE: Structure = Structure {
    name: "ParameterNameValue",
    members: &[Member::optional("ParameterName", &TEXT), Member::optional("ParameterValue", &TEXT)],
};

pub(super) static CREATE_PARAMETER_GROUP: Structure =
    Structure { name: "CreateParameterGroupRequest", members: &[PARAMETER_GROUP_NAME, DESCRIPTION] };

pub(super) static UPDATE_PARAMETER_GROUP: Structure = Structure {
    name: "UpdateParameterGroupRequest",
    members: &[
        PARAMETER_GROUP_NAME,
        Member::required("ParameterNameValues", &Shape::List { of: &Shape::Structure(&NAME_VALUE), min: 0, max: 20 }),
    ],
};

pub(super) static DELETE_PARAMETER_GROUP: Structure =
    Structure { name: "DeleteParameterGroupRequest", members: &[PARAMETER_GROUP_NAME] };

pub(super) static DESCRIBE_PARAMETER_GROUPS: Structure = Structure {
    name: "DescribeParameterGroupsRequest",
    members: &[Member::optional("ParameterGroupNames", &NAMES), MAX_RESULTS, NEXT_TOKEN],
};

pub(super) static DESCRIBE_PARAMETERS: Structure = Structure {
    name: "DescribeParametersRequest",
    members: &[PARAMETER_GROUP_NAME, Member::optional("Source", &TEXT), MAX_RESULTS, NEXT_TOKEN],
};

pub(super) static DESCRIBE_DEFAULT_PARAMETERS: Structure =
    Structure { name: "DescribeDefaultParametersRequest", members: &[MAX_RESULTS, NEXT_TOKEN] };

pub(super) static CREATE_SUBNET_GROUP: Structure = Structure {
    name: "CreateSubnetGroupRequest",
    members: &[SUBNET_GROUP_NAME, DESCRIPTION, Member::required("SubnetIds", &SUBNETS)],
};

pub(super) static UPDATE_SUBNET_GROUP: Structure = Structure {
    name: "UpdateSubnetGroupRequest",
    members: &[SUBNET_GROUP_NAME, DESCRIPTION, Member::optional("SubnetIds", &SUBNETS)],
};

pub(super) static DELETE_SUBNET_GROUP: Structure =
    Structure { name: "DeleteSubnetGroupRequest", members: &[SUBNET_GROUP_NAME] };

pub(super) static DESCRIBE_SUBNET_GROUPS: Structure = Structure {
    name: "DescribeSubnetGroupsRequest",
    members: &[Member::optional("SubnetGroupNames", &NAMES), MAX_RESULTS, NEXT_TOKEN],
};

pub(super) fn create_parameter_group(members: Members<'_>, _: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let name = text(members, "ParameterGroupName");
    let resource = DaxResource::ParameterGroup(DaxParameterGroup {
        description: text(members, "Description"),
        record_ttl_ms: DEFAULT_TTL_MS,
        query_ttl_ms: DEFAULT_TTL_MS,
    });
    change(DaxChange::Create { name: name.clone(), resource }, DeferredReply::ParameterGroup(name))
}

pub(super) fn update_parameter_group(members: Members<'_>, _: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let (mut record_ttl_ms, mut query_ttl_ms) = (None, None);
    for given in members.list("ParameterNameValues").unwrap_or_default().iter().filter_map(Members::of) {
        let (name, value) = (text(given, "ParameterName"), text(given, "ParameterValue"));
        let parameter = match name.as_str() {
            RECORD_TTL => &mut record_ttl_ms,
            QUERY_TTL => &mut query_ttl_ms,
            _ => {
                let text = format!("Unknown parameter '{name}'. Valid parameters are {QUERY_TTL} and {RECORD_TTL}");
                return Err(ApiError::Validation(text).into());
            }
        };
        *parameter = Some(value.parse().map_err(|_| {
            ApiError::Validation(format!("{name} must be a whole number from 0 to {}, not '{value}'", u32::MAX))
        })?);
    }
    let name = text(members, "ParameterGroupName");
    let update = DaxUpdate::ParameterGroup { record_ttl_ms, query_ttl_ms };
    change(DaxChange::Update { name: name.clone(), update }, DeferredReply::ParameterGroup(name))
}

pub(super) fn delete_parameter_group(members: Members<'_>, _: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    delete(text(members, "ParameterGroupName"), DaxKind::ParameterGroup)
}

pub(super) fn describe_parameter_groups(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let all = view.resources().parameter_groups();
    let chosen = select_groups(all, texts(members, "ParameterGroupNames"), DaxKind::ParameterGroup)?;
    page(members, "ParameterGroups", chosen.into_iter().map(parameter_group_json).collect())
}

pub(super) fn describe_parameters(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let (_, group) = find_parameter_group(members.text("ParameterGroupName").unwrap_or_default(), view)?;
    // Users can set every parameter, so no parameter has a `Source` other than "user".
    let matches_source = members.text("Source").is_none_or(|source| source == "user");
    let parameters = if matches_source { parameters(group.record_ttl_ms, group.query_ttl_ms) } else { Vec::new() };
    page(members, "Parameters", parameters)
}

pub(super) fn describe_default_parameters(members: Members<'_>, _: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    page(members, "Parameters", parameters(DEFAULT_TTL_MS, DEFAULT_TTL_MS))
}

pub(super) fn parameter_group_reply(name: &str, view: &View<'_>) -> Result<Value, DaxFault> {
    Ok(json!({ "ParameterGroup": parameter_group_json(find_parameter_group(name, view)?) }))
}

fn find_parameter_group<'a>(name: &str, view: &View<'a>) -> Result<(&'a str, &'a DaxParameterGroup), DaxFault> {
    let found = view.resources().parameter_groups().find(|(known, _)| *known == name);
    found.ok_or_else(|| DaxFault::not_found(DaxKind::ParameterGroup, name))
}

fn parameter_group_json((name, group): (&str, &DaxParameterGroup)) -> Value {
    json!({ "ParameterGroupName": name, "Description": group.description })
}

fn parameters(record_ttl_ms: u32, query_ttl_ms: u32) -> Vec<Value> {
    let parameter = |name: &str, value: u32, description: &str| {
        json!({
            "ParameterName": name,
            "ParameterType": "DEFAULT",
            "ParameterValue": value.to_string(),
            "NodeTypeSpecificValues": [],
            "Description": description,
            "Source": "user",
            "DataType": "integer",
            "AllowedValues": "0-",
            "IsModifiable": "TRUE",
            "ChangeType": "IMMEDIATE",
        })
    };
    vec![
        parameter(QUERY_TTL, query_ttl_ms, "Duration in milliseconds for queries to remain cached"),
        parameter(
            RECORD_TTL,
            record_ttl_ms,
            "Duration in milliseconds for records to remain valid in cache (Default: 0 = infinite)",
        ),
    ]
}

pub(super) fn create_subnet_group(members: Members<'_>, _: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let name = text(members, "SubnetGroupName");
    let subnets = texts(members, "SubnetIds").unwrap_or_default();
    let resource = DaxResource::SubnetGroup(DaxSubnetGroup { description: text(members, "Description"), subnets });
    change(DaxChange::Create { name: name.clone(), resource }, DeferredReply::SubnetGroup(name))
}

pub(super) fn update_subnet_group(members: Members<'_>, _: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let name = text(members, "SubnetGroupName");
    let description = members.text("Description").map(str::to_owned);
    let update = DaxUpdate::SubnetGroup { description, subnets: texts(members, "SubnetIds") };
    change(DaxChange::Update { name: name.clone(), update }, DeferredReply::SubnetGroup(name))
}

pub(super) fn delete_subnet_group(members: Members<'_>, _: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    delete(text(members, "SubnetGroupName"), DaxKind::SubnetGroup)
}

pub(super) fn describe_subnet_groups(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let all = view.resources().subnet_groups();
    let chosen = select_groups(all, texts(members, "SubnetGroupNames"), DaxKind::SubnetGroup)?;
    page(members, "SubnetGroups", chosen.into_iter().map(subnet_group_json).collect())
}

pub(super) fn subnet_group_reply(name: &str, view: &View<'_>) -> Result<Value, DaxFault> {
    let found = view.resources().subnet_groups().find(|(known, _)| *known == name);
    let group = found.ok_or_else(|| DaxFault::not_found(DaxKind::SubnetGroup, name))?;
    Ok(json!({ "SubnetGroup": subnet_group_json(group) }))
}

fn subnet_group_json((name, group): (&str, &DaxSubnetGroup)) -> Value {
    let subnets: Vec<Value> = group.subnets.iter().map(|id| json!({ "SubnetIdentifier": id })).collect();
    json!({ "SubnetGroupName": name, "Description": group.description, "Subnets": subnets })
}

fn delete(name: String, kind: DaxKind) -> Result<PlanOutcome, DaxFault> {
    let reply = json!({ "DeletionMessage": format!("{name} has been deleted.") });
    change(DaxChange::Delete { name, kind }, DeferredReply::Deleted(reply))
}

/// Returns the groups listed in `names`, in that order, or all groups if no names are given.
fn select_groups<'a, T>(
    all: impl Iterator<Item = (&'a str, &'a T)>,
    names: Option<Vec<String>>,
    kind: DaxKind,
) -> Result<Vec<(&'a str, &'a T)>, DaxFault> {
    let all: Vec<(&str, &T)> = all.collect();
    let Some(names) = names.filter(|names| !names.is_empty()) else { return Ok(all) };
    let find = |name: &String| all.iter().find(|(known, _)| known == name).copied();
    names.iter().map(|name| find(name).ok_or_else(|| DaxFault::not_found(kind, name))).collect()
}
