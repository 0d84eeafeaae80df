//! GetResources.

use super::{
    generated::{GetResourcesInput, GetResourcesOutput, ResourceTagMapping, Tag, TagFilter},
    invalid, read_token, write_token,
};
use stator_aws::{ErrorResponse, arn::Arn, tags::Tags};
use std::{collections::BTreeSet, ops::RangeInclusive};

const RESOURCES_PER_PAGE: RangeInclusive<usize> = 1..=100;
const TAGS_PER_PAGE: RangeInclusive<usize> = 100..=500;

/// A valid GetResources request, with the resources that it has found. A filter that is empty selects everything.
pub(crate) struct ResourcePage {
    pub after: Option<String>,
    arns: BTreeSet<String>,
    types: Vec<String>,
    tag_filters: Vec<TagFilter>,
    resources_max: usize,
    tags_left: usize,
    found: Vec<ResourceTagMapping>,
    /// Whether a selected resource did not fit.
    has_more: bool,
}

impl ResourcePage {
    pub fn new(input: GetResourcesInput) -> Result<ResourcePage, ErrorResponse> {
        if input.include_compliance_details == Some(true) || input.exclude_compliant_resources == Some(true) {
            return Err(invalid(
                "IncludeComplianceDetails and ExcludeCompliantResources are not supported, because Stator has no tag \
                 policies. Remove them.",
            ));
        }
        let page = ResourcePage {
            after: read_token(input.pagination_token)?,
            arns: input.resource_arn_list.into_iter().flatten().collect(),
            types: input.resource_type_filters.unwrap_or_default(),
            tag_filters: input.tag_filters.unwrap_or_default(),
            resources_max: limit("ResourcesPerPage", input.resources_per_page, RESOURCES_PER_PAGE)?
                .unwrap_or(*RESOURCES_PER_PAGE.end()),
            tags_left: limit("TagsPerPage", input.tags_per_page, TAGS_PER_PAGE)?.unwrap_or(usize::MAX),
            found: Vec::new(),
            has_more: false,
        };
        let is_paginated = page.after.is_some() || input.resources_per_page.or(input.tags_per_page).is_some();
        if !page.arns.is_empty() && (is_paginated || !page.types.is_empty() || !page.tag_filters.is_empty()) {
            return Err(invalid("ResourceARNList cannot be combined with filters or with parameters of pagination."));
        }
        Ok(page)
    }

    pub fn is_open_to(&self, service: &str) -> bool {
        !self.has_more
            && any_or_empty(&self.arns, |arn| Arn::parse(arn).is_some_and(|arn| arn.service == service))
            && any_or_empty(&self.types, |filter| filter.split(':').next() == Some(service))
    }

    pub fn selects(&self, arn: &str, tags: &Tags) -> bool {
        let has_tag = |filter: &TagFilter| {
            let values = filter.values.iter().flatten();
            tags.get(&filter.key).is_some_and(|value| any_or_empty(values, |allowed| allowed == value))
        };
        !self.has_more
            && !tags.is_empty()
            && (self.arns.is_empty() || self.arns.contains(arn))
            && any_or_empty(&self.types, |filter| Arn::parse(arn).is_some_and(|arn| has_type(arn, filter)))
            && self.tag_filters.iter().all(has_tag)
    }

    /// Adds a selected resource, or ends the page. The first one always fits, because it has at most 50 tags.
    pub fn add(&mut self, arn: &str, tags: &Tags) {
        self.has_more = self.found.len() == self.resources_max || tags.len() > self.tags_left;
        if !self.has_more {
            self.tags_left -= tags.len();
            let tags = tags.iter().map(|(key, value)| Tag { key: key.clone(), value: value.clone() });
            self.found.push(ResourceTagMapping { resource_arn: Some(arn.to_owned()), tags: Some(tags.collect()) });
        }
    }

    pub fn into_output(self) -> GetResourcesOutput {
        let last = self.found.last().filter(|_| self.has_more).and_then(|last| last.resource_arn.as_deref());
        GetResourcesOutput { pagination_token: Some(write_token(last)), resource_tag_mapping_list: Some(self.found) }
    }
}

fn limit(name: &str, given: Option<i64>, range: RangeInclusive<usize>) -> Result<Option<usize>, ErrorResponse> {
    let valid = |given: i64| usize::try_from(given).ok().filter(|limit| range.contains(limit));
    let error = || invalid(format!("{name} must be between {} and {}.", range.start(), range.end()));
    given.map(|given| valid(given).ok_or_else(error)).transpose()
}

fn any_or_empty<'a>(all: impl IntoIterator<Item = &'a String>, test: impl FnMut(&'a String) -> bool) -> bool {
    let mut all = all.into_iter().peekable();
    all.peek().is_none() || all.any(test)
}

/// Returns whether a filter `service[:type]` selects a resource. The type of a resource below another has both parts,
/// such as `restapis/stages`, and the first part alone selects it too.
fn has_type(arn: Arn<'_>, filter: &str) -> bool {
    let Some((service, expected)) = filter.split_once(':') else { return filter == arn.service };
    service == arn.service
        && match service {
            // These ARNs have no type.
            "s3" => expected == "bucket",
            "sns" => expected == "topic",
            "sqs" => expected == "queue",
            _ => {
                let mut types = arn.resource.trim_start_matches('/').split(['/', ':']).step_by(2);
                expected.split('/').all(|part| types.next() == Some(part))
            }
        }
}
