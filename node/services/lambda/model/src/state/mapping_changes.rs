//! Creates, changes and deletes event source mappings.

use crate::state::{
    MAPPINGS_MAX, MAPPINGS_OF_STREAM_MAX, Mapping, MappingChange, MappingSettings, MappingState, Mappings,
    ProcessingResult, check_tags,
};
use stator_catalog::{CatalogRefusal, MappingId, Outcome, Stamp, TableDescription};
use std::sync::Arc;

impl Mappings {
    /// Creates, changes or deletes an event source mapping. For a `Create`, `described` is the description of the
    /// stream's table, if that table exists.
    pub(crate) fn change(
        &mut self,
        change: MappingChange,
        described: Option<&TableDescription>,
        at: &Stamp,
    ) -> Result<Outcome, CatalogRefusal> {
        match change {
            MappingChange::Create { .. } => self.create(change, described, at),
            MappingChange::Update { id, settings, enabled } => self.update(id, settings, enabled, at),
            MappingChange::Delete { id } => {
                let mapping = self.changeable(id)?;
                Ok(self.put(Mapping { state: MappingState::Deleting, ..mapping }, at))
            }
            MappingChange::Ready { id, version } => Ok(self.ready(id, version, at)),
            MappingChange::Result { id, result } => {
                let Some(mapping) = self.0.get_mut(&id) else { return Ok(Outcome::Unchanged) };
                let previous = std::mem::replace(&mut Arc::make_mut(mapping).result, result);
                Ok(if previous == result { Outcome::Unchanged } else { Outcome::Done })
            }
            MappingChange::ChangeTags { id, set, remove } => {
                let mapping = self.0.get_mut(&id).ok_or(CatalogRefusal::NoSuchMapping(id))?;
                let mut tags = mapping.tags.clone();
                tags.extend(set);
                tags.retain(|key, _| !remove.contains(key));
                check_tags(tags.len())?;
                // Keep the mapping's version, because partitions do not use the tags.
                Arc::make_mut(mapping).tags = tags;
                Ok(Outcome::of::<Mappings>(mapping.clone()))
            }
        }
    }

    fn create(
        &mut self,
        change: MappingChange,
        described: Option<&TableDescription>,
        at: &Stamp,
    ) -> Result<Outcome, CatalogRefusal> {
        let MappingChange::Create { id, table, stream, starting, settings, enabled, tags } = change else {
            return Ok(Outcome::Unchanged);
        };
        let described = described.filter(|table| table.stream().is_some_and(|of| of.label == stream));
        let table_name = described.ok_or(CatalogRefusal::NoSuchStream)?.name.clone();
        if self.0.contains_key(&id) {
            return Err(CatalogRefusal::MappingExists(id));
        }
        let of_stream = || self.0.values().filter(|mapping| (mapping.table, mapping.stream) == (table, stream));
        if let Some(known) = of_stream().find(|mapping| mapping.settings.function == settings.function) {
            return Err(CatalogRefusal::MappingExists(known.id));
        }
        if self.0.len() >= MAPPINGS_MAX || of_stream().count() >= MAPPINGS_OF_STREAM_MAX {
            return Err(CatalogRefusal::LimitExceeded(format!(
                "Too many event source mappings: the limit is {MAPPINGS_OF_STREAM_MAX} per stream and \
                 {MAPPINGS_MAX} in total"
            )));
        }
        let (state, version, result) = (MappingState::Creating, 0, ProcessingResult::NoRecords);
        let modified_ms = at.now_ms;
        let mapping = Mapping {
            id,
            table,
            table_name,
            stream,
            starting,
            settings,
            state,
            enabled,
            version,
            modified_ms,
            result,
            tags,
        };
        Ok(self.put(mapping, at))
    }

    fn update(
        &mut self,
        id: MappingId,
        settings: MappingSettings,
        enabled: Option<bool>,
        at: &Stamp,
    ) -> Result<Outcome, CatalogRefusal> {
        let mapping = self.changeable(id)?;
        let is_duplicate = |other: &&Arc<Mapping>| {
            (other.table, other.stream, &other.settings.function) == (mapping.table, mapping.stream, &settings.function)
        };
        if let Some(duplicate) = self.0.values().filter(is_duplicate).find(|other| other.id != id) {
            return Err(CatalogRefusal::MappingExists(duplicate.id));
        }
        let enabled = enabled.unwrap_or(mapping.enabled);
        let state = match (mapping.enabled, enabled) {
            (false, true) => MappingState::Enabling,
            (true, false) => MappingState::Disabling,
            (true, true) => MappingState::Updating,
            // The mapping stays disabled, so no partition needs to be notified.
            (false, false) => MappingState::Disabled,
        };
        Ok(self.put(Mapping { settings, enabled, state, ..mapping }, at))
    }

    /// Returns a copy of the mapping, or an error if it does not exist or an earlier change to it is still in progress.
    fn changeable(&self, id: MappingId) -> Result<Mapping, CatalogRefusal> {
        let mapping = self.0.get(&id).ok_or(CatalogRefusal::NoSuchMapping(id))?;
        match mapping.state {
            MappingState::Enabled | MappingState::Disabled => Ok(Mapping::clone(mapping)),
            MappingState::Creating
            | MappingState::Enabling
            | MappingState::Updating
            | MappingState::Disabling
            | MappingState::Deleting => Err(CatalogRefusal::MappingBusy(id)),
        }
    }

    fn ready(&mut self, id: MappingId, version: u64, at: &Stamp) -> Outcome {
        let Some(mapping) = self.0.get(&id).filter(|mapping| mapping.version == version) else {
            return Outcome::Unchanged;
        };
        let mapping = Mapping::clone(mapping);
        let state = match mapping.state {
            MappingState::Deleting => {
                self.0.remove(&id);
                return Outcome::Done;
            }
            MappingState::Enabled | MappingState::Disabled => return Outcome::Unchanged,
            MappingState::Creating | MappingState::Enabling | MappingState::Updating | MappingState::Disabling => {
                if mapping.enabled {
                    MappingState::Enabled
                } else {
                    MappingState::Disabled
                }
            }
        };
        self.put(Mapping { state, ..mapping }, at)
    }

    fn put(&mut self, mapping: Mapping, at: &Stamp) -> Outcome {
        let mapping = Arc::new(Mapping { version: mapping.version + 1, modified_ms: at.now_ms, ..mapping });
        self.0.insert(mapping.id, mapping.clone());
        Outcome::of::<Mappings>(mapping)
    }

    /// Deletes the mappings of streams that the table no longer has.
    pub(crate) fn delete_without_stream(&mut self, table: &TableDescription, now_ms: u64) {
        let has_no_stream = |mapping: &&Arc<Mapping>| {
            mapping.table == table.id
                && table.stream_labelled(mapping.stream).is_none()
                && mapping.state != MappingState::Deleting
        };
        let deleting: Vec<Mapping> = self.0.values().filter(has_no_stream).map(|of| Mapping::clone(of)).collect();
        for mapping in deleting {
            self.put(Mapping { state: MappingState::Deleting, ..mapping }, &Stamp { now_ms });
        }
    }

    /// Disables all mappings.
    pub(crate) fn disable_all(&mut self, at: &Stamp) {
        for mapping in self.0.values_mut().filter(|mapping| mapping.enabled) {
            // A mapping that is still being created becomes disabled later, once the table's partitions have recorded
            // where in the stream it starts reading.
            let state = if mapping.has_started() { MappingState::Disabling } else { mapping.state };
            let (version, modified_ms) = (mapping.version + 1, at.now_ms);
            *mapping = Arc::new(Mapping { enabled: false, state, version, modified_ms, ..Mapping::clone(mapping) });
        }
    }
}
