//! The DescribeStream operation.

use super::{SHARD_ID, STREAM, StreamReference, label_text, last_shard_up_to, read_shard_id, view_name};
use crate::api::{error_table::ApiError, operation::key_json::key_schema};
use stator_aws::{
    arn::Owner,
    reader::{self, Member, Shape, StringRule, Structure},
    render::{self, List, Object},
};
use stator_catalog::{StreamDescription, StreamStatus, TableDescription};
use stator_changelog::{Shard, ShardId};
use stator_commands::streams::DescribeShards;
use std::collections::BTreeSet;

const LIMIT_MAX: u64 = 100;

static SHARD_FILTER: Structure = Structure {
    name: "ShardFilter",
    members: &[
        Member::optional("Type", &Shape::String(StringRule::Enum(&["CHILD_SHARDS"]))),
        Member::optional("ShardId", &SHARD_ID),
    ],
};

static INPUT: Structure = Structure {
    name: "DescribeStreamInput",
    members: &[
        STREAM,
        Member::optional("Limit", &Shape::Integer { min: Some(1), max: Some(LIMIT_MAX as i64) }),
        Member::optional("ExclusiveStartShardId", &SHARD_ID),
        Member::optional("ShardFilter", &Shape::Structure(&SHARD_FILTER)),
    ],
};

/// A validated DescribeStream request.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeStream {
    /// The stream to describe (`StreamArn`).
    pub stream: StreamReference,
    limit: u64,
    after: Option<ShardId>,
    /// If set, only the children of this shard are listed (`ShardFilter`).
    pub children_of: Option<ShardId>,
}

impl DescribeStream {
    /// Parses and validates a DescribeStream request body.
    pub fn parse(body: &[u8]) -> Result<DescribeStream, ApiError> {
        let request = reader::read(body, &INPUT)?;
        let members = request.members();
        let stream = StreamReference::read(members)?;
        let children_of = match members.structure("ShardFilter") {
            None => None,
            Some(filter) if filter.has("Type") && filter.has("ShardId") => Some(read_shard_id(filter)?),
            Some(_) => return Err(ApiError::validation("ShardFilter needs Type and ShardId")),
        };
        Ok(DescribeStream {
            stream,
            limit: members.unsigned("Limit").unwrap_or(LIMIT_MAX),
            after: members.text("ExclusiveStartShardId").and_then(last_shard_up_to),
            children_of,
        })
    }

    /// Returns the command to send to each partition. It requests one shard more than the limit, to detect a further
    /// page.
    pub fn command(&self, stream: &StreamDescription) -> DescribeShards {
        let after = self.after.max(self.children_of);
        DescribeShards { stream: stream.label, after, shards_max: self.limit + 1 }
    }

    /// Writes the response body. `shards` holds the shards that all partitions returned, in any order.
    pub fn render(
        &self,
        (table, stream): (&TableDescription, &StreamDescription),
        owner: &Owner,
        mut shards: Vec<Shard>,
        out: &mut Vec<u8>,
    ) {
        // A child shard's id is greater than its parent's, so sorting by id lists parents first.
        shards.sort_unstable_by_key(|shard| shard.id);
        // One source of a merge may have answered before the merge, and their successor after it.
        let mut unfinished = BTreeSet::new();
        shards.retain(|shard| {
            let is_early = shard.parent.is_some_and(|parent| unfinished.contains(&parent));
            if is_early || shard.closed.is_none() {
                unfinished.insert(shard.id);
            }
            !is_early && Some(shard.id) > self.after && self.children_of.is_none_or(|id| shard.parent == Some(id))
        });
        let more = shards.len() as u64 > self.limit;
        shards.truncate(self.limit as usize);
        let mut body = Object::begin(out);
        let mut object = Object::begin(body.member("StreamDescription"));
        let label = label_text(stream.label);
        render::string(&owner.stream_arn(&table.name, &label), object.member("StreamArn"));
        render::string(&label, object.member("StreamLabel"));
        render::string(status_name(stream.status), object.member("StreamStatus"));
        render::string(view_name(stream.view), object.member("StreamViewType"));
        render::seconds(stream.label.0, object.member("CreationRequestDateTime"));
        render::string(&table.name, object.member("TableName"));
        key_schema(&table.key.hash, table.key.range.as_ref(), object.member("KeySchema"));
        let mut list = List::begin(object.member("Shards"));
        for shard in &shards {
            render_shard(shard, list.element());
        }
        list.end();
        if let Some(last) = shards.last().filter(|_| more) {
            render::string(&last.id.to_string(), object.member("LastEvaluatedShardId"));
        }
        object.end();
        body.end();
    }
}

fn render_shard(shard: &Shard, out: &mut Vec<u8>) {
    let mut object = Object::begin(out);
    render::string(&shard.id.to_string(), object.member("ShardId"));
    let mut range = Object::begin(object.member("SequenceNumberRange"));
    render::string(&shard.starting.to_string(), range.member("StartingSequenceNumber"));
    if let Some(ending) = shard.ending_sequence_number() {
        render::string(&ending.to_string(), range.member("EndingSequenceNumber"));
    }
    range.end();
    if let Some(parent) = shard.parent {
        render::string(&parent.to_string(), object.member("ParentShardId"));
    }
    object.end();
}

fn status_name(status: StreamStatus) -> &'static str {
    match status {
        StreamStatus::Enabling => "ENABLING",
        StreamStatus::Enabled => "ENABLED",
        StreamStatus::Disabling => "DISABLING",
        StreamStatus::Disabled { .. } => "DISABLED",
    }
}
