//! Application Auto Scaling: scalable targets with their policies and activities. Unlike the state of other services,
//! they are built into the catalog, because global tables replicate them as part of a table's settings.
//!
//! Sources: Amazon DynamoDB Developer Guide, "Managing throughput capacity automatically with DynamoDB auto scaling";
//! Application Auto Scaling User Guide, "Target tracking scaling policies".

use crate::descriptions::table::CapacityKind;
use serde::{Deserialize, Serialize};
use stator_item::TableId;
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of scaling activities kept per scalable target.
pub const SCALING_ACTIVITIES_MAX: usize = 50;
/// Maximum number of scaling policies per scalable target.
pub const SCALING_POLICIES_MAX: usize = 50;

/// Identifies the read or write capacity of a table or global index by name, like the API's `ResourceId` and
/// `ScalableDimension`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ScalingResource {
    /// The table name.
    pub table: String,
    /// The name of a global index, or `None` for the table itself.
    pub index: Option<String>,
    /// Whether this is the read or the write capacity.
    pub capacity_kind: CapacityKind,
}

/// Identifies the read or write capacity of a table or global index by id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ScalableDimension {
    /// The table's id.
    pub table: TableId,
    /// The id of a global index, or `None` for the table itself.
    pub index: Option<TableId>,
    /// Whether this is the read or the write capacity.
    pub capacity_kind: CapacityKind,
}

impl ScalableDimension {
    /// Returns the id of the table or global index that this capacity belongs to.
    pub fn table_id(&self) -> TableId {
        self.index.unwrap_or(self.table)
    }
}

/// The kinds of auto scaling that are suspended for a target (`SuspendedState`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SuspendedState {
    /// Whether capacity decreases are suspended (`DynamicScalingInSuspended`).
    pub scaling_in: bool,
    /// Whether capacity increases are suspended (`DynamicScalingOutSuspended`).
    pub scaling_out: bool,
    /// Whether scheduled scaling is suspended (`ScheduledScalingSuspended`).
    pub scheduled: bool,
}

/// A capacity setting that Application Auto Scaling may change, with its limits and scaling policies.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ScalableTarget {
    /// The target's id. Ids are never reused, because the target's ARN is derived from the id.
    pub number: u64,
    /// The minimum capacity, in units.
    pub min: u64,
    /// The maximum capacity, in units.
    pub max: u64,
    /// The target's `RoleARN`, which is only stored and reported back.
    pub role_arn: Option<String>,
    /// The time at which the target was registered, in milliseconds since 1970.
    pub created_ms: u64,
    /// The kinds of scaling that are suspended.
    pub suspended: SuspendedState,
    /// Tag values by tag key.
    pub tags: BTreeMap<String, String>,
    /// The target's scaling policies, by name.
    pub policies: BTreeMap<String, ScalingPolicy>,
    /// The most recent scaling activities, oldest first.
    pub activities: VecDeque<ScalingActivity>,
    /// The time of the last capacity increase (scale-out), in milliseconds since 1970.
    pub last_out_ms: Option<u64>,
    /// The time of the last capacity decrease (scale-in), in milliseconds since 1970.
    pub last_in_ms: Option<u64>,
    /// The time of the last failed scaling attempt, in milliseconds since 1970.
    pub last_failed_ms: Option<u64>,
}

/// A `TargetTrackingScalingPolicyConfiguration`. Its metric is always the predefined one for the target's dimension.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct TargetTracking {
    /// The target utilisation: consumed units as a percentage of provisioned units, from 20 to 90.
    pub target_percent: f64,
    /// The minimum time between two capacity increases, in seconds.
    pub scale_out_cooldown: Option<u64>,
    /// The minimum time between any scaling and the next capacity decrease, in seconds.
    pub scale_in_cooldown: Option<u64>,
    /// Whether this policy never decreases the capacity.
    pub disable_scale_in: Option<bool>,
}

/// A target tracking policy.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ScalingPolicy {
    /// The policy's unique id.
    pub number: u64,
    /// The policy's creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The target utilisation and the cooldowns.
    pub tracking: TargetTracking,
}

/// The reason why auto scaling changed a capacity.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ScalingCause {
    /// The capacity was below the target's minimum.
    Minimum,
    /// The capacity was above the target's maximum.
    Maximum,
    /// Utilisation was above the named policy's target.
    High {
        /// The policy name.
        policy: String,
    },
    /// Utilisation was far below the named policy's target.
    Low {
        /// The policy name.
        policy: String,
    },
}

impl ScalingCause {
    /// Returns whether the cause leads to a capacity increase.
    pub fn is_scale_out(&self) -> bool {
        matches!(self, ScalingCause::Minimum | ScalingCause::High { .. })
    }
}

/// One attempt to scale a capacity.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ScalingActivity {
    /// The activity's unique id.
    pub number: u64,
    /// The reason for the attempt.
    pub cause: ScalingCause,
    /// The capacity before the attempt, in units.
    pub from: u64,
    /// The requested capacity, in units.
    pub to: u64,
    /// The time of the attempt, in milliseconds since 1970.
    pub at_ms: u64,
    /// The error message if the attempt failed, or `None` if the capacity was changed.
    pub failure: Option<String>,
}

impl ScalableTarget {
    /// Adds an activity, which starts a cooldown. Only the last [`SCALING_ACTIVITIES_MAX`] activities are kept.
    pub fn record(&mut self, activity: ScalingActivity) {
        let at_ms = Some(activity.at_ms);
        match (&activity.failure, activity.cause.is_scale_out()) {
            (Some(_), _) => self.last_failed_ms = at_ms,
            (None, true) => self.last_out_ms = at_ms,
            (None, false) => self.last_in_ms = at_ms,
        }
        if self.activities.len() >= SCALING_ACTIVITIES_MAX {
            self.activities.pop_front();
        }
        self.activities.push_back(activity);
    }
}

/// An Application Auto Scaling API request, or a capacity change that auto scaling has decided on.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ScalingChange {
    /// Creates or updates a scalable target. Fields that are `None` stay unchanged.
    Register {
        /// The capacity to manage.
        resource: ScalingResource,
        /// The minimum capacity, in units.
        min: Option<u64>,
        /// The maximum capacity, in units.
        max: Option<u64>,
        /// The target's `RoleARN`.
        role_arn: Option<String>,
        /// The kinds of scaling to suspend.
        suspended: Option<SuspendedState>,
        /// The target's tags. Used only when the target is created.
        tags: BTreeMap<String, String>,
    },
    /// Removes a scalable target and its policies.
    Deregister {
        /// The capacity that the target manages.
        resource: ScalingResource,
    },
    /// Creates or replaces a scaling policy.
    PutPolicy {
        /// The capacity that the policy manages.
        resource: ScalingResource,
        /// The policy name.
        name: String,
        /// The target utilisation and the cooldowns.
        tracking: TargetTracking,
    },
    /// Deletes a scaling policy.
    DeletePolicy {
        /// The capacity that the policy manages.
        resource: ScalingResource,
        /// The policy name.
        name: String,
    },
    /// Sets and removes tags of a scalable target.
    ChangeTags {
        /// The target's [`ScalableTarget::number`].
        target: u64,
        /// The tags to add or overwrite.
        set: BTreeMap<String, String>,
        /// The keys of the tags to remove.
        remove: Vec<String>,
    },
    /// Changes a capacity from `from` to `to` units. Ignored if the capacity is no longer `from`.
    Scale {
        /// The capacity to change.
        dimension: ScalableDimension,
        /// The expected current capacity, in units.
        from: u64,
        /// The new capacity, in units.
        to: u64,
        /// The reason for the change.
        cause: ScalingCause,
    },
}
