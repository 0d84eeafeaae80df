//! What is kept: items and pages, in a bounded part of memory. The only file that sees the cache's library.

use crate::watch::Watch;
use bytes::Bytes;
use moka::sync::Cache as Library;
use stator_item::{KeyPart, PartitionId};
use stator_mutants::Mutant;
use stator_partition::items::{Got, PageReply, Position};
use std::sync::Arc;

/// The memory of one entry without its key and value. It includes a watch, because the entry may be the only owner of
/// one: always under the `dax` promise, and otherwise when the watch has ended.
const ENTRY_BYTES: usize = 320 + size_of::<Watch>() + 2 * size_of::<usize>();
/// Where the allocator's sizes are closer than this, a second piece saves nothing.
const STEP_BYTES_MIN: usize = 64;
/// Pages under one key. Beyond it the entry begins anew.
const PAGES_MAX: usize = 64;

/// What is kept under a key. Keys are row keys of items, what all row keys of a token begin with for pages of a Query, and
/// [`partition_key`] for pages of a Scan: no two of them have the same length.
pub(crate) struct Kept {
    /// Says whether it may be used.
    pub watch: Arc<Watch>,
    pub held: Held,
}

pub(crate) enum Held {
    Item(HeldItem),
    Pages(Pages),
}

/// A whole item; without bytes: there is none. In two pieces, as the allocator has four sizes between two powers of two, and would give an
/// item of 1,060 bytes 1,280.
pub(crate) struct HeldItem {
    /// Of one of the allocator's sizes.
    head: Box<[u8]>,
    tail: Box<[u8]>,
    read_bytes: u64,
}

impl HeldItem {
    fn of(got: &Got) -> HeldItem {
        let item = got.item.as_deref().unwrap_or_default();
        let step = item.len().next_power_of_two() / 8;
        let beyond = if step < STEP_BYTES_MIN { 0 } else { item.len() % step };
        let (head, tail) = item.split_at(item.len() - beyond);
        HeldItem { head: head.into(), tail: tail.into(), read_bytes: got.read_bytes }
    }

    pub fn got(&self) -> Got {
        let item = (!self.head.is_empty()).then(|| [&*self.head, &*self.tail].concat().into());
        Got { item, read_bytes: self.read_bytes }
    }
}

/// Each with the encoded command that asked for it. A list, as most keys have one page, and a map makes room for eleven.
#[derive(Clone, Default)]
pub(crate) struct Pages(Vec<(Vec<u8>, PageReply)>);

impl Pages {
    pub fn get(&self, command: &[u8]) -> Option<&PageReply> {
        self.0.iter().find(|(asked, _)| asked == command).map(|(_, page)| page)
    }

    /// These, and one that is not among them or takes the place of its predecessor.
    fn with(&self, command: Vec<u8>, page: PageReply) -> Pages {
        let others = self.0.iter().filter(|(asked, _)| *asked != command).cloned();
        let mut pages = Vec::with_capacity(self.0.len() + 1);
        pages.extend(others);
        pages.push((command, page));
        Pages(pages)
    }
}

impl Held {
    fn bytes(&self) -> usize {
        match self {
            Held::Item(item) => item.head.len() + item.tail.len(),
            Held::Pages(pages) => {
                pages.0.iter().map(|(command, page)| size_of::<Vec<u8>>() + command.capacity() + bytes_of(page)).sum()
            }
        }
    }
}

fn bytes_of(page: &PageReply) -> usize {
    let items: usize = page.items.iter().map(|item| item.len() + size_of::<Bytes>()).sum();
    let stopped: usize = page.stopped.iter().flat_map(key_parts).map(|part| part.size() + size_of::<KeyPart>()).sum();
    size_of::<PageReply>() + items + stopped + page.fetched_bytes.capacity() * size_of::<u64>()
}

fn key_parts(position: &Position) -> impl Iterator<Item = &KeyPart> {
    let Position { key, index_range, index_key } = position;
    std::iter::once(&key.hash).chain(&key.range).chain(index_range).chain(index_key)
}

/// A copy that shares no buffer with the message or block that the position was read from.
fn detached(mut position: Position) -> Position {
    let Position { key, index_range, index_key } = &mut position;
    for part in std::iter::once(&mut key.hash).chain(&mut key.range).chain(index_range).chain(index_key) {
        if let KeyPart::Binary(bytes) = part {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }
    position
}

/// Bounded by bytes: what is used least makes room.
pub(crate) struct Cache(Library<Vec<u8>, Arc<Kept>>);

impl Cache {
    pub fn new(bytes_max: u64) -> Cache {
        let weigh = |key: &Vec<u8>, kept: &Arc<Kept>| {
            u32::try_from(ENTRY_BYTES + key.len() + kept.held.bytes()).unwrap_or(u32::MAX)
        };
        Cache(Library::builder().max_capacity(bytes_max).weigher(weigh).build())
    }

    pub fn get(&self, key: &[u8]) -> Option<Arc<Kept>> {
        self.0.get(key)
    }

    pub fn put_item(&self, key: &[u8], watch: &Arc<Watch>, got: &Got) {
        self.0.insert(key.into(), Arc::new(Kept { watch: watch.clone(), held: Held::Item(HeldItem::of(got)) }));
    }

    /// Adds a page to those under the key. Called by one at a time for each partition.
    pub fn put_page(&self, key: &[u8], watch: &Arc<Watch>, mut command: Vec<u8>, page: PageReply) {
        command.shrink_to_fit();
        let others = self.0.get(key).filter(|kept| Arc::ptr_eq(&kept.watch, watch));
        let none = Pages::default();
        let others = match others.as_deref() {
            Some(Kept { held: Held::Pages(pages), .. }) if pages.0.len() < PAGES_MAX => pages,
            _ => &none,
        };
        // Where a page was read here, each part of it lies in a buffer that is much larger.
        let items = page.items.iter().map(|part| Bytes::copy_from_slice(part)).collect();
        let pages = others.with(command, PageReply { items, stopped: page.stopped.map(detached), ..page });
        self.0.insert(key.into(), Arc::new(Kept { watch: watch.clone(), held: Held::Pages(pages) }));
    }

    pub fn remove(&self, key: &[u8]) {
        let is_missing = |kept: Arc<Kept>| matches!(&kept.held, Held::Item(item) if item.head.is_empty());
        if stator_mutants::is(Mutant::KeepMissing) && self.get(key).is_some_and(is_missing) {
            return;
        }
        // To look is cheaper, and most written items are not kept.
        if self.0.contains_key(key) {
            self.0.invalidate(key);
        }
    }

    /// About how many entries there are, and their bytes.
    pub fn size(&self) -> (u64, u64) {
        (self.0.entry_count(), self.0.weighted_size())
    }
}

/// The key of pages that scan a partition.
pub(crate) fn partition_key(partition: PartitionId) -> [u8; 8] {
    partition.0.to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn item(length: usize) -> Got {
        Got { item: Some((0..length).map(|at| at as u8).collect()), read_bytes: 1 }
    }

    #[test]
    fn items_of_all_sizes_come_back_whole() {
        for got in (1..3_000).map(item).chain([Got { item: None, read_bytes: 0 }]) {
            assert_eq!(HeldItem::of(&got).got(), got);
        }
        assert_eq!(HeldItem::of(&item(1_060)).head.len(), 1_024);
    }

    #[test]
    fn memory_is_bounded_by_bytes() {
        let (cache, watch) = (Cache::new(100_000), Arc::new(Watch::new(None, Duration::ZERO)));
        for number in 0..1_000_u64 {
            cache.put_item(&number.to_be_bytes(), &watch, &item(1_000));
        }
        cache.0.run_pending_tasks();
        let (entries, bytes) = cache.size();
        assert!(entries > 10 && bytes <= 100_000, "{entries} entries with {bytes} bytes");
        cache.put_item(b"large", &watch, &item(200_000));
        cache.0.run_pending_tasks();
        assert!(cache.get(b"large").is_none() && cache.size().1 <= 100_000);
    }

    #[test]
    fn a_page_without_items_is_charged_for_its_last_key_and_fetched_sizes() {
        let key = stator_item::Key { hash: KeyPart::String("k".repeat(2_000)), range: None };
        let stopped = Some(Position { key, index_range: None, index_key: Vec::new() });
        let page = PageReply { stopped, fetched_bytes: vec![1; 1_000], ..PageReply::default() };
        assert!(bytes_of(&page) >= 2_000 + 8_000);
    }

    #[test]
    fn pages_of_one_key_lie_together_and_go_together() {
        let cache = Cache::new(1 << 20);
        let watch = Arc::new(Watch::new(None, Duration::ZERO));
        let pages = |cache: &Cache| match cache.get(b"key").as_deref() {
            Some(Kept { held: Held::Pages(pages), .. }) => pages.0.len(),
            _ => 0,
        };
        for number in [0, 1, 2, 1] {
            cache.put_page(b"key", &watch, vec![number], PageReply::default());
        }
        assert_eq!(pages(&cache), 3);
        cache.put_page(b"key", &Arc::new(Watch::new(None, Duration::ZERO)), vec![9], PageReply::default());
        assert_eq!(pages(&cache), 1, "those of a former watch are of no use");
        cache.remove(b"key");
        assert_eq!(pages(&cache), 0);
    }
}
