//! Zero-copy access to encoded items, one value at a time.
//!
//! The item decoder, the JSON writer and the size counter all use this module, so they agree on which input is corrupt.

use super::{Damage, RowError};
use crate::{number::Number, plain::is_plain};

/// Type tags, the first byte of each encoded value. Tags are persisted, so changing one requires new versions of every
/// format that contains items: rows, change records and the records of `stator-partition`.
pub(crate) mod tag {
    pub const NULL: u8 = 0;
    pub const FALSE: u8 = 1;
    pub const TRUE: u8 = 2;
    /// A string of ASCII that needs no JSON escaping, so readers can skip checking it.
    pub const PLAIN_STRING: u8 = 3;
    pub const NUMBER: u8 = 4;
    pub const BINARY: u8 = 5;
    pub const LIST: u8 = 6;
    pub const MAP: u8 = 7;
    pub const STRING_SET: u8 = 8;
    pub const NUMBER_SET: u8 = 9;
    pub const BINARY_SET: u8 = 10;
    /// A string that needs JSON escaping or is not ASCII.
    pub const STRING: u8 = 11;
}

/// A borrowed view of an encoded value. The contents of collections and the tags of strings are not validated yet.
pub(crate) enum View<'a> {
    Null,
    Bool(bool),
    PlainString(&'a [u8]),
    String(&'a [u8]),
    Number(Number),
    Binary(&'a [u8]),
    List(Elements<'a>),
    Map(Attributes<'a>),
    StringSet(Elements<'a>),
    NumberSet(Elements<'a>),
    BinarySet(Elements<'a>),
}

/// Validates the bytes of a string or attribute name as UTF-8.
pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, RowError> {
    simdutf8::basic::from_utf8(bytes).map_err(|_| RowError::Damaged(Damage::Utf8))
}

/// Validates a string as UTF-8, and checks that `plain` (from the string's type tag) is true exactly if the string is
/// ASCII that needs no JSON escaping.
pub(crate) fn tagged_string(bytes: &[u8], plain: bool) -> Result<&str, RowError> {
    if is_plain(bytes) == plain { utf8(bytes) } else { Err(RowError::Damaged(Damage::WrongTag)) }
}

const TRUNCATED: RowError = RowError::Damaged(Damage::Truncated);

/// A cursor over encoded bytes. The methods that run for every attribute are inlined, which makes writing an item as
/// JSON take 25% less time.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    fn byte(&mut self) -> Result<u8, RowError> {
        let (&byte, rest) = self.rest.split_first().ok_or(TRUNCATED)?;
        self.rest = rest;
        Ok(byte)
    }

    /// Reads a varint. The common one-byte case is inlined.
    #[inline(always)]
    fn varint(&mut self) -> Result<usize, RowError> {
        let first = self.byte()?;
        if first < 0x80 { Ok(usize::from(first)) } else { self.long_varint(first) }
    }

    fn long_varint(&mut self, first: u8) -> Result<usize, RowError> {
        let (mut value, mut shift) = (u64::from(first & 0x7f), 7);
        loop {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            match byte {
                0 => return Err(RowError::Damaged(Damage::PaddedLength)),
                1..0x80 => return Ok(value as usize),
                _ => shift += 7,
            }
            // Five varint bytes are enough, because no row reaches 4 GiB.
            if shift > 28 {
                return Err(RowError::Damaged(Damage::LengthOutOfRange));
            }
        }
    }

    #[inline(always)]
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], RowError> {
        let length = self.varint()?;
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or(TRUNCATED)?;
        self.rest = rest;
        Ok(bytes)
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, RowError> {
        utf8(self.bytes()?)
    }

    pub(crate) fn number(&mut self) -> Result<Number, RowError> {
        Number::decode_compact(&mut self.rest).ok_or(RowError::Damaged(Damage::Number))
    }

    /// Reads the next value. Inlining lets a caller match on the `View` without constructing it in memory.
    #[inline(always)]
    pub(crate) fn value(&mut self) -> Result<View<'a>, RowError> {
        Ok(match self.byte()? {
            tag::NULL => View::Null,
            tag::FALSE => View::Bool(false),
            tag::TRUE => View::Bool(true),
            tag::PLAIN_STRING => View::PlainString(self.bytes()?),
            tag::STRING => View::String(self.bytes()?),
            tag::NUMBER => View::Number(self.number()?),
            tag::BINARY => View::Binary(self.bytes()?),
            tag::LIST => View::List(Elements::of(self.bytes()?)?),
            tag::MAP => View::Map(Attributes::of(self.bytes()?)?),
            tag::STRING_SET => View::StringSet(Elements::of(self.bytes()?)?),
            tag::NUMBER_SET => View::NumberSet(Elements::of(self.bytes()?)?),
            tag::BINARY_SET => View::BinarySet(Elements::of(self.bytes()?)?),
            _ => return Err(RowError::Damaged(Damage::UnknownType)),
        })
    }

    /// Reads the next value, and returns it with its complete encoding.
    pub(super) fn value_with_bytes(&mut self) -> Result<(View<'a>, &'a [u8]), RowError> {
        let before = self.rest;
        let view = self.value()?;
        Ok((view, before.split_at(before.len() - self.rest.len()).0))
    }

    /// Skips the next value without validating its contents.
    pub(super) fn skip_value(&mut self) -> Result<(), RowError> {
        match self.byte()? {
            tag::NULL | tag::FALSE | tag::TRUE => Ok(()),
            tag::NUMBER => self.number().map(|_| ()),
            _ => self.bytes().map(|_| ()),
        }
    }
}

/// A cursor over the elements of an encoded list or set, whose count is known up front.
pub(crate) struct Elements<'a> {
    reader: Reader<'a>,
    left: usize,
}

impl<'a> Elements<'a> {
    pub(crate) fn of(bytes: &'a [u8]) -> Result<Elements<'a>, RowError> {
        let mut reader = Reader { rest: bytes };
        let left = reader.varint()?;
        // Each element takes at least one byte, so reject an element count above the input length. Otherwise a forged
        // count could cause a huge allocation.
        if left > reader.rest.len() {
            return Err(TRUNCATED);
        }
        Ok(Elements { reader, left })
    }

    pub(crate) fn left(&self) -> usize {
        self.left
    }

    /// Returns the reader positioned at the next element, or `None` after the last one. Trailing bytes are an error.
    #[inline(always)]
    pub(crate) fn next(&mut self) -> Result<Option<&mut Reader<'a>>, RowError> {
        if self.left > 0 {
            self.left -= 1;
            return Ok(Some(&mut self.reader));
        }
        if self.reader.rest.is_empty() { Ok(None) } else { Err(RowError::Damaged(Damage::BytesAfterElements)) }
    }

    /// Reads every member of a set with `read` and passes it to `each`. Fails unless the members are strictly
    /// ascending.
    pub(crate) fn for_each_of_set<T: PartialOrd + Copy>(
        mut self,
        read: impl Fn(&mut Reader<'a>) -> Result<T, RowError>,
        mut each: impl FnMut(T),
    ) -> Result<(), RowError> {
        let mut last = None;
        while let Some(reader) = self.next()? {
            let element = read(reader)?;
            if last.is_some_and(|last| last >= element) {
                return Err(RowError::Damaged(Damage::SetOrder));
            }
            last = Some(element);
            each(element);
        }
        Ok(())
    }
}

/// Returns whether `one` sorts before `next`. Most names differ in the first byte, so compare that inline first.
#[inline(always)]
fn are_ascending(one: &[u8], next: &[u8]) -> bool {
    match (one.first(), next.first()) {
        (Some(one), Some(next)) if one != next => one < next,
        _ => one < next,
    }
}

/// A cursor over the attributes of an encoded item or map. It checks that names ascend, but not that they are UTF-8.
pub(crate) struct Attributes<'a> {
    elements: Elements<'a>,
    last: Option<&'a [u8]>,
}

impl<'a> Attributes<'a> {
    pub(crate) fn of(bytes: &'a [u8]) -> Result<Attributes<'a>, RowError> {
        Ok(Attributes { elements: Elements::of(bytes)?, last: None })
    }

    pub(crate) fn left(&self) -> usize {
        self.elements.left()
    }

    /// Returns the next attribute's name and the reader positioned at its value.
    #[inline(always)]
    pub(crate) fn next(&mut self) -> Result<Option<(&'a [u8], &mut Reader<'a>)>, RowError> {
        let Some(reader) = self.elements.next()? else { return Ok(None) };
        let name = reader.bytes()?;
        if self.last.is_some_and(|last| !are_ascending(last, name)) {
            return Err(RowError::Damaged(Damage::AttributeOrder));
        }
        self.last = Some(name);
        Ok(Some((name, reader)))
    }

    /// Returns the value of the attribute `name`. Names are sorted, so the search stops at the first greater name.
    pub(crate) fn find(mut self, name: &str) -> Result<Option<View<'a>>, RowError> {
        while let Some(reader) = self.elements.next()? {
            match reader.bytes()?.cmp(name.as_bytes()) {
                std::cmp::Ordering::Less => reader.skip_value()?,
                std::cmp::Ordering::Equal => return reader.value().map(Some),
                std::cmp::Ordering::Greater => return Ok(None),
            }
        }
        Ok(None)
    }
}
