//! Detects recursive loops, by counting how often a chain of requests has visited each resource.
//!
//! Every loop passes a function or a state machine, so only those refuse a visit. Tables, topics, buses, queues and
//! streams pass the lineage on. Between a function and the node it travels in the `Lineage` field of the trace header,
//! which AWS's SDKs forward (Lambda Developer Guide, "Use Lambda recursive loop detection to prevent infinite loops").

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use xxhash_rust::xxh3::xxh3_64;

/// The name of the AWS X-Ray trace header.
pub const TRACE_HEADER: &str = "x-amzn-trace-id";
/// The most visits of one resource in a chain. AWS's limit is about 16.
pub const VISITS_MAX: u8 = 16;
/// The most visits in a chain. It ends the loops through more resources than a lineage can tell apart.
const LENGTH_MAX: u8 = 250;
const RESOURCES_MAX: usize = 8;
const FIELD: &str = "Lineage=";

/// The visits that led to a request. The default is that of a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lineage {
    length: u8,
    /// The visited resources, oldest first. Unused entries come last, and have no visits.
    entries: [Entry; RESOURCES_MAX],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Entry {
    resource: [u8; 3],
    visits: u8,
}

fn hash(resource: &str) -> [u8; 3] {
    let [a, b, c, ..] = xxh3_64(resource.as_bytes()).to_be_bytes();
    [a, b, c]
}

impl Lineage {
    /// The lineage of a client's request.
    pub const NONE: Lineage = Lineage { length: 0, entries: [Entry { resource: [0; 3], visits: 0 }; RESOURCES_MAX] };

    /// Returns the lineage of a loop that has visited one resource so many times.
    pub fn of_loop(resource: &str, visits: u8) -> Lineage {
        Lineage::new(visits, [Entry { resource: hash(resource), visits }].into_iter())
    }

    fn new(length: u8, entries: impl Iterator<Item = Entry>) -> Lineage {
        let mut lineage = Lineage { length, ..Lineage::NONE };
        let visited = entries.filter(|entry| entry.visits > 0 && length > 0);
        lineage.entries.iter_mut().zip(visited).for_each(|(slot, entry)| *slot = entry);
        lineage
    }

    fn entries(self) -> impl Iterator<Item = Entry> {
        self.entries.into_iter().take_while(|entry| entry.visits > 0)
    }

    fn visits_of(self, resource: [u8; 3]) -> u8 {
        self.entries().find(|entry| entry.resource == resource).map_or(0, |entry| entry.visits)
    }

    /// Returns the number of visits of all resources.
    pub fn length(self) -> u8 {
        self.length
    }

    /// Counts a visit. A new resource may displace the oldest of those with the fewest visits.
    pub fn visit(self, resource: &str) -> Lineage {
        let (resource, mut entries) = (hash(resource), Vec::from_iter(self.entries()));
        match entries.iter_mut().find(|entry| entry.resource == resource) {
            Some(entry) => entry.visits = entry.visits.saturating_add(1),
            None => {
                if entries.len() == RESOURCES_MAX {
                    entries.remove((0..RESOURCES_MAX).min_by_key(|index| entries[*index].visits).unwrap_or(0));
                }
                entries.push(Entry { resource, visits: 1 });
            }
        }
        Lineage::new(self.length.saturating_add(1), entries.into_iter())
    }

    /// Returns whether the chain is no recursive loop through `resource`.
    pub fn may_visit(self, resource: &str) -> bool {
        self.visits_of(hash(resource)) < VISITS_MAX && self.length < LENGTH_MAX
    }

    /// Returns whether a visit of `resource` was counted although it was refused. The report of a refusal counts as
    /// one, so that a report which leads back to the resource causes no further report.
    pub fn is_beyond_limit(self, resource: &str) -> bool {
        self.visits_of(hash(resource)) > VISITS_MAX || self.length > LENGTH_MAX
    }

    /// Returns whether any resource would refuse a visit.
    pub fn is_at_limit(self) -> bool {
        self.entries().any(|entry| entry.visits >= VISITS_MAX) || self.length >= LENGTH_MAX
    }

    /// Returns the visits that two chains have in common. A batch has this lineage, so that no record in it gets more
    /// visits than its real chain has.
    pub fn common(self, other: Lineage) -> Lineage {
        let lower = |entry: Entry| Entry { visits: entry.visits.min(other.visits_of(entry.resource)), ..entry };
        Lineage::new(self.length.min(other.length), self.entries().map(lower))
    }

    /// Reads `Lineage=LENGTH:HASH:VISITS|HASH:VISITS` from a trace header. Malformed parts are ignored.
    pub fn of_trace(trace: &str) -> Lineage {
        let field = trace.split(';').find_map(|part| part.trim().strip_prefix(FIELD)?.split_once(':'));
        let Some((length, entries)) = field else { return Lineage::NONE };
        let count = |text: &str| text.parse::<u64>().map_or(0, |count| u8::try_from(count).unwrap_or(u8::MAX));
        let entry = |text: &str| {
            let (resource, visits) = text.split_once(':')?;
            let [_, a, b, c] = u32::from_str_radix(resource, 16).ok()?.to_be_bytes();
            Some(Entry { resource: [a, b, c], visits: count(visits) })
        };
        Lineage::new(count(length), entries.split('|').filter_map(entry))
    }

    /// Returns the trace header with this lineage in place of its own. [`Lineage::NONE`] removes the field.
    pub fn in_trace(self, trace: &str) -> String {
        let text = |Entry { resource: [a, b, c], visits }| format!("{:08x}:{visits}", u32::from_be_bytes([0, a, b, c]));
        let field = format!("{FIELD}{}:{}", self.length, Vec::from_iter(self.entries().map(text)).join("|"));
        let others = trace.split(';').filter(|part| !part.is_empty() && !part.trim().starts_with(FIELD));
        Vec::from_iter(others.chain((self.length > 0).then_some(&*field))).join(";")
    }

    /// Returns the stored form, which has at most 33 bytes and is empty for [`Lineage::NONE`].
    pub fn to_bytes(self) -> Vec<u8> {
        let entries = self.entries().flat_map(|Entry { resource: [a, b, c], visits }| [a, b, c, visits]);
        (self.length > 0).then_some(self.length).into_iter().chain(entries).collect()
    }

    /// Decodes the result of [`to_bytes`](Lineage::to_bytes).
    pub fn from_bytes(bytes: &[u8]) -> Option<Lineage> {
        let Some((length, entries)) = bytes.split_first() else { return Some(Lineage::NONE) };
        let entries = entries.as_chunks().0.iter().map(|&[a, b, c, visits]| Entry { resource: [a, b, c], visits });
        Some(Lineage::new(*length, entries)).filter(|lineage| lineage.to_bytes() == bytes)
    }
}

impl Serialize for Lineage {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        self.to_bytes().serialize(output)
    }
}

impl<'de> Deserialize<'de> for Lineage {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Lineage, D::Error> {
        Lineage::from_bytes(&Vec::<u8>::deserialize(input)?).ok_or_else(|| D::Error::custom("invalid lineage"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns the number of visits until one is refused.
    fn length_of(chain: impl Iterator<Item = String>) -> usize {
        let visit =
            |lineage: &mut Lineage, name: String| lineage.may_visit(&name).then(|| *lineage = lineage.visit(&name));
        chain.scan(Lineage::NONE, visit).count()
    }

    #[test]
    fn pipeline_of_200_stages_is_no_loop() {
        assert_eq!(length_of((0..200).map(|stage| format!("stage{stage}"))), 200);
    }

    #[test]
    fn loop_ends_after_16_rounds_whatever_precedes_it() {
        for (stages, resources) in [(0, 1), (0, 8), (40, 1), (40, 3)] {
            let looping = (0..resources).cycle().map(|index| format!("loop{index}"));
            let chain = (0..stages).map(|stage| format!("stage{stage}")).chain(looping);
            assert_eq!(length_of(chain), stages + 16 * resources);
        }
    }

    #[test]
    fn loop_through_more_resources_than_a_lineage_holds_ends_at_the_length_limit() {
        assert_eq!(length_of((0..30).cycle().map(|index| format!("loop{index}"))), 250);
    }

    #[test]
    fn batch_has_only_the_visits_of_all_its_records() {
        let (a, b) = (Lineage::NONE.visit("f").visit("f").visit("g"), Lineage::NONE.visit("f"));
        assert_eq!((a.common(b), a.common(Lineage::NONE)), (b, Lineage::NONE));
    }

    #[test]
    fn malformed_trace_has_no_lineage() {
        for trace in ["", ";;", "Lineage=", "Lineage=7", "Lineage=x:y:z", "Lineage=0:a:1", "Lineage=-1:a:1"] {
            assert_eq!(Lineage::of_trace(trace), Lineage::NONE, "{trace}");
        }
    }

    proptest! {
        #[test]
        fn lineage_survives_its_trace_header_and_its_bytes(names in prop::collection::vec("[a-l]", 0..40)) {
            let lineage = names.iter().fold(Lineage::NONE, |lineage, name| lineage.visit(name));
            let trace = lineage.in_trace("Root=1;Lineage=25:a87bd80c:3;Sampled=1");
            prop_assert_eq!(Lineage::of_trace(&trace), lineage);
            prop_assert_eq!(Lineage::NONE.in_trace(&trace), "Root=1;Sampled=1");
            prop_assert_eq!(Lineage::from_bytes(&lineage.to_bytes()), Some(lineage));
        }
    }
}
