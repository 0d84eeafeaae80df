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

/// The lowest id number for a new section (a service's state in the catalog). Lower numbers are reserved for the
/// catalog's built-in state and for the older sections in [`number`].
pub const NUMBER_MIN: u8 = 100;

/// The id numbers of the sections (services' states in the catalog) that predate [`Change::Section`]. These services
/// keep their own variants of `Change`, `Outcome` and `CatalogRefusal`, because Raft logs and snapshots contain the
/// variant indexes.
pub mod number {
    /// Lambda functions.
    pub const FUNCTIONS: u8 = 10;
    /// Lambda's event source mappings.
    pub const MAPPINGS: u8 = 11;
    /// DAX resources. In a catalog snapshot, they share a record with the tables' read cache settings.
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
    /// The number that identifies this service's state in Raft logs and snapshots: at least [`NUMBER_MIN`], unique, and
    /// never reused.
    const NUMBER: u8;
    /// The commands that change this service's state. See [`Change::of`].
    type Change: Data;
    /// The service-specific results of a change, or [`Unused`]. See [`Outcome::of`].
    type Outcome: Data;
    /// The service-specific errors of a change, or [`Unused`]. See [`CatalogRefusal::of`].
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

    /// Updates this service's state after a catalog event, such as a table deletion. Runs as part of the change that
    /// caused the event. Not called while the service's state is empty.
    fn on_event(_catalog: &mut Catalog, _event: Event<'_>) {}

    /// Returns the backup chains that this service still needs, each with the latest point in time that the service
    /// reads from it, in milliseconds since 1970.
    fn chains_in_use(&self) -> Vec<(ChainId, u64)> {
        Vec::new()
    }

    /// Returns the tables whose streams this service reads. The streams of such a table are kept for their full
    /// retention period after the table is deleted.
    fn streams_in_use(&self) -> Vec<TableId> {
        Vec::new()
    }

    /// Returns whether this service stores an access key with this id. The catalog then accepts no key with that id.
    fn has_access_key(&self, _id: &str) -> bool {
        false
    }
}

/// An uninhabited type for a service that defines no catalog changes, results or errors of its own.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Unused {}

/// A change of the catalog's built-in state, such as a table deletion, to which services may have to react.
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
        /// The time according to the node that proposed the change, in milliseconds since 1970.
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

// The position in `Vtable::decoders` of the decoder for each kind of value.
pub(crate) const CHANGE: usize = 0;
pub(crate) const OUTCOME: usize = 1;
pub(crate) const REFUSAL: usize = 2;

/// The functions of a [`Section`], wrapped to take type-erased values.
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
    has_access_key: fn(&Payload, &str) -> bool,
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
            has_access_key: |state, id| state.typed::<S>().has_access_key(id),
            refusal_text: |refusal| refusal.get::<S::Refusal>().map(ToString::to_string),
        }
    }
}

/// The empty catalog state of each registered service, indexed by the service's section number.
static REGISTRY: [OnceLock<Payload>; 256] = [const { OnceLock::new() }; 256];

/// Enables this process to decode a service's catalog state (section). Idempotent. Reading that state or wrapping one
/// of the service's values also registers it.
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

/// Extends a decoding error with the numbers of the services (sections) that are not registered, which may be the
/// cause. This is needed because postcard discards custom error messages.
pub(crate) fn explain(mut error: FormatError) -> FormatError {
    let missing: Vec<u8> = number::ALL.into_iter().filter(|number| registered(*number).is_err()).collect();
    if let (FormatError::Damaged { reason, .. }, false) = (&mut error, missing.is_empty()) {
        *reason = format!("{reason}, or it needs one of the catalog sections {missing:?}, which are not registered");
    }
    error
}

/// A type-erased value that a service stores in or passes through the catalog: its state, a change, a result or an
/// error. Clones share the value.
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

    /// Decodes a value that belongs to the service with section number `NUMBER`. The input is the bare value, without a
    /// section number or length prefix.
    pub(crate) fn inline<'de, const NUMBER: u8, const KIND: usize, D: Deserializer<'de>>(
        input: D,
    ) -> Result<Payload, D::Error> {
        let decode = registered(NUMBER).map_err(D::Error::custom)?.decoders[KIND];
        decode(&mut <dyn erased_serde::Deserializer>::erase(input)).map_err(D::Error::custom)
    }

    /// Encodes the section number of the service that owns the value, followed by the length-prefixed value.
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

    /// Decodes a service's state from its record in a catalog snapshot.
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
    /// Returns the catalog state (section) that the service `S` owns.
    pub fn section<S: Section>(&self) -> &S {
        self.sections.get(&S::NUMBER).unwrap_or_else(|| empty::<S>()).typed()
    }

    /// Returns the catalog state of the service `S` for modification. Only [`Section::apply`] and [`Section::on_event`]
    /// may use this, or the catalog's replicas would diverge.
    pub fn section_mut<S: Section>(&mut self) -> &mut S {
        self.sections.entry(S::NUMBER).or_insert_with(|| empty::<S>().clone()).typed_mut()
    }

    /// Returns the last assigned Lambda function id, which snapshots store with the catalog's built-in id counters.
    /// Newer services keep their counters in their own state.
    pub fn last_function_id(&mut self) -> &mut u64 {
        &mut self.last_ids.function
    }

    /// Removes the service states that have become empty, so that equal catalogs have equal encodings.
    pub(crate) fn remove_empty_sections(&mut self) {
        self.sections.retain(|number, state| REGISTRY[usize::from(*number)].get() != Some(&*state));
    }

    /// Lets each service update its catalog state after an event, in the order of the services' section numbers.
    pub(crate) fn notify(&mut self, event: Event<'_>) {
        for section in self.sections.values().map(|state| state.section).collect::<Vec<_>>() {
            (section.on_event)(self, event);
        }
    }

    /// Returns the tables whose streams any service reads. See [`Section::streams_in_use`].
    pub fn streams_in_use(&self) -> impl Iterator<Item = TableId> {
        self.sections.values().flat_map(|state| (state.section.streams_in_use)(state))
    }

    /// Returns the backup chains that any service still needs. See [`Section::chains_in_use`].
    pub(crate) fn chains_in_use(&self) -> impl Iterator<Item = (ChainId, u64)> {
        self.sections.values().flat_map(|state| (state.section.chains_in_use)(state))
    }
}

/// Returns whether any service stores an access key with this id. See [`Section::has_access_key`].
pub(crate) fn has_access_key(catalog: &Catalog, id: &str) -> bool {
    catalog.sections.values().any(|state| (state.section.has_access_key)(state, id))
}

/// Removes an access key from the catalog, so that a service can store it instead. Only [`Section::apply`] may use
/// this, or the catalog's replicas would diverge.
pub fn take_access_key(catalog: &mut Catalog, id: &str) -> Option<crate::AccessKey> {
    Arc::make_mut(&mut catalog.access_keys.0).remove(id)
}

/// A pattern that matches every `Change` variant that belongs to a service, and binds the type-erased change in it.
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
    /// Wraps a change of the service `S` in a catalog change.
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

    /// Returns the wrapped change if it belongs to the service `S`.
    pub fn get<S: Section>(&self) -> Option<&S::Change> {
        let section_change!(payload) = self else { return None };
        payload.get().filter(|_| payload.section.number == S::NUMBER)
    }
}

impl Outcome {
    /// Wraps a result of the service `S` in a catalog outcome.
    pub fn of<S: Section>(outcome: S::Outcome) -> Outcome {
        let payload = Payload::new::<S, _>(outcome);
        match S::NUMBER {
            number::FUNCTIONS => Outcome::Function(payload),
            number::MAPPINGS => Outcome::Mapping(payload),
            number::EXPORTS => Outcome::Export(payload),
            _ => Outcome::Section(payload),
        }
    }

    /// Returns the wrapped result if it belongs to the service `S`.
    pub fn get<S: Section>(&self) -> Option<&S::Outcome> {
        use Outcome::{Export, Function, Mapping, Section};
        let (Function(payload) | Mapping(payload) | Export(payload) | Section(payload)) = self else { return None };
        payload.get().filter(|_| payload.section.number == S::NUMBER)
    }
}

impl CatalogRefusal {
    /// Wraps an error of the service `S` in a catalog error.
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

    /// Returns the wrapped error if it belongs to the service `S`.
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
