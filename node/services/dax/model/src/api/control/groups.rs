//! The operations on DAX parameter groups, their parameters, and subnet groups.

use super::{DaxFault, PlanResult, View, change, page, reply};
use crate::{
    api::generated::*,
    state::{DaxChange, DaxKind, DaxParameterGroup, DaxResource, DaxSubnetGroup, DaxUpdate},
};

const RECORD_TTL: &str = "record-ttl-millis";
const QUERY_TTL: &str = "query-ttl-millis";
const DEFAULT_TTL_MS: u32 = 300_000;

pub(super) fn create_parameter_group(input: CreateParameterGroupRequest) -> PlanResult {
    let name = input.parameter_group_name;
    let resource = DaxResource::ParameterGroup(DaxParameterGroup {
        description: input.description.unwrap_or_default(),
        record_ttl_ms: DEFAULT_TTL_MS,
        query_ttl_ms: DEFAULT_TTL_MS,
    });
    change(DaxChange::Create { name: name.clone(), resource }, move |view| {
        Ok(CreateParameterGroupResponse { parameter_group: Some(parameter_group(&name, view)?) })
    })
}

pub(super) fn update_parameter_group(input: UpdateParameterGroupRequest) -> PlanResult {
    let (mut record_ttl_ms, mut query_ttl_ms) = (None, None);
    for given in input.parameter_name_values {
        let (name, value) = (given.parameter_name.unwrap_or_default(), given.parameter_value.unwrap_or_default());
        let parameter = match name.as_str() {
            RECORD_TTL => &mut record_ttl_ms,
            QUERY_TTL => &mut query_ttl_ms,
            _ => {
                let text = format!("Unknown parameter '{name}'. Valid parameters are {QUERY_TTL} and {RECORD_TTL}");
                return Err(DaxFault::invalid(text));
            }
        };
        *parameter = Some(value.parse().map_err(|_| {
            DaxFault::invalid(format!("{name} must be a whole number from 0 to {}, not '{value}'", u32::MAX))
        })?);
    }
    let (name, update) = (input.parameter_group_name, DaxUpdate::ParameterGroup { record_ttl_ms, query_ttl_ms });
    change(DaxChange::Update { name: name.clone(), update }, move |view| {
        Ok(UpdateParameterGroupResponse { parameter_group: Some(parameter_group(&name, view)?) })
    })
}

pub(super) fn delete_parameter_group(input: DeleteParameterGroupRequest) -> PlanResult {
    let name = input.parameter_group_name;
    let response = DeleteParameterGroupResponse { deletion_message: Some(format!("{name} has been deleted.")) };
    change(DaxChange::Delete { name, kind: DaxKind::ParameterGroup }, |_| Ok(response))
}

pub(super) fn describe_parameter_groups(input: DescribeParameterGroupsRequest, view: &View<'_>) -> PlanResult {
    let names = requested_or_all(input.parameter_group_names, view.resources().parameter_groups());
    let all = names.iter().map(|name| parameter_group(name, view)).collect::<Result<Vec<_>, _>>()?;
    let (groups, next_token) = page(input.next_token, input.max_results)?.select(all);
    reply(DescribeParameterGroupsResponse { parameter_groups: Some(groups), next_token })
}

pub(super) fn describe_parameters(input: DescribeParametersRequest, view: &View<'_>) -> PlanResult {
    let group = find(view.resources().parameter_groups(), DaxKind::ParameterGroup, &input.parameter_group_name)?;
    // Users can set every parameter, so no parameter has a `Source` other than "user".
    let matches_source = input.source.is_none_or(|source| source == "user");
    let all = if matches_source { parameters(group.record_ttl_ms, group.query_ttl_ms) } else { Vec::new() };
    let (parameters, next_token) = page(input.next_token, input.max_results)?.select(all);
    reply(DescribeParametersResponse { parameters: Some(parameters), next_token })
}

pub(super) fn describe_default_parameters(input: DescribeDefaultParametersRequest) -> PlanResult {
    let all = parameters(DEFAULT_TTL_MS, DEFAULT_TTL_MS);
    let (parameters, next_token) = page(input.next_token, input.max_results)?.select(all);
    reply(DescribeDefaultParametersResponse { parameters: Some(parameters), next_token })
}

fn parameter_group(name: &str, view: &View<'_>) -> Result<ParameterGroup, DaxFault> {
    let group = find(view.resources().parameter_groups(), DaxKind::ParameterGroup, name)?;
    Ok(ParameterGroup { parameter_group_name: Some(name.into()), description: Some(group.description.clone()) })
}

fn parameters(record_ttl_ms: u32, query_ttl_ms: u32) -> Vec<Parameter> {
    let parameter = |name: &str, value: u32, description: &str| Parameter {
        parameter_name: Some(name.into()),
        parameter_type: Some("DEFAULT".into()),
        parameter_value: Some(value.to_string()),
        node_type_specific_values: Some(Vec::new()),
        description: Some(description.into()),
        source: Some("user".into()),
        data_type: Some("integer".into()),
        allowed_values: Some("0-".into()),
        is_modifiable: Some("TRUE".into()),
        change_type: Some("IMMEDIATE".into()),
    };
    let query = "Duration in milliseconds for queries to remain cached";
    let record = "Duration in milliseconds for records to remain valid in cache (Default: 0 = infinite)";
    vec![parameter(QUERY_TTL, query_ttl_ms, query), parameter(RECORD_TTL, record_ttl_ms, record)]
}

pub(super) fn create_subnet_group(input: CreateSubnetGroupRequest) -> PlanResult {
    let (name, description) = (input.subnet_group_name, input.description.unwrap_or_default());
    let resource = DaxResource::SubnetGroup(DaxSubnetGroup { description, subnets: input.subnet_ids });
    change(DaxChange::Create { name: name.clone(), resource }, move |view| {
        Ok(CreateSubnetGroupResponse { subnet_group: Some(subnet_group(&name, view)?) })
    })
}

pub(super) fn update_subnet_group(input: UpdateSubnetGroupRequest) -> PlanResult {
    let name = input.subnet_group_name;
    let update = DaxUpdate::SubnetGroup { description: input.description, subnets: input.subnet_ids };
    change(DaxChange::Update { name: name.clone(), update }, move |view| {
        Ok(UpdateSubnetGroupResponse { subnet_group: Some(subnet_group(&name, view)?) })
    })
}

pub(super) fn delete_subnet_group(input: DeleteSubnetGroupRequest) -> PlanResult {
    let name = input.subnet_group_name;
    let response = DeleteSubnetGroupResponse { deletion_message: Some(format!("{name} has been deleted.")) };
    change(DaxChange::Delete { name, kind: DaxKind::SubnetGroup }, |_| Ok(response))
}

pub(super) fn describe_subnet_groups(input: DescribeSubnetGroupsRequest, view: &View<'_>) -> PlanResult {
    let names = requested_or_all(input.subnet_group_names, view.resources().subnet_groups());
    let all = names.iter().map(|name| subnet_group(name, view)).collect::<Result<Vec<_>, _>>()?;
    let (groups, next_token) = page(input.next_token, input.max_results)?.select(all);
    reply(DescribeSubnetGroupsResponse { subnet_groups: Some(groups), next_token })
}

fn subnet_group(name: &str, view: &View<'_>) -> Result<SubnetGroup, DaxFault> {
    let group = find(view.resources().subnet_groups(), DaxKind::SubnetGroup, name)?;
    Ok(SubnetGroup {
        subnet_group_name: Some(name.into()),
        description: Some(group.description.clone()),
        subnets: Some(group.subnets.iter().map(|id| Subnet { subnet_identifier: Some(id.clone()) }).collect()),
    })
}

/// Returns the group names of a request, or the names of all groups if the request has none.
fn requested_or_all<'a, T>(requested: Option<Vec<String>>, all: impl Iterator<Item = (&'a str, T)>) -> Vec<String> {
    requested.filter(|names| !names.is_empty()).unwrap_or_else(|| all.map(|(name, _)| name.to_owned()).collect())
}

fn find<'a, T>(mut all: impl Iterator<Item = (&'a str, T)>, kind: DaxKind, name: &str) -> Result<T, DaxFault> {
    all.find_map(|(known, group)| (known == name).then_some(group)).ok_or_else(|| DaxFault::not_found(kind, name))
}
