//! Finds the end of a CBOR item in a byte stream that arrives in chunks. This is needed because DAX requests have no
//! length prefix.

use crate::protocol::cbor::{Head, WireError, head};

/// Maximum nesting depth of arrays and maps in a request. Attribute values and expressions do not count, because the
/// framer sees them as opaque byte strings.
const DEPTH_MAX: usize = 16;

/// Incrementally finds the end of one CBOR item. Each call resumes where the previous one stopped, so the total work
/// does not depend on how the input is chunked.
#[derive(Debug)]
pub struct Framer {
    bytes_max: usize,
    /// The byte offset of the next CBOR head.
    offset: usize,
    /// The number of elements still expected in each open array or map. `None` means indefinite length.
    open: Vec<Option<u64>>,
}

impl Framer {
    /// Creates a framer for an item of at most `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Framer {
        Framer { bytes_max, offset: 0, open: Vec::new() }
    }

    /// Returns the item's length in bytes, or `None` if the item is still incomplete. `bytes` must hold everything
    /// received since the start of the item.
    pub fn end(&mut self, bytes: &[u8]) -> Result<Option<usize>, WireError> {
        let max = self.bytes_max;
        while let Some((next, length)) = head(bytes.get(self.offset..).unwrap_or_default())? {
            let head_end = self.offset + length;
            if head_end > self.bytes_max {
                return Err(WireError::TooLong { max });
            }
            let is_complete = match next {
                Head::Bytes(content) | Head::Text(content) => {
                    let end = usize::try_from(content).ok().and_then(|content| head_end.checked_add(content));
                    let end = end.filter(|end| *end <= self.bytes_max).ok_or(WireError::TooLong { max })?;
                    if end > bytes.len() {
                        return Ok(None);
                    }
                    self.offset = end;
                    self.complete()
                }
                Head::Array(Some(0)) | Head::Map(Some(0)) => self.finish_element_at(head_end),
                Head::Array(elements) => self.enter(head_end, elements)?,
                Head::Map(pairs) => self.enter(head_end, pairs.map(|pairs| pairs.saturating_mul(2)))?,
                // A CBOR tag is only a prefix of the item that follows it, so it does not count as an array or map
                // element.
                Head::Tag(_) => {
                    self.offset = head_end;
                    false
                }
                Head::Break => match self.open.pop() {
                    Some(None) => self.finish_element_at(head_end),
                    _ => {
                        return Err(WireError::Unexpected(
                            "a CBOR break code outside an indefinite-length array or map",
                        ));
                    }
                },
                Head::Unsigned(_) | Head::Negative(_) | Head::Float(_) | Head::False | Head::True | Head::Null => {
                    self.finish_element_at(head_end)
                }
            };
            if is_complete {
                return Ok(Some(self.offset));
            }
        }
        Ok(None)
    }

    fn enter(&mut self, head_end: usize, elements: Option<u64>) -> Result<bool, WireError> {
        if self.open.len() >= DEPTH_MAX {
            return Err(WireError::TooDeep { max: DEPTH_MAX });
        }
        // Each element of a CBOR array or map takes at least one byte.
        if elements.is_some_and(|elements| elements > self.bytes_max as u64) {
            return Err(WireError::TooLong { max: self.bytes_max });
        }
        self.open.push(elements);
        self.offset = head_end;
        Ok(false)
    }

    fn finish_element_at(&mut self, head_end: usize) -> bool {
        self.offset = head_end;
        self.complete()
    }

    /// Counts one element as complete and closes every array or map that it finishes. Returns `true` if the top-level
    /// item is complete.
    fn complete(&mut self) -> bool {
        loop {
            match self.open.last_mut() {
                None => return true,
                Some(None) => return false,
                Some(Some(elements)) if *elements > 1 => {
                    *elements -= 1;
                    return false;
                }
                Some(Some(_)) => drop(self.open.pop()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_a_cbor_value_is_found_even_if_its_bytes_arrive_in_several_chunks() {
        let items: [&[u8]; 8] = [
            b"\x67J7yne5G",
            b"\x00",
            b"\xa1\x69UserAgent\x75DaxPythonClient-2.1.0",
            b"\xbf\x02\xf5\x04\x41\x00\xff",
            b"\x82\x80\xa0",
            b"\xc4\x82\x20\xc2\x49\x01\x00\x00\x00\x00\x00\x00\x00\x00",
            b"\x9f\x82\x01\xbf\xff\xff",
            b"\x3a\x7d\x8e\x7e\x56",
        ];
        for item in items {
            let followed = [item, b"\x01\x02"].concat();
            assert_eq!(Framer::new(100).end(&followed), Ok(Some(item.len())), "{item:02x?}");
            let mut framer = Framer::new(100);
            for prefix_len in 0..item.len() {
                assert_eq!(
                    framer.end(&item[..prefix_len]),
                    Ok(None),
                    "the first {prefix_len} bytes of {item:02x?} must be incomplete"
                );
            }
            assert_eq!(framer.end(&followed), Ok(Some(item.len())));
        }
    }

    #[test]
    fn framer_rejects_oversized_or_too_deep_item_before_it_is_complete() {
        let refused = |bytes: &[u8]| Framer::new(1_000).end(bytes).expect_err("the framer should reject the input");
        assert_eq!(
            refused(b"\x5a\x3b\x9a\xca\x00"),
            WireError::TooLong { max: 1_000 },
            "a byte string that declares a length of 1 GB"
        );
        assert_eq!(refused(b"\x5b\xff\xff\xff\xff\xff\xff\xff\xff"), WireError::TooLong { max: 1_000 });
        assert_eq!(refused(b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff"), WireError::TooLong { max: 1_000 });
        assert_eq!(refused(&[0x81; 20]), WireError::TooDeep { max: DEPTH_MAX });
        assert_eq!(refused(&[0xc4; 1_001]), WireError::TooLong { max: 1_000 }, "a long chain of nested tags");
        for bytes in [&b"\xff"[..], b"\x81\xff", b"\x5f\x41\x00\xff", b"\xfa\x00\x00\x00\x00", b"\x1c"] {
            assert!(matches!(refused(bytes), WireError::Unexpected(_)), "{bytes:02x?}");
        }
    }
}
