//! UpdateTimeToLive and DescribeTimeToLive.

use crate::api::{
    ApiError,
    operation::{TableReference, model},
};
use stator_aws::{
    reader::{self, Member, Shape, StringRule, Structure},
    render::{self, Object},
};
use stator_catalog::{Change, TableDescription, TimeToLiveStatus};

const SPECIFICATION_MEMBERS: &Structure = &Structure {
    name: "TimeToLiveSpecification",
    members: &[
        Member::required("Enabled", &Shape::Boolean),
        Member::required("AttributeName", &Shape::String(StringRule::Length(1, 255))),
    ],
};

static UPDATE_INPUT: Structure = Structure {
    name: "UpdateTimeToLiveInput",
    members: &[
        model::TABLE_NAME,
        Member::required("TimeToLiveSpecification", &Shape::Structure(SPECIFICATION_MEMBERS)),
    ],
};

static DESCRIBE_INPUT: Structure = Structure { name: "DescribeTimeToLiveInput", members: &[model::TABLE_NAME] };

/// A validated UpdateTimeToLive request.
#[derive(Clone, PartialEq, Debug)]
pub struct UpdateTimeToLive {
    /// The table to update (`TableName`).
    pub table: TableReference,
    attribute: String,
    enabled: bool,
}

impl UpdateTimeToLive {
    /// Parses and validates an UpdateTimeToLive request body.
    pub fn parse(body: &[u8]) -> Result<UpdateTimeToLive, ApiError> {
        let request = reader::read_named(body, &UPDATE_INPUT)?;
        let members = request.members();
        let specification = members.structure("TimeToLiveSpecification");
        Ok(UpdateTimeToLive {
            table: TableReference::read(members)?,
            attribute: specification.and_then(|given| given.text("AttributeName")).unwrap_or_default().to_owned(),
            enabled: specification.and_then(|given| given.flag("Enabled")).unwrap_or_default(),
        })
    }

    /// Returns the catalog change that enables or disables time to live.
    pub fn change(&self) -> Change {
        Change::ChangeTimeToLive {
            table: self.table.name.clone(),
            attribute: self.attribute.clone(),
            enabled: self.enabled,
            at_any_time: false,
        }
    }

    /// Writes the response body, which echoes the request's `TimeToLiveSpecification`.
    pub fn render(&self, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        let mut specification = Object::begin(body.member("TimeToLiveSpecification"));
        render::flag(self.enabled, specification.member("Enabled"));
        render::string(&self.attribute, specification.member("AttributeName"));
        specification.end();
        body.end();
    }
}

/// A validated DescribeTimeToLive request.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeTimeToLive {
    /// The table to describe (`TableName`).
    pub table: TableReference,
}

impl DescribeTimeToLive {
    /// Parses and validates a DescribeTimeToLive request body.
    pub fn parse(body: &[u8]) -> Result<DescribeTimeToLive, ApiError> {
        let request = reader::read_named(body, &DESCRIBE_INPUT)?;
        Ok(DescribeTimeToLive { table: TableReference::read(request.members())? })
    }

    /// Writes the response body with the time to live status of `table`.
    pub fn render(&self, table: &TableDescription, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        let mut description = Object::begin(body.member("TimeToLiveDescription"));
        let known = table.time_to_live.as_ref();
        let status = known.map_or(TimeToLiveStatus::Disabled, |known| known.status);
        render::string(status.name(), description.member("TimeToLiveStatus"));
        // Once time to live is disabled, the former attribute name is not reported.
        if let Some(known) = known.filter(|known| known.status != TimeToLiveStatus::Disabled) {
            render::string(&known.attribute, description.member("AttributeName"));
        }
        description.end();
        body.end();
    }
}
