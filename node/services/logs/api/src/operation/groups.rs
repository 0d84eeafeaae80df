//! Log groups: DescribeLogGroups, CreateLogGroup, DeleteLogGroup, PutRetentionPolicy and DeleteRetentionPolicy.

use crate::{
    Group,
    error_table::LogsError,
    names::{self, GROUP, GROUP_NAME_REQUIRED, GROUP_PART, IDENTIFIER, NEXT_TOKEN},
};
use serde_json::{Value, json};
use stator_dynamodb_api::{
    arn::Owner,
    reader::{self, Member, Shape, StringRule, Structure},
};

/// The allowed values of `retentionInDays`.
pub const RETENTION_DAYS: [u32; 22] =
    [1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731, 1096, 1827, 2192, 2557, 2922, 3288, 3653];

static CLASS: Shape = Shape::String(StringRule::Enum(&["STANDARD", "INFREQUENT_ACCESS", "DELIVERY", "ESSENTIALS"]));
pub(super) static PAGE: Shape = Shape::Integer { min: Some(1), max: Some(50) };
/// The maximum and default number of groups or streams in a response.
pub(super) const PAGE_MAX: usize = 50;

static DESCRIBE: Structure = Structure {
    name: "DescribeLogGroupsRequest",
    members: &[
        Member::not_yet("accountIdentifiers"),
        Member::optional("logGroupNamePrefix", &GROUP),
        Member::optional("logGroupNamePattern", &GROUP_PART),
        NEXT_TOKEN,
        Member::optional("limit", &PAGE),
        Member::optional("includeLinkedAccounts", &Shape::Boolean),
        Member::optional("logGroupClass", &CLASS),
        Member::optional("logGroupIdentifiers", &Shape::List { of: &IDENTIFIER, min: 1, max: 50 }),
    ],
};

static CREATE: Structure = Structure {
    name: "CreateLogGroupRequest",
    members: &[
        GROUP_NAME_REQUIRED,
        Member::not_yet("kmsKeyId"),
        Member::not_yet("tags"),
        Member::optional("logGroupClass", &CLASS),
        Member::optional("deletionProtectionEnabled", &Shape::Boolean),
    ],
};

static REFERENCE: Structure = Structure { name: "DeleteLogGroupRequest", members: &[GROUP_NAME_REQUIRED] };

static RETENTION: Structure = Structure {
    name: "PutRetentionPolicyRequest",
    members: &[GROUP_NAME_REQUIRED, Member::required("retentionInDays", &Shape::Integer { min: None, max: None })],
};

/// A validated DescribeLogGroups request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribeLogGroups {
    prefix: Option<String>,
    pattern: Option<String>,
    identifiers: Option<Vec<String>>,
    is_standard_class: bool,
    /// The last group name of the previous page (`nextToken`).
    after: Option<String>,
    limit: usize,
}

impl DescribeLogGroups {
    /// Parses and validates the request body.
    pub fn parse(body: &[u8]) -> Result<DescribeLogGroups, LogsError> {
        let request = reader::read(body, &DESCRIBE)?;
        let members = request.members();
        let own = |name: &str| members.text(name).map(str::to_owned);
        let (prefix, pattern) = (own("logGroupNamePrefix"), own("logGroupNamePattern"));
        let identifiers = members.list("logGroupIdentifiers").map(|list| {
            list.iter().filter_map(|json| json.as_str()).map(|text| names::group_name_of(text).to_owned()).collect()
        });
        if prefix.is_some() && pattern.is_some() {
            return Err(LogsError::invalid(
                "LogGroup name prefix and LogGroup name pattern are mutually exclusive parameters.",
            ));
        }
        if identifiers.is_some() && (prefix.is_some() || pattern.is_some()) {
            return Err(LogsError::invalid(
                "logGroupIdentifiers and a prefix or a pattern of names are mutually exclusive parameters.",
            ));
        }
        Ok(DescribeLogGroups {
            prefix,
            pattern,
            identifiers,
            is_standard_class: members.text("logGroupClass").is_none_or(|class| class == "STANDARD"),
            after: own("nextToken"),
            limit: limit(members.unsigned("limit")),
        })
    }

    fn includes(&self, group: &Group) -> bool {
        self.is_standard_class
            && self.prefix.as_ref().is_none_or(|prefix| group.name.starts_with(prefix))
            && self.pattern.as_ref().is_none_or(|part| group.name.contains(part))
            && self.identifiers.as_ref().is_none_or(|names| names.contains(&group.name))
            && self.after.as_ref().is_none_or(|after| group.name > *after)
    }

    /// Builds the response body. `groups` must contain all log groups, sorted by name.
    pub fn reply(&self, groups: &[Group], owner: &Owner) -> Value {
        let mut page: Vec<&Group> = groups.iter().filter(|group| self.includes(group)).take(self.limit + 1).collect();
        let more = page.len() > self.limit;
        page.truncate(self.limit);
        let entries: Vec<Value> = page.iter().map(|group| group_json(group, owner)).collect();
        let mut body = json!({ "logGroups": entries });
        if let (true, Some(last)) = (more, page.last()) {
            body["nextToken"] = last.name.clone().into();
        }
        body
    }
}

pub(super) fn limit(requested: Option<u64>) -> usize {
    requested.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(PAGE_MAX).min(PAGE_MAX)
}

/// Returns the ARN of a log group, without the `:*` suffix that stands for its streams.
pub(super) fn group_arn(name: &str, owner: &Owner) -> String {
    format!("arn:aws:logs:{}:{}:log-group:{name}", owner.region, owner.account_id)
}

fn group_json(group: &Group, owner: &Owner) -> Value {
    let arn = group_arn(&group.name, owner);
    let mut description = json!({
        "logGroupName": group.name,
        "creationTime": group.created_ms,
        "metricFilterCount": 0,
        "arn": format!("{arn}:*"),
        "logGroupArn": arn,
        "logGroupClass": "STANDARD",
        "deletionProtectionEnabled": false,
    });
    if let Some(days) = group.retention_days {
        description["retentionInDays"] = days.into();
    }
    description
}

/// A validated CreateLogGroup request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateLogGroup {
    /// The name of the group to create (`logGroupName`).
    pub group: String,
}

impl CreateLogGroup {
    /// Parses and validates the request body.
    pub fn parse(body: &[u8]) -> Result<CreateLogGroup, LogsError> {
        let request = reader::read(body, &CREATE)?;
        let members = request.members();
        if let Some(class) = members.text("logGroupClass").filter(|class| *class != "STANDARD") {
            return Err(LogsError::invalid(format!("The log group class {class} is not supported yet")));
        }
        if members.flag("deletionProtectionEnabled") == Some(true) {
            return Err(LogsError::invalid("The parameter deletionProtectionEnabled is not supported yet"));
        }
        Ok(CreateLogGroup { group: members.text("logGroupName").unwrap_or_default().to_owned() })
    }
}

/// A validated DeleteLogGroup or DeleteRetentionPolicy request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupReference {
    /// The name of the log group (`logGroupName`).
    pub group: String,
}

impl GroupReference {
    /// Parses and validates the request body.
    pub fn parse(body: &[u8]) -> Result<GroupReference, LogsError> {
        let request = reader::read(body, &REFERENCE)?;
        Ok(GroupReference { group: request.members().text("logGroupName").unwrap_or_default().to_owned() })
    }
}

/// A validated PutRetentionPolicy request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PutRetentionPolicy {
    /// The name of the log group (`logGroupName`).
    pub group: String,
    /// The retention period (`retentionInDays`), which is one of [`RETENTION_DAYS`].
    pub days: u32,
}

impl PutRetentionPolicy {
    /// Parses and validates the request body.
    pub fn parse(body: &[u8]) -> Result<PutRetentionPolicy, LogsError> {
        let request = reader::read(body, &RETENTION)?;
        let members = request.members();
        let requested = members.integer("retentionInDays").unwrap_or_default();
        let days = RETENTION_DAYS.into_iter().find(|days| i64::from(*days) == requested).ok_or_else(|| {
            LogsError::invalid(format!(
                "1 validation error detected: Value '{requested}' at 'retentionInDays' failed to satisfy constraint: Member must \
                 satisfy enum value set: {RETENTION_DAYS:?}"
            ))
        })?;
        Ok(PutRetentionPolicy { group: members.text("logGroupName").unwrap_or_default().to_owned(), days })
    }
}
