//! Sections: the parts of the catalog that services own. `docs/design/catalog.md` explains how to add one.
//!
//! The catalog stores a section's state, changes, outcomes and refusals as type-erased [`Payload`]s, so that it does
//! not depend on any service. Each payload carries its section's functions. Only decoding looks up a section by number,
//! and it fails unless the process has [registered](register) that section.

use crate::{
    AcceleratorChange, Catalog, CatalogRefusal, Change, Outcome, Stamp, TableDescription, archive::ChainId,
    loading::NewTable,
};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _},
    ser::Error as _,
};
use stator_format::{FormatError, Record};
use stator_item::TableId;
use std::{
    any::Any,
    fmt::{self, Debug, Display},
    sync::{Arc, OnceLock},
};

/// The lowest number for a new section. Lower numbers are reserved for the engine's state and for [`number`].
pub const NUMBER_MIN: u8 = 100;

/// The numbers of the sections that are older than [`Change::Section`]. Their payloads keep their own variants of
/// `Change`, `Outcome` and `CatalogRefusal`, because Raft logs and snapshots contain the variant indexes.
pub mod number {
    /// Lambda functions.
    pub const FUNCTIONS: u8 = 10;
    /// Lambda's event source mappings.
    pub const MAPPINGS: u8 = 11;
    /// DAX resources. In a snapshot, they share a record with the engine's accelerator settings.
    pub const DAX: u8 = 15;
    /// Table exports.
    pub const EXPORTS: u8 = 19;
    /// Table imports.
    pub const IMPORTS: u8 = 20;
    /// Bulk operations.
    pub const BULK: u8 = 21;
    /// The descriptions of unpublished Lambda function versions.
    pub const DESCRIPTIONS: u8 = 26;

    pub(super) const ALL: [u8; 7] = [FUNCTIONS, MAPPINGS, DAX, EXPORTS, IMPORTS, BULK, DESCRIPTIONS];
}

/// The requirements for a type that the catalog stores or replicates.
pub trait Data: Clone + PartialEq + Debug + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Clone + PartialEq + Debug + Serialize + DeserializeOwned + Send + Sync + 'static> Data for T {}

/// A service's state in the catalog. The default value is the empty state, which is not stored. All functions must be
/// deterministic, because every replica of the catalog runs them.
pub trait Section: Data + Default + Record {
    /// The section's number in Raft logs and snapshots: at least [`NUMBER_MIN`], unique, and never reused.
    const NUMBER: u8;
    /// The section's commands. See [`Change::of`].
    type Change: Data;
    /// The section's own results, or [`Unused`]. See [`Outcome::of`].
    type Outcome: Data;
    /// The section's own errors, or [`Unused`]. See [`CatalogRefusal::of`].
    type Refusal: Data + Display;

    /// Applies a change. The catalog must stay unmodified if the result is an error or [`Outcome::Unchanged`].
    fn apply(change: Self::Change, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal>;

    /// Returns the lowest cluster format in which all nodes can decode the change.
    fn format(change: &Self::Change) -> u32;

    /// Returns whether a retry of the change would be refused or take effect a second time. See [`Change::Once`].
    fn needs_once(_change: &Self::Change) -> bool {
        true
    }

    /// Returns the table that the change creates, if any, so that the proposing node can fill in its configuration.
    fn new_table(_change: &mut Self::Change) -> Option<&mut NewTable> {
        None
    }

    /// Reacts to an event, as part of the change that caused it. Not called while the section is empty.
    fn on_event(_catalog: &mut Catalog, _event: Event<'_>) {}

    /// Returns the backup chains that the archive must retain for this section, each with the last time that is read
    /// from it, in milliseconds since 1970.
    fn chains_in_use(&self) -> Vec<(ChainId, u64)> {
        Vec::new()
    }

    /// Returns the tables whose streams this section reads. The streams of such a table are kept for their full
    /// retention period after the table is deleted.
    fn streams_in_use(&self) -> Vec<TableId> {
        Vec::new()
    }
}

/// An uninhabited type for a section that has no changes, outcomes or refusals of its own.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Unused {}

/// A change of the engine's state to which sections may have to react.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// The deletion of this table, including its indexes, has completed. Its streams may still be readable.
    TableDeleted(TableId),
    /// The deletion of this global index has completed.
    IndexDeleted(TableId),
    /// Expired streams were removed from a table, which may have been deleted.
    StreamsRemoved {
        /// The table's description with the remaining streams.
        table: &'a TableDescription,
        /// The proposer's time, in milliseconds since 1970.
        now_ms: u64,
    },
    /// The last stream of this deleted table has expired, and its partitions are removed.
    DeletedTableRemoved(TableId),
    /// The cluster was recovered from a lost majority (`stator recover`), so acknowledged writes may be lost.
    Recovered,
    /// The cluster became a clone (`stator clone`), which must stop all work that affects external systems.
    Cloned(&'a Stamp),
}

/// The object-safe part of [`Data`].
trait Value: Any + Debug + Send + Sync + erased_serde::Serialize {
    fn equals(&self, other: &dyn Any) -> bool;
}

impl<T: Data> Value for T {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref::<T>() == Some(self)
    }
}

type Decoder = fn(&mut dyn erased_serde::Deserializer<'_>) -> Result<Payload, erased_serde::Error>;

// Indexes into `Vtable::decoders`.
pub(crate) const CHANGE: usize = 0;
pub(crate) const OUTCOME: usize = 1;
pub(crate) const REFUSAL: usize = 2;

/// The functions of a [`Section`], for payloads instead of the section's own types.
pub(crate) struct Vtable {
    number: u8,
    decoders: [Decoder; 3],
    pub encode_state: fn(&Payload) -> Vec<u8>,
    decode_state: fn(&[u8]) -> Result<Payload, FormatError>,
    pub apply: fn(&Payload, &mut Catalog, &Stamp) -> Result<Outcome, CatalogRefusal>,
    pub format: fn(&Payload) -> u32,
    pub needs_once: fn(&Payload) -> bool,
    pub new_table: fn(&mut Payload) -> Option<&mut NewTable>,
    on_event: fn(&mut Catalog, Event<'_>),
    chains_in_use: fn(&Payload) -> Vec<(ChainId, u64)>,
    streams_in_use: fn(&Payload) -> Vec<TableId>,
    refusal_text: fn(&Payload) -> Option<String>,
}

fn vtable<S: Section>() -> &'static Vtable {
    &const {
        Vtable {
            number: S::NUMBER,
            decoders: [
                |input| erased_serde::deserialize::<S::Change>(input).map(Payload::new::<S, _>),
                |input| erased_serde::deserialize::<S::Outcome>(input).map(Payload::new::<S, _>),
                |input| erased_serde::deserialize::<S::Refusal>(input).map(Payload::new::<S, _>),
            ],
            encode_state: |state| stator_format::encode(state.typed::<S>(), 256),
            decode_state: |bytes| stator_format::decode::<S>(bytes).map(Payload::new::<S, _>),
            apply: |change, catalog, at| S::apply(change.typed::<S::Change>().clone(), catalog, at),
            format: |change| S::format(change.typed()),
            needs_once: |change| S::needs_once(change.typed()),
            new_table: |change| S::new_table(change.typed_mut()),
            on_event: S::on_event,
            chains_in_use: |state| state.typed::<S>().chains_in_use(),
            streams_in_use: |state| state.typed::<S>().streams_in_use(),
            refusal_text: |refusal| refusal.get::<S::Refusal>().map(ToString::to_string),
        }
    }
}

/// The empty state of each registered section, by section number.
static REGISTRY: [OnceLock<Payload>; 256] = [const { OnceLock::new() }; 256];

/// Enables this process to decode the section. Idempotent. Reading the section or creating one of its payloads also
/// registers it.
///
/// # Panics
/// If the section's number is reserved, or another section has the same number.
pub fn register<S: Section>() {
    empty::<S>().typed::<S>();
}

fn empty<S: Section>() -> &'static Payload {
    REGISTRY[usize::from(S::NUMBER)].get_or_init(|| {
        assert!(S::NUMBER >= NUMBER_MIN || number::ALL.contains(&S::NUMBER), "{} has a reserved number", S::NAME);
        Payload { section: vtable::<S>(), value: Arc::new(S::default()) }
    })
}

fn registered(number: u8) -> Result<&'static Vtable, FormatError> {
    let empty = REGISTRY[usize::from(number)].get();
    empty
        .map(|empty| empty.section)
        .ok_or(FormatError::UnknownVersion { record_name: "catalog section", version: number })
}

/// Adds the unregistered sections to a decoding error, because postcard discards the text of our own errors.
pub(crate) fn explain(mut error: FormatError) -> FormatError {
    let missing: Vec<u8> = number::ALL.into_iter().filter(|number| registered(*number).is_err()).collect();
    if let (FormatError::Damaged { reason, .. }, false) = (&mut error, missing.is_empty()) {
        *reason = format!("{reason}, or it needs one of the catalog sections {missing:?}, which are not registered");
    }
    error
}

/// A section's state, change, outcome or refusal, with its type erased. Clones share the value.
#[derive(Clone)]
pub struct Payload {
    pub(crate) section: &'static Vtable,
    value: Arc<dyn Value>,
}

impl Payload {
    fn new<S: Section, T: Data>(value: T) -> Payload {
        register::<S>();
        Payload { section: vtable::<S>(), value: Arc::new(value) }
    }

    fn get<T: Data>(&self) -> Option<&T> {
        let value: &dyn Any = &*self.value;
        value.downcast_ref()
    }

    fn typed<T: Data>(&self) -> &T {
        self.get().expect("each section number belongs to one section type")
    }

    /// Returns the value for modification, after copying it if it is shared.
    fn typed_mut<T: Data>(&mut self) -> &mut T {
        if Arc::get_mut(&mut self.value).is_none() {
            self.value = Arc::new(self.typed::<T>().clone());
        }
        let value: &mut dyn Any = Arc::get_mut(&mut self.value).expect("the value is no longer shared");
        value.downcast_mut().expect("each section number belongs to one section type")
    }

    /// Decodes a payload of the section `NUMBER` that is encoded like the plain value.
    pub(crate) fn inline<'de, const NUMBER: u8, const KIND: usize, D: Deserializer<'de>>(
        input: D,
    ) -> Result<Payload, D::Error> {
        let decode = registered(NUMBER).map_err(D::Error::custom)?.decoders[KIND];
        decode(&mut <dyn erased_serde::Deserializer>::erase(input)).map_err(D::Error::custom)
    }

    /// Encodes the payload as its section number, followed by the length-prefixed value.
    pub(crate) fn to_numbered<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        (self.section.number, postcard::to_stdvec(self).map_err(S::Error::custom)?).serialize(output)
    }

    /// Decodes the output of [`Payload::to_numbered`].
    pub(crate) fn numbered<'de, const KIND: usize, D: Deserializer<'de>>(input: D) -> Result<Payload, D::Error> {
        let (number, bytes) = <(u8, Vec<u8>)>::deserialize(input)?;
        let decode = registered(number).map_err(D::Error::custom)?.decoders[KIND];
        let mut input = postcard::Deserializer::from_bytes(&bytes);
        let payload = decode(&mut <dyn erased_serde::Deserializer>::erase(&mut input)).map_err(D::Error::custom)?;
        let is_complete = input.finalize().is_ok_and(|rest| rest.is_empty());
        if is_complete { Ok(payload) } else { Err(D::Error::custom("the payload has trailing bytes")) }
    }

    /// Decodes a section's state from its record in a snapshot.
    pub(crate) fn state(number: u8, record: &[u8]) -> Result<Payload, FormatError> {
        (registered(number)?.decode_state)(record)
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        erased_serde::serialize(&*self.value, output)
    }
}

impl PartialEq for Payload {
    fn eq(&self, other: &Payload) -> bool {
        self.section.number == other.section.number && Value::equals(&*self.value, &*other.value)
    }
}

impl Eq for Payload {}

impl Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Debug::fmt(&*self.value, f)
    }
}

impl Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&(self.section.refusal_text)(self).unwrap_or_else(|| format!("{self:?}")))
    }
}

impl Catalog {
    /// Returns the state of a section.
    pub fn section<S: Section>(&self) -> &S {
        self.sections.get(&S::NUMBER).unwrap_or_else(|| empty::<S>()).typed()
    }

    /// Returns the state of a section for modification. Only [`Section::apply`] and [`Section::on_event`] may use this,
    /// or the catalog's replicas would diverge.
    pub fn section_mut<S: Section>(&mut self) -> &mut S {
        self.sections.entry(S::NUMBER).or_insert_with(|| empty::<S>().clone()).typed_mut()
    }

    /// Returns the last assigned Lambda function id, which snapshots store among the engine's ids. Newer sections keep
    /// their counters in their own state.
    pub fn last_function_id(&mut self) -> &mut u64 {
        &mut self.last_ids.function
    }

    /// Removes the sections that have become empty, so that equal catalogs have equal encodings.
    pub(crate) fn remove_empty_sections(&mut self) {
        self.sections.retain(|number, state| REGISTRY[usize::from(*number)].get() != Some(&*state));
    }

    /// Passes an event to the sections, in the order of their numbers.
    pub(crate) fn notify(&mut self, event: Event<'_>) {
        for section in self.sections.values().map(|state| state.section).collect::<Vec<_>>() {
            (section.on_event)(self, event);
        }
    }

    /// Returns [`Section::streams_in_use`] of all sections.
    pub fn streams_in_use(&self) -> impl Iterator<Item = TableId> {
        self.sections.values().flat_map(|state| (state.section.streams_in_use)(state))
    }

    /// Returns [`Section::chains_in_use`] of all sections.
    pub(crate) fn chains_in_use(&self) -> impl Iterator<Item = (ChainId, u64)> {
        self.sections.values().flat_map(|state| (state.section.chains_in_use)(state))
    }
}

/// A pattern that matches the payload of any section's change.
macro_rules! section_change {
    ($payload:pat) => {
        Change::Function($payload)
            | Change::Mapping($payload)
            | Change::Accelerator($crate::AcceleratorChange::Dax($payload))
            | Change::Export($payload)
            | Change::Import($payload)
            | Change::Bulk($payload)
            | Change::Section($payload)
    };
}
pub(crate) use section_change;

/// Implements the conversion of a section's change to [`Change`], or of its refusal to [`CatalogRefusal`].
#[macro_export]
macro_rules! section_from {
    ($section:ty: $source:ty => $target:ty) => {
        impl From<$source> for $target {
            fn from(value: $source) -> $target {
                <$target>::of::<$section>(value)
            }
        }
    };
}

impl Change {
    /// Wraps a change of the section `S`.
    pub fn of<S: Section>(change: S::Change) -> Change {
        let payload = Payload::new::<S, _>(change);
        match S::NUMBER {
            number::FUNCTIONS => Change::Function(payload),
            number::MAPPINGS => Change::Mapping(payload),
            number::DAX => Change::Accelerator(AcceleratorChange::Dax(payload)),
            number::EXPORTS => Change::Export(payload),
            number::IMPORTS => Change::Import(payload),
            number::BULK => Change::Bulk(payload),
            _ => Change::Section(payload),
        }
    }

    /// Returns the wrapped change if it belongs to the section `S`.
    pub fn get<S: Section>(&self) -> Option<&S::Change> {
        let section_change!(payload) = self else { return None };
        payload.get().filter(|_| payload.section.number == S::NUMBER)
    }
}

impl Outcome {
    /// Wraps an outcome of the section `S`.
    pub fn of<S: Section>(outcome: S::Outcome) -> Outcome {
        let payload = Payload::new::<S, _>(outcome);
        match S::NUMBER {
            number::FUNCTIONS => Outcome::Function(payload),
            number::MAPPINGS => Outcome::Mapping(payload),
            number::EXPORTS => Outcome::Export(payload),
            _ => Outcome::Section(payload),
        }
    }

    /// Returns the wrapped outcome if it belongs to the section `S`.
    pub fn get<S: Section>(&self) -> Option<&S::Outcome> {
        use Outcome::{Export, Function, Mapping, Section};
        let (Function(payload) | Mapping(payload) | Export(payload) | Section(payload)) = self else { return None };
        payload.get().filter(|_| payload.section.number == S::NUMBER)
    }
}

impl CatalogRefusal {
    /// Wraps a refusal of the section `S`.
    pub fn of<S: Section>(refusal: S::Refusal) -> CatalogRefusal {
        let payload = Payload::new::<S, _>(refusal);
        match S::NUMBER {
            number::FUNCTIONS => CatalogRefusal::Function(payload),
            number::DAX => CatalogRefusal::Dax(payload),
            number::EXPORTS => CatalogRefusal::Export(payload),
            number::IMPORTS => CatalogRefusal::Import(payload),
            _ => CatalogRefusal::Section(payload),
        }
    }

    /// Returns the wrapped refusal if it belongs to the section `S`.
    pub fn get<S: Section>(&self) -> Option<&S::Refusal> {
        use CatalogRefusal::{Dax, Export, Function, Import, Section};
        let (Function(payload) | Dax(payload) | Export(payload) | Import(payload) | Section(payload)) = self else {
            return None;
        };
        payload.get().filter(|_| payload.section.number == S::NUMBER)
    }
}

#[cfg(test)]
mod tests;
