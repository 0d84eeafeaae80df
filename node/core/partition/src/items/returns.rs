//! Implements `ReturnValues`, which selects the attributes of the old or new item that a write returns.

use super::change::Change;
use bytes::Bytes;
use stator_commands::items::Returns;
use stator_item::{Item, row};
use stator_rows::{ReadError, items::Image};

/// Returns the attributes selected by `ReturnValues`, in the item encoding, or `None` if there are none.
pub(super) fn attributes(
    change: &Change<'_>,
    old: Option<&Image>,
    new: Option<&Image>,
) -> Result<Option<Bytes>, ReadError> {
    let update = match change {
        Change::Update(update) => update.update.as_ref(),
        Change::Put(_) | Change::Delete(_) | Change::Check(_) => None,
    };
    let part = |image: Option<&Image>, part: &dyn Fn(&Item) -> Option<Item>| -> Result<Option<Bytes>, ReadError> {
        let Some(image) = image else { return Ok(None) };
        let selected = part(&*image.tree()?).filter(|selected| !selected.is_empty());
        Ok(selected.map(|selected| row::item_encoding(&selected).into()))
    };
    match change.options().returns {
        Returns::None => Ok(None),
        Returns::AllOld => Ok(old.map(|image| image.encoded().clone())),
        Returns::AllNew => Ok(new.map(|image| image.encoded().clone())),
        Returns::UpdatedOld => part(old, &|item| update.map(|update| update.updated_old(item))),
        Returns::UpdatedNew => part(new, &|item| update.map(|update| update.updated_new(item))),
    }
}
