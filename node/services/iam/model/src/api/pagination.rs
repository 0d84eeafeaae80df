//! The `Marker` and `MaxItems` parameters, which all list operations share.

use crate::api::generated::ListAccountAliasesRequest;
use stator_aws::{
    Error,
    pagination::{OffsetPage, page},
    query::Parameters,
};
use stator_iam::Entity;

const DEFAULT_ITEMS: usize = 100;

/// A requested page of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PageRequest {
    marker: Option<String>,
    limit: usize,
}

/// A page of a list, with the members that its response needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<T> {
    /// The page's items.
    pub items: Vec<T>,
    /// Whether more items follow. Always set.
    pub is_truncated: Option<bool>,
    /// The `Marker` of the next page, if there is one.
    pub marker: Option<String>,
}

impl<T> From<(Vec<T>, Option<String>)> for Page<T> {
    fn from((items, marker): (Vec<T>, Option<String>)) -> Page<T> {
        Page { items, is_truncated: Some(marker.is_some()), marker }
    }
}

impl PageRequest {
    /// Reads and validates the two parameters.
    pub fn read(parameters: &Parameters) -> Result<PageRequest, Error> {
        // This request has no other members.
        let ListAccountAliasesRequest { marker, max_items } = parameters.input()?;
        Ok(PageRequest { marker, limit: max_items.map_or(DEFAULT_ITEMS, |items| items as usize) })
    }

    /// Limits the page's size, for operations with large items. IAM may return fewer items than requested.
    pub fn at_most(self, limit: usize) -> PageRequest {
        PageRequest { limit: self.limit.min(limit), ..self }
    }

    /// Returns a page of entities, ordered by type and name. The marker names the last entity, so that a client that
    /// deletes entities between pages skips none.
    pub fn of_entities<'e>(&self, entities: impl IntoIterator<Item = &'e Entity>) -> Page<&'e Entity> {
        let position = |entity: &Entity| {
            format!("{}{} {}", entity.kind() as u8, entity.meta().name.to_ascii_lowercase(), entity.meta().id)
        };
        let mut following: Vec<_> = entities.into_iter().map(|entity| (position(entity), entity)).collect();
        following.retain(|(position, _)| self.marker.as_ref().is_none_or(|marker| position > marker));
        following.sort_by(|left, right| left.0.cmp(&right.0));
        following.dedup_by(|left, right| left.0 == right.0);
        page(following.into_iter().map(|(_, entity)| entity), self.limit, |last| position(last)).into()
    }

    /// Returns a page of a short list, such as the tags of one entity. The marker is an offset.
    pub fn of_list<T>(&self, items: impl IntoIterator<Item = T>) -> Result<Page<T>, Error> {
        let page = OffsetPage::new(self.marker.as_deref(), self.limit);
        Ok(page.ok_or_else(|| Error::validation("Invalid Marker.".to_owned()))?.select(items).into())
    }
}
