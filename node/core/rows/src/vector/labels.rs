//! Numbers the distinct sets of filter attributes, the *labels*, of a replica's vectors. Most filters have few, so they
//! apply before any row is read.

use bytes::Bytes;
use std::collections::BTreeMap;

const COUNT_MAX: usize = 4_096;
const LABEL_BYTES_MAX: usize = 256;
/// The approximate memory for a label, without its contents.
const OVERHEAD_BYTES: usize = 200;

/// Labels in the item encoding. Each is kept while a vector has it.
#[derive(Default)]
pub(super) struct Labels {
    /// By number: each label, and how many vectors have it.
    slots: Vec<(Bytes, usize)>,
    numbers: BTreeMap<Bytes, u16>,
    free_numbers: Vec<u16>,
    bytes: usize,
}

impl Labels {
    /// Counts one more vector with `label`. Returns its number, or `None` if it is too large or there are too many.
    pub fn acquire(&mut self, label: Bytes) -> Option<u16> {
        if let Some(number) = self.numbers.get(&label) {
            self.slots[usize::from(*number)].1 += 1;
            return Some(*number);
        }
        if self.numbers.len() == COUNT_MAX || label.len() > LABEL_BYTES_MAX {
            return None;
        }
        let number = self.free_numbers.pop().unwrap_or_else(|| {
            self.slots.push(Default::default());
            self.numbers.len() as u16
        });
        self.bytes += label.len() + OVERHEAD_BYTES;
        self.slots[usize::from(number)] = (label.clone(), 1);
        self.numbers.insert(label, number);
        Some(number)
    }

    /// Undoes the `acquire` that returned `number`.
    pub fn release(&mut self, number: Option<u16>) {
        let Some(number) = number else { return };
        let (label, count) = &mut self.slots[usize::from(number)];
        *count -= 1;
        if *count == 0 {
            self.bytes -= label.len() + OVERHEAD_BYTES;
            self.numbers.remove(&std::mem::take(label));
            self.free_numbers.push(number);
        }
    }

    pub fn get(&self, number: usize) -> &[u8] {
        &self.slots[number].0
    }

    /// Returns a number above that of every label.
    pub fn numbers_end(&self) -> usize {
        self.slots.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_keeps_its_number_until_its_last_vector_is_gone_and_then_makes_room() {
        let (mut labels, label) = (Labels::default(), |number: usize| Bytes::from(number.to_string()));
        let numbers = Vec::from_iter((0..COUNT_MAX).chain([7]).map(|number| labels.acquire(label(number))));
        labels.release(numbers[COUNT_MAX]);
        assert_eq!((labels.acquire(label(COUNT_MAX)), labels.get(7)), (None, &b"7"[..]));
        labels.release(numbers[7]);
        assert_eq!((labels.acquire(label(COUNT_MAX)), labels.get(7)), (Some(7), &b"4096"[..]));
        numbers[..COUNT_MAX].iter().for_each(|number| labels.release(*number));
        assert_eq!(labels.bytes(), 0);
    }
}
