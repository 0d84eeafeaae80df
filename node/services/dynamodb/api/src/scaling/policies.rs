//! PutScalingPolicy, DeleteScalingPolicy and DescribeScalingPolicies.

use super::{DIMENSION, DIMENSIONS, ListFilter, MAX_RESULTS, NAMESPACE, NEXT_TOKEN, RESOURCE_ID, TEXT_1600, naming};
use crate::arn::Owner;
use crate::error_table::ApiError;
use crate::operation::table_json::seconds;
use crate::reader::{self, Member, Members, Shape, StringRule, Structure};
use crate::render::{self, List, Object};
use stator_catalog::{CapacityKind, Catalog, Change, ScalingChange, ScalingPolicy, ScalingResource, TargetTracking};

const POLICY_NAME: Shape = Shape::String(StringRule::Length(1, 256));
const COOLDOWN: Shape = Shape::Integer { min: None, max: None };
/// Allowed range of `TargetValue`: the target utilization, in percent of the provisioned capacity.
const TARGET_PERCENT: std::ops::RangeInclusive<f64> = 20.0..=90.0;

static PREDEFINED_METRIC: Structure = Structure {
    name: "PredefinedMetricSpecification",
    members: &[
        Member::required(
            "PredefinedMetricType",
            &Shape::String(StringRule::Enum(&["DynamoDBReadCapacityUtilization", "DynamoDBWriteCapacityUtilization"])),
        ),
        Member::optional("ResourceLabel", &Shape::TEXT),
    ],
};

static TRACKING: Structure = Structure {
    name: "TargetTrackingScalingPolicyConfiguration",
    members: &[
        Member::required("TargetValue", &Shape::Double),
        Member::optional("PredefinedMetricSpecification", &Shape::Structure(&PREDEFINED_METRIC)),
        Member::not_yet("CustomizedMetricSpecification"),
        Member::optional("ScaleOutCooldown", &COOLDOWN),
        Member::optional("ScaleInCooldown", &COOLDOWN),
        Member::optional("DisableScaleIn", &Shape::Boolean),
    ],
};

static PUT_INPUT: Structure = Structure {
    name: "PutScalingPolicyRequest",
    members: &[
        Member::required("PolicyName", &POLICY_NAME),
        NAMESPACE,
        RESOURCE_ID,
        DIMENSION,
        Member::optional(
            "PolicyType",
            &Shape::String(StringRule::Enum(&["StepScaling", "TargetTrackingScaling", "PredictiveScaling"])),
        ),
        Member::not_yet("StepScalingPolicyConfiguration"),
        Member::optional("TargetTrackingScalingPolicyConfiguration", &Shape::Structure(&TRACKING)),
        Member::not_yet("PredictiveScalingPolicyConfiguration"),
    ],
};

static DELETE_INPUT: Structure = Structure {
    name: "DeleteScalingPolicyRequest",
    members: &[Member::required("PolicyName", &TEXT_1600), NAMESPACE, RESOURCE_ID, DIMENSION],
};

static DESCRIBE_INPUT: Structure = Structure {
    name: "DescribeScalingPoliciesRequest",
    members: &[
        Member::optional("PolicyNames", &Shape::List { of: &TEXT_1600, min: 0, max: 50 }),
        NAMESPACE,
        Member::optional("ResourceId", &TEXT_1600),
        Member::optional("ScalableDimension", &DIMENSIONS),
        MAX_RESULTS,
        NEXT_TOKEN,
    ],
};

/// A validated PutScalingPolicy request.
#[derive(Clone, PartialEq, Debug)]
pub struct PutScalingPolicy {
    resource: ScalingResource,
    name: String,
    tracking: TargetTracking,
}

impl PutScalingPolicy {
    /// Parses and validates a PutScalingPolicy request body. Only target tracking policies are accepted.
    pub fn parse(body: &[u8]) -> Result<PutScalingPolicy, ApiError> {
        let request = reader::read(body, &PUT_INPUT)?;
        let members = request.members();
        let resource = super::resource(members)?;
        let configuration = members.structure("TargetTrackingScalingPolicyConfiguration");
        let (Some("TargetTrackingScaling"), Some(configuration)) = (members.text("PolicyType"), configuration) else {
            return Err(ApiError::validation(
                "DynamoDB tables and indexes are scaled by policies of the type TargetTrackingScaling, with a \
                 TargetTrackingScalingPolicyConfiguration",
            ));
        };
        let metric = configuration.structure("PredefinedMetricSpecification");
        let metric = metric.and_then(|metric| metric.text("PredefinedMetricType"));
        if metric != Some(metric_of(resource.capacity_kind)) {
            return Err(ApiError::validation(format!(
                "The scalable dimension requires the predefined metric {}",
                metric_of(resource.capacity_kind)
            )));
        }
        let name = members.text("PolicyName").unwrap_or_default().to_owned();
        Ok(PutScalingPolicy { resource, name, tracking: tracking(configuration)? })
    }

    /// Returns the catalog change that creates or replaces the policy.
    pub fn change(&self) -> Change {
        let PutScalingPolicy { resource, name, tracking } = self.clone();
        Change::Scaling(ScalingChange::PutPolicy { resource, name, tracking })
    }

    /// Writes the response body. `catalog` must already include the change. Returns a not-found error if the policy has
    /// been deleted since.
    pub fn render(&self, catalog: &Catalog, owner: &Owner, out: &mut Vec<u8>) -> Result<(), ApiError> {
        let target = catalog.scalable_target(&self.resource);
        let policy = target.and_then(|target| target.policies.get(&self.name));
        let policy = policy.ok_or_else(|| ApiError::no_such_target(&self.resource))?;
        let mut body = Object::begin(out);
        let arn = naming::policy_arn(policy.number, &self.name, &self.resource, owner);
        render::string(&arn, body.member("PolicyARN"));
        no_alarms(&mut body);
        body.end();
        Ok(())
    }
}

/// Parses a target tracking configuration, for PutScalingPolicy and UpdateTableReplicaAutoScaling.
pub(crate) fn tracking(configuration: Members<'_>) -> Result<TargetTracking, ApiError> {
    let target_percent = configuration.number("TargetValue").unwrap_or_default();
    if !TARGET_PERCENT.contains(&target_percent) {
        return Err(ApiError::validation(format!(
            "Target value must be between {} and {} for DynamoDB utilization",
            TARGET_PERCENT.start(),
            TARGET_PERCENT.end()
        )));
    }
    let cooldown = |name: &str| match configuration.integer(name) {
        None => Ok(None),
        Some(seconds) => match u64::try_from(seconds) {
            Ok(seconds) => Ok(Some(seconds)),
            Err(_) => Err(ApiError::validation(format!("{name} must not be negative"))),
        },
    };
    Ok(TargetTracking {
        target_percent,
        scale_out_cooldown: cooldown("ScaleOutCooldown")?,
        scale_in_cooldown: cooldown("ScaleInCooldown")?,
        disable_scale_in: configuration.flag("DisableScaleIn"),
    })
}

fn metric_of(capacity_kind: CapacityKind) -> &'static str {
    match capacity_kind {
        CapacityKind::Read => "DynamoDBReadCapacityUtilization",
        CapacityKind::Write => "DynamoDBWriteCapacityUtilization",
    }
}

/// Writes an empty `Alarms` list. Stator monitors consumed capacity itself and creates no CloudWatch alarms.
fn no_alarms(out: &mut Object<'_>) {
    List::begin(out.member("Alarms")).end();
}

/// A validated DeleteScalingPolicy request.
#[derive(Clone, PartialEq, Debug)]
pub struct DeleteScalingPolicy {
    resource: ScalingResource,
    name: String,
}

impl DeleteScalingPolicy {
    /// Parses and validates a DeleteScalingPolicy request body.
    pub fn parse(body: &[u8]) -> Result<DeleteScalingPolicy, ApiError> {
        let request = reader::read(body, &DELETE_INPUT)?;
        let members = request.members();
        let name = members.text("PolicyName").unwrap_or_default().to_owned();
        Ok(DeleteScalingPolicy { resource: super::resource(members)?, name })
    }

    /// Returns the catalog change that deletes the policy.
    pub fn change(self) -> Change {
        Change::Scaling(ScalingChange::DeletePolicy { resource: self.resource, name: self.name })
    }
}

/// A validated DescribeScalingPolicies request.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeScalingPolicies {
    names: Vec<String>,
    filter: ListFilter,
}

impl DescribeScalingPolicies {
    /// Parses and validates a DescribeScalingPolicies request body.
    pub fn parse(body: &[u8]) -> Result<DescribeScalingPolicies, ApiError> {
        let request = reader::read(body, &DESCRIBE_INPUT)?;
        let members = request.members();
        let names = members.list("PolicyNames").unwrap_or_default();
        let names = names.iter().filter_map(|name| name.as_str()).map(str::to_owned).collect();
        let ids = members.text("ResourceId").map(str::to_owned).into_iter().collect();
        Ok(DescribeScalingPolicies { names, filter: ListFilter::read(members, ids)? })
    }

    /// Writes one page of the matching policies. `PolicyNames` may hold names or ARNs.
    pub fn render(&self, catalog: &Catalog, owner: &Owner, out: &mut Vec<u8>) {
        let all = catalog
            .scalable_targets()
            .filter_map(|(dimension, target)| Some((catalog.scaling_resource(&dimension)?, target)))
            .filter(|(resource, _)| self.filter.matches(resource))
            .flat_map(|(resource, target)| {
                target.policies.iter().map(move |(name, policy)| (resource.clone(), name, policy))
            })
            .filter(|(_, name, policy)| {
                self.names.is_empty()
                    || self
                        .names
                        .iter()
                        .any(|requested| requested == *name || requested.contains(&naming::uuid_of(policy, owner)))
            });
        let (page, next) = self.filter.page(all);
        let mut body = Object::begin(out);
        let mut list = List::begin(body.member("ScalingPolicies"));
        for (resource, name, policy) in page {
            write(&resource, (name, policy), owner, list.element());
        }
        list.end();
        if let Some(next) = next {
            render::string(&next, body.member("NextToken"));
        }
        body.end();
    }
}

fn write(resource: &ScalingResource, (name, policy): (&str, &ScalingPolicy), owner: &Owner, out: &mut Vec<u8>) {
    let mut object = Object::begin(out);
    render::string(&naming::policy_arn(policy.number, name, resource, owner), object.member("PolicyARN"));
    render::string(name, object.member("PolicyName"));
    naming::write(resource, &mut object);
    render::string("TargetTrackingScaling", object.member("PolicyType"));
    let mut tracking = Object::begin(object.member("TargetTrackingScalingPolicyConfiguration"));
    write_tracking(&policy.tracking, &mut tracking);
    let mut metric = Object::begin(tracking.member("PredefinedMetricSpecification"));
    render::string(metric_of(resource.capacity_kind), metric.member("PredefinedMetricType"));
    metric.end();
    tracking.end();
    no_alarms(&mut object);
    seconds(policy.created_ms, object.member("CreationTime"));
    object.end();
}

/// Writes a target tracking configuration. Optional members that the client did not set are omitted.
pub(crate) fn write_tracking(tracking: &TargetTracking, out: &mut Object<'_>) {
    render::number(tracking.target_percent, out.member("TargetValue"));
    for (name, seconds) in
        [("ScaleOutCooldown", tracking.scale_out_cooldown), ("ScaleInCooldown", tracking.scale_in_cooldown)]
    {
        if let Some(seconds) = seconds {
            render::integer(seconds, out.member(name));
        }
    }
    if let Some(disabled) = tracking.disable_scale_in {
        render::flag(disabled, out.member("DisableScaleIn"));
    }
}
