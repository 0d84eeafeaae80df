//! The subset of CBOR (RFC 8949) that the DAX protocol uses. Each data item is a head (type and length or value),
//! followed by its content.

use bytes::Bytes;
use stator_item::size::ITEM_BYTES_MAX;

/// Maximum size in bytes of an encoded key, item or expression. It exceeds the item size limit because clients may use
/// long encodings for numbers.
const PART_BYTES_MAX: usize = 4 * ITEM_BYTES_MAX;

/// An error from decoding a DAX protocol message.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum WireError {
    /// The input ends before the message is complete.
    #[error("the DAX message is truncated")]
    Truncated,
    /// The message is malformed. The string describes the defect.
    #[error("malformed DAX message: {0}")]
    Unexpected(&'static str),
    /// The message is nested more than `max` levels deep.
    #[error("the DAX message is nested more than {max} levels deep")]
    TooDeep {
        /// The maximum number of nesting levels.
        max: usize,
    },
    /// The message, or a part of it, is longer than `max` bytes.
    #[error("the DAX message exceeds the limit of {max} bytes")]
    TooLong {
        /// The maximum length in bytes.
        max: usize,
    },
    /// An item exceeds DynamoDB's item size limit. The error text is DynamoDB's.
    #[error("Item size has exceeded the maximum allowed size")]
    ItemTooLarge,
    /// An attribute value is invalid. The error text is DynamoDB's.
    #[error(transparent)]
    Value(#[from] stator_item::ValueError),
    /// An expression is invalid. The error text is DynamoDB's.
    #[error(transparent)]
    Expression(#[from] stator_expression::ExpressionError),
}

/// The head of a CBOR data item: its type, and its value or length. A length counts bytes, array elements or map pairs.
/// `None` is an indefinite length, terminated by a `Break`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Head {
    /// An unsigned integer.
    Unsigned(u64),
    /// The negative integer `-1 - n`, where `n` is the stored value.
    Negative(u64),
    /// A byte string of this many bytes.
    Bytes(u64),
    /// A UTF-8 string of this many bytes.
    Text(u64),
    /// An array with this many elements, or of indefinite length.
    Array(Option<u64>),
    /// A map with this many pairs, or of indefinite length.
    Map(Option<u64>),
    /// A tag number that applies to the next data item.
    Tag(u64),
    /// The bits of a 64-bit float. DAX clients send and accept no other float size.
    Float(u64),
    /// The boolean `false`.
    False,
    /// The boolean `true`.
    True,
    /// The null value.
    Null,
    /// The end of an array or map of indefinite length.
    Break,
}

/// Decodes the CBOR head at the start of `bytes` and returns it with its length in bytes. Returns `None` if the head is
/// incomplete.
pub(crate) fn head(bytes: &[u8]) -> Result<Option<(Head, usize)>, WireError> {
    let Some((first, rest)) = bytes.split_first() else { return Ok(None) };
    let (major, short) = (first >> 5, first & 0x1f);
    let length = match short {
        0..=23 | 31 => 0,
        24..=27 => 1_usize << (short - 24),
        _ => return Err(WireError::Unexpected("a CBOR head uses a reserved length code")),
    };
    let Some(long) = rest.get(..length) else { return Ok(None) };
    let value =
        if length == 0 { short.into() } else { long.iter().fold(0, |value, byte| value << 8 | u64::from(*byte)) };
    let is_open = short == 31;
    let head = match major {
        4 if is_open => Head::Array(None),
        5 if is_open => Head::Map(None),
        7 if is_open => Head::Break,
        _ if is_open => return Err(WireError::Unexpected("indefinite-length strings are not supported")),
        0 => Head::Unsigned(value),
        1 => Head::Negative(value),
        2 => Head::Bytes(value),
        3 => Head::Text(value),
        4 => Head::Array(Some(value)),
        5 => Head::Map(Some(value)),
        6 => Head::Tag(value),
        _ => match first {
            0xf4 => Head::False,
            0xf5 => Head::True,
            0xf6 => Head::Null,
            0xfb => Head::Float(value),
            _ => return Err(WireError::Unexpected("unsupported CBOR float size or simple value")),
        },
    };
    Ok(Some((head, 1 + length)))
}

/// Writes a CBOR head in its shortest encoding.
pub fn write_head(head: Head, out: &mut Vec<u8>) {
    let (major, value) = match head {
        Head::Unsigned(value) => (0, value),
        Head::Negative(value) => (1, value),
        Head::Bytes(length) => (2, length),
        Head::Text(length) => (3, length),
        Head::Array(Some(length)) => (4, length),
        Head::Map(Some(length)) => (5, length),
        Head::Tag(tag) => (6, tag),
        Head::Array(None) => return out.push(0x9f),
        Head::Map(None) => return out.push(0xbf),
        Head::False => return out.push(0xf4),
        Head::True => return out.push(0xf5),
        Head::Null => return out.push(0xf6),
        Head::Break => return out.push(0xff),
        Head::Float(bits) => {
            out.push(0xfb);
            return out.extend(bits.to_be_bytes());
        }
    };
    let major = major << 5;
    let bytes = value.to_be_bytes();
    match value {
        0..24 => out.push(major | bytes[7]),
        24..0x100 => out.extend([major | 24, bytes[7]]),
        0x100..0x1_0000 => {
            out.push(major | 25);
            out.extend(&bytes[6..]);
        }
        0x1_0000..0x1_0000_0000 => {
            out.push(major | 26);
            out.extend(&bytes[4..]);
        }
        _ => {
            out.push(major | 27);
            out.extend(bytes);
        }
    }
}

/// Writes a CBOR byte string.
pub fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_head(Head::Bytes(bytes.len() as u64), out);
    out.extend(bytes);
}

/// Writes a CBOR text string.
pub fn write_text(text: &str, out: &mut Vec<u8>) {
    write_head(Head::Text(text.len() as u64), out);
    out.extend(text.as_bytes());
}

/// Writes a 64-bit CBOR float.
pub fn write_float(number: f64, out: &mut Vec<u8>) {
    write_head(Head::Float(number.to_bits()), out);
}

/// Reads consecutive CBOR data items from a byte slice.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'b> {
    bytes: &'b [u8],
}

impl<'b> Reader<'b> {
    pub fn new(bytes: &'b [u8]) -> Reader<'b> {
        Reader { bytes }
    }

    /// Returns the unread bytes.
    pub fn rest(&self) -> &'b [u8] {
        self.bytes
    }

    /// Returns an error if any bytes are left unread.
    pub fn end(&self) -> Result<(), WireError> {
        if self.bytes.is_empty() {
            Ok(())
        } else {
            Err(WireError::Unexpected("trailing bytes after the last CBOR item"))
        }
    }

    pub fn head(&mut self) -> Result<Head, WireError> {
        let (head, length) = head(self.bytes)?.ok_or(WireError::Truncated)?;
        self.bytes = self.bytes.get(length..).unwrap_or_default();
        Ok(head)
    }

    /// Consumes and returns `length` bytes: the content of a string whose head was just read.
    pub fn take(&mut self, length: u64) -> Result<&'b [u8], WireError> {
        let length = usize::try_from(length).map_err(|_| WireError::Truncated)?;
        let (taken, rest) = self.bytes.split_at_checked(length).ok_or(WireError::Truncated)?;
        self.bytes = rest;
        Ok(taken)
    }

    /// Skips the next CBOR item. Fails if the item contains an array or map of indefinite length.
    pub fn skip(&mut self) -> Result<(), WireError> {
        let mut items = 1_u64;
        while items > 0 {
            items -= 1;
            match self.head()? {
                Head::Bytes(length) | Head::Text(length) => drop(self.take(length)?),
                Head::Array(Some(length)) => items = items.saturating_add(length),
                Head::Map(Some(length)) => items = items.saturating_add(length.saturating_mul(2)),
                Head::Tag(_) => items = items.saturating_add(1),
                Head::Array(None) | Head::Map(None) | Head::Break => {
                    return Err(WireError::Unexpected("expected an array or map of definite length"));
                }
                Head::Unsigned(_) | Head::Negative(_) | Head::Float(_) | Head::False | Head::True | Head::Null => {}
            }
        }
        Ok(())
    }

    pub fn text(&mut self) -> Result<&'b str, WireError> {
        match self.head()? {
            Head::Text(length) => self.utf8(length),
            _ => Err(WireError::Unexpected("expected a text string")),
        }
    }

    pub fn utf8(&mut self, length: u64) -> Result<&'b str, WireError> {
        std::str::from_utf8(self.take(length)?).map_err(|_| WireError::Unexpected("a string is not valid UTF-8"))
    }

    /// Reads a byte string that holds an encoded key, item or expression.
    pub fn bytes(&mut self) -> Result<Bytes, WireError> {
        match self.head()? {
            Head::Bytes(length) if length > PART_BYTES_MAX as u64 => Err(WireError::TooLong { max: PART_BYTES_MAX }),
            Head::Bytes(length) => self.take(length).map(Bytes::copy_from_slice),
            _ => Err(WireError::Unexpected("expected a byte string")),
        }
    }

    /// Reads a name. Accepts both a byte string and a text string, because clients differ in how they encode names.
    pub fn name(&mut self) -> Result<&'b str, WireError> {
        match self.head()? {
            Head::Bytes(length) | Head::Text(length) => self.utf8(length),
            _ => Err(WireError::Unexpected("expected a name")),
        }
    }

    /// Consumes the next item if it is null, and returns whether it was.
    pub fn null(&mut self) -> Result<bool, WireError> {
        let is_null = matches!(head(self.bytes)?, Some((Head::Null, _)));
        if is_null {
            self.head()?;
        }
        Ok(is_null)
    }

    pub fn unsigned(&mut self) -> Result<u64, WireError> {
        match self.head()? {
            Head::Unsigned(value) => Ok(value),
            _ => Err(WireError::Unexpected("expected an unsigned integer")),
        }
    }

    /// Reads a boolean, which may also be encoded as 0 or 1.
    pub fn flag(&mut self) -> Result<bool, WireError> {
        match self.head()? {
            Head::False | Head::Unsigned(0) => Ok(false),
            Head::True | Head::Unsigned(1) => Ok(true),
            _ => Err(WireError::Unexpected("expected a boolean")),
        }
    }

    /// Reads the head of a map and returns its number of pairs.
    pub fn map(&mut self) -> Result<u64, WireError> {
        match self.head()? {
            Head::Map(Some(length)) => Ok(length),
            _ => Err(WireError::Unexpected("expected a map")),
        }
    }

    /// Reads the head of an array and returns its number of elements.
    pub fn array(&mut self) -> Result<u64, WireError> {
        match self.head()? {
            Head::Array(Some(length)) => Ok(length),
            _ => Err(WireError::Unexpected("expected an array")),
        }
    }

    /// Reads the head of an array and fails unless the array has exactly `length` elements.
    pub fn array_of(&mut self, length: u64) -> Result<(), WireError> {
        if self.array()? == length {
            Ok(())
        } else {
            Err(WireError::Unexpected("an array has the wrong number of elements"))
        }
    }
}
