//! Detects "plain" strings: printable ASCII without quotes or backslashes. Most strings are plain, and they need no
//! escaping in JSON.

/// Returns whether `text` is ASCII that needs no escaping in JSON. It checks fixed-size blocks and then one overlapping
/// block at the end, so that the compiler can vectorize the check without a byte-by-byte remainder loop.
pub(crate) fn is_plain(text: &[u8]) -> bool {
    match text.len() {
        32.. => are_blocks_plain::<32>(text),
        8.. => are_blocks_plain::<8>(text),
        _ => are_all_plain(text),
    }
}

#[inline(always)]
fn are_blocks_plain<const BYTES: usize>(text: &[u8]) -> bool {
    are_all_plain(text.as_chunks::<BYTES>().0.as_flattened())
        & text.last_chunk::<BYTES>().is_none_or(|last| are_all_plain(last))
}

/// Returns whether no byte needs escaping or is non-ASCII, without an early exit. Flipping bit 1 swaps the quote (0x22)
/// with the space (0x20). After that, one signed comparison with 0x20 rejects quotes, control characters and non-ASCII
/// bytes. The backslash is checked separately.
#[inline(always)]
fn are_all_plain(bytes: &[u8]) -> bool {
    let (lowest, nearest) = bytes.iter().fold((i8::MAX, u8::MAX), |(lowest, nearest), byte| {
        (lowest.min((byte ^ 2).cast_signed()), nearest.min(byte ^ b'\\'))
    });
    (lowest > 0x20) & (nearest > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_for_json_escaping_is_correct_for_every_byte_value_at_every_position() {
        for length in [1, 7, 8, 9, 31, 32, 33, 64, 100] {
            let mut text = vec![b'a'; length];
            assert!(is_plain(&text));
            for position in 0..length {
                for byte in 0..=u8::MAX {
                    text[position] = byte;
                    let expected = (0x20..0x80).contains(&byte) && byte != b'"' && byte != b'\\';
                    assert_eq!(is_plain(&text), expected, "byte {byte:#x} at position {position} of {length}");
                }
                text[position] = b'a';
            }
        }
        assert!(is_plain(b""));
    }
}
