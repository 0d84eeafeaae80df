//! Applies an export's `FilterSpecification` to items.

use crate::{export::FileError, state::export::ExportFilter};
use stator_expression::{Condition, Kind, Placeholders, Projection};
use stator_item::row::{decode_item, item_encoding};
use std::borrow::Cow;

/// An export's parsed filter. The default accepts every item and keeps all attributes.
#[derive(Default)]
pub(crate) struct Filter {
    /// The conjunction of the key condition and the filter expression.
    condition: Option<Condition>,
    projection: Option<Projection>,
}

impl Filter {
    pub fn parse(specification: &ExportFilter) -> Result<Filter, FileError> {
        let placeholders = Placeholders::new(&specification.names, &specification.values);
        let conditions = [(&specification.key_condition, Kind::KeyCondition), (&specification.condition, Kind::Filter)];
        let parsed =
            conditions.iter().filter_map(|(text, kind)| Some(Condition::parse(text.as_ref()?, *kind, &placeholders)));
        Ok(Filter {
            condition: Condition::all(parsed.collect::<Result<Vec<_>, _>>()?),
            projection: specification
                .projection
                .as_ref()
                .map(|text| Projection::parse(text, &placeholders))
                .transpose()?,
        })
    }

    pub fn matches(&self, encoded_item: &[u8]) -> Result<bool, FileError> {
        let Some(condition) = &self.condition else { return Ok(true) };
        Ok(condition.evaluate(&decode_item(encoded_item)?))
    }

    /// Applies the projection to an encoded item, and returns the result in the same encoding.
    pub fn project<'i>(&self, encoded_item: &'i [u8]) -> Result<Cow<'i, [u8]>, FileError> {
        let Some(projection) = &self.projection else { return Ok(encoded_item.into()) };
        Ok(item_encoding(&projection.project(&decode_item(encoded_item)?)).into())
    }
}
