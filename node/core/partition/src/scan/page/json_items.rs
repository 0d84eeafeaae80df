//! Serializes the items of a page to JSON directly from their stored rows.

use super::buffers::{BUFFER_BYTES, buffer, freeze};
use bytes::Bytes;
use stator_item::{RowError, json::write_row_item_json};

/// Accumulates items as elements of a JSON array, each preceded by a comma.
#[derive(Default)]
pub(super) struct JsonItems {
    buffer: Vec<u8>,
    /// JSON size in bytes of the largest item so far. It predicts the next size, because the items of a page are
    /// usually similar.
    longest: usize,
}

impl JsonItems {
    /// Appends an item. If the item might not fit, the current buffer is first moved to `full`. An item larger than a
    /// pooled buffer gets its own allocation, because growing a buffer would copy the data repeatedly.
    pub fn add(&mut self, encoded: &[u8], full: &mut Vec<Bytes>) -> Result<(), RowError> {
        let bytes = self.longest.max(encoded.len() * 5 / 4);
        if self.buffer.capacity() - self.buffer.len() < bytes {
            self.end(full);
            self.buffer = if bytes <= BUFFER_BYTES { buffer() } else { Vec::with_capacity(bytes) };
        }
        let begin = self.buffer.len();
        self.buffer.push(b',');
        write_row_item_json(encoded, &mut self.buffer)?;
        self.longest = self.longest.max(self.buffer.len() - begin);
        Ok(())
    }

    pub fn end(&mut self, full: &mut Vec<Bytes>) {
        if !self.buffer.is_empty() {
            full.push(freeze(std::mem::take(&mut self.buffer)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_item::{Item, Value, json::write_item_json, row::item_encoding};

    #[test]
    fn concatenated_buffers_contain_all_items_as_json() {
        let (mut items, mut written, mut expected) = (JsonItems::default(), Vec::new(), Vec::new());
        // Small items share a buffer and large ones get their own. JSON escaping doubles the size of each quote
        // character in the items.
        for length in [0, 10, 9_000, 9_000, 40_000, 5, 16_000, 7] {
            let item = Item::from([("text".into(), Value::String("\"".repeat(length)))]);
            items.add(&item_encoding(&item), &mut written).expect("the item should serialize");
            expected.push(b',');
            write_item_json(&item, &mut expected);
        }
        items.end(&mut written);
        assert!(written.len() > 1 && written.iter().all(|buffer| !buffer.is_empty()));
        assert_eq!(written.concat(), expected);
        items.end(&mut written);
        assert!(written.last().is_some_and(|last| !last.is_empty()), "a second flush must not add an empty buffer");
    }

    #[test]
    fn buffers_do_not_grow_when_json_is_much_larger_than_the_stored_rows() {
        let item = item_encoding(&(0..9).map(|name| (format!("{name}"), Value::Null)).collect());
        let (mut items, mut written) = (JsonItems::default(), Vec::new());
        (0..1_000).for_each(|_| items.add(&item, &mut written).expect("the item should serialize"));
        assert!(!written.is_empty() && written.iter().all(|buffer| buffer.len() <= BUFFER_BYTES));
    }
}
