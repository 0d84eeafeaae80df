//! TagResource, UntagResource and ListTagsOfResource, for tables.

use crate::{
    api::{
        ApiError,
        operation::{TableReference, model},
    },
    control::table_members,
};
use stator_aws::{
    reader::{self, Member, Shape, StringRule, Structure},
    render::{self, List, Object},
    tags::TagChange,
};
use stator_catalog::{Change, TableDescription};
use stator_policy::Keys;

static TAG_INPUT: Structure = Structure {
    name: "TagResourceInput",
    members: &[model::RESOURCE_ARN, Member::required("Tags", &table_members::TAGS)],
};

static UNTAG_INPUT: Structure = Structure {
    name: "UntagResourceInput",
    members: &[
        model::RESOURCE_ARN,
        Member::required("TagKeys", &Shape::list(&Shape::String(StringRule::Length(1, 128)))),
    ],
};

static LIST_INPUT: Structure = Structure {
    name: "ListTagsOfResourceInput",
    members: &[model::RESOURCE_ARN, Member::optional("NextToken", &Shape::TEXT)],
};

/// A validated TagResource or UntagResource request. The response body is empty.
#[derive(Clone, PartialEq, Debug)]
pub struct ChangeTags {
    /// The table, given as an ARN. The caller must check its region and account.
    pub table: TableReference,
    tags: TagChange,
}

impl ChangeTags {
    /// Parses and validates a TagResource request body.
    pub fn parse_tag(body: &[u8]) -> Result<ChangeTags, ApiError> {
        let request = reader::read(body, &TAG_INPUT)?;
        let members = request.members();
        let table = TableReference::read_resource(members)?;
        let set = table_members::tags(members)?;
        if set.is_empty() {
            return Err(ApiError::validation("Atleast one Tag needs to be provided as Input."));
        }
        Ok(ChangeTags { table, tags: TagChange::tag(set) })
    }

    /// Parses and validates an UntagResource request body.
    pub fn parse_untag(body: &[u8]) -> Result<ChangeTags, ApiError> {
        let request = reader::read(body, &UNTAG_INPUT)?;
        let members = request.members();
        let table = TableReference::read_resource(members)?;
        let keys = members.list("TagKeys").unwrap_or_default();
        let remove: Vec<String> = keys.iter().filter_map(|key| key.as_str()).map(str::to_owned).collect();
        if remove.is_empty() {
            return Err(ApiError::validation("Atleast one Tag Key needs to be provided as Input."));
        }
        Ok(ChangeTags { table, tags: TagChange::untag(remove) })
    }

    /// Returns the request's `aws:RequestTag` and `aws:TagKeys` condition keys.
    pub fn condition_keys(&self) -> Keys {
        let TagChange { set, remove } = &self.tags;
        if remove.is_empty() { Keys::tagging(set) } else { Keys::untagging(remove) }
    }

    /// Returns the catalog change that sets or removes the tags.
    pub fn change(self) -> Change {
        Change::ChangeTags { table: self.table.name, set: self.tags.set, remove: self.tags.remove }
    }
}

/// A validated ListTagsOfResource request. All tags of a table fit in one page, so the response never has a
/// `NextToken`.
#[derive(Clone, PartialEq, Debug)]
pub struct ListTags {
    /// The table whose tags are listed (`ResourceArn`).
    pub table: TableReference,
}

impl ListTags {
    /// Parses and validates a ListTagsOfResource request body. Rejects any `NextToken`.
    pub fn parse(body: &[u8]) -> Result<ListTags, ApiError> {
        let request = reader::read(body, &LIST_INPUT)?;
        let members = request.members();
        let table = TableReference::read_resource(members)?;
        if members.has("NextToken") {
            return table_members::invalid("NextToken was not issued by this operation");
        }
        Ok(ListTags { table })
    }

    /// Writes the response body with all tags of `table`.
    pub fn render(&self, table: &TableDescription, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        let mut list = List::begin(body.member("Tags"));
        for (key, value) in &table.tags {
            let mut tag = Object::begin(list.element());
            render::string(key, tag.member("Key"));
            render::string(value, tag.member("Value"));
            tag.end();
        }
        list.end();
        body.end();
    }
}
