//! CBOR (RFC 8949), as much of it as the protocol has: heads, which say what follows, and their contents.

use bytes::Bytes;
use stator_item::size::ITEM_BYTES_MAX;

/// Longest key, values of an item, or expression. Items are shorter as a rule, but clients may spell their numbers at length.
const PART_BYTES_MAX: usize = 4 * ITEM_BYTES_MAX;

/// Why bytes are no message of this protocol.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum WireError {
    #[error("the message ends in the middle")]
    Truncated,
    #[error("the message has {0} where it cannot have it")]
    Unexpected(&'static str),
    #[error("the message is nested more than {max} levels deep")]
    TooDeep { max: usize },
    #[error("the message has more than {max} bytes")]
    TooLong { max: usize },
    /// In DynamoDB's words, as are the next.
    #[error("Item size has exceeded the maximum allowed size")]
    ItemTooLarge,
    #[error(transparent)]
    Value(#[from] stator_item::ValueError),
    #[error(transparent)]
    Expression(#[from] stator_expression::ExpressionError),
}

/// What an item is. Lengths are of what follows: bytes, elements, or pairs of a map; `None`: until a `Break`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Head {
    Unsigned(u64),
    /// -1 less that.
    Negative(u64),
    Bytes(u64),
    Text(u64),
    Array(Option<u64>),
    Map(Option<u64>),
    Tag(u64),
    /// The bits of a number in binary floating point with 64 bits, the only ones that clients send and read.
    Float(u64),
    False,
    True,
    Null,
    Break,
}

/// The head at the beginning of these bytes, and its own length; `None`: they end before it does.
pub(crate) fn head(bytes: &[u8]) -> Result<Option<(Head, usize)>, WireError> {
    let Some((first, rest)) = bytes.split_first() else { return Ok(None) };
    let (major, short) = (first >> 5, first & 0x1f);
    let length = match short {
        0..=23 | 31 => 0,
        24..=27 => 1_usize << (short - 24),
        _ => return Err(WireError::Unexpected("a reserved length")),
    };
    let Some(long) = rest.get(..length) else { return Ok(None) };
    let value =
        if length == 0 { short.into() } else { long.iter().fold(0, |value, byte| value << 8 | u64::from(*byte)) };
    let is_open = short == 31;
    let head = match major {
        4 if is_open => Head::Array(None),
        5 if is_open => Head::Map(None),
        7 if is_open => Head::Break,
        _ if is_open => return Err(WireError::Unexpected("a string in pieces")),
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
            _ => return Err(WireError::Unexpected("a number in short floating point")),
        },
    };
    Ok(Some((head, 1 + length)))
}

/// Writes a head in its shortest form.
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

/// Writes a string of bytes.
pub fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_head(Head::Bytes(bytes.len() as u64), out);
    out.extend(bytes);
}

/// Writes a text.
pub fn write_text(text: &str, out: &mut Vec<u8>) {
    write_head(Head::Text(text.len() as u64), out);
    out.extend(text.as_bytes());
}

/// Writes a number in binary floating point.
pub fn write_float(number: f64, out: &mut Vec<u8>) {
    write_head(Head::Float(number.to_bits()), out);
}

/// Reads items one after another.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'b> {
    bytes: &'b [u8],
}

impl<'b> Reader<'b> {
    pub fn new(bytes: &'b [u8]) -> Reader<'b> {
        Reader { bytes }
    }

    /// What was not read yet.
    pub fn rest(&self) -> &'b [u8] {
        self.bytes
    }

    /// Refuses what stands behind the last item.
    pub fn end(&self) -> Result<(), WireError> {
        if self.bytes.is_empty() { Ok(()) } else { Err(WireError::Unexpected("more behind its end")) }
    }

    pub fn head(&mut self) -> Result<Head, WireError> {
        let (head, length) = head(self.bytes)?.ok_or(WireError::Truncated)?;
        self.bytes = self.bytes.get(length..).unwrap_or_default();
        Ok(head)
    }

    /// What follows the head of a string.
    pub fn take(&mut self, length: u64) -> Result<&'b [u8], WireError> {
        let length = usize::try_from(length).map_err(|_| WireError::Truncated)?;
        let (taken, rest) = self.bytes.split_at_checked(length).ok_or(WireError::Truncated)?;
        self.bytes = rest;
        Ok(taken)
    }

    /// Passes over the next item, whose lengths all have to be there.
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
                    return Err(WireError::Unexpected("an array or map without a length"));
                }
                Head::Unsigned(_) | Head::Negative(_) | Head::Float(_) | Head::False | Head::True | Head::Null => {}
            }
        }
        Ok(())
    }

    pub fn text(&mut self) -> Result<&'b str, WireError> {
        match self.head()? {
            Head::Text(length) => self.utf8(length),
            _ => Err(WireError::Unexpected("something else than text")),
        }
    }

    pub fn utf8(&mut self, length: u64) -> Result<&'b str, WireError> {
        std::str::from_utf8(self.take(length)?).map_err(|_| WireError::Unexpected("text that is not UTF-8"))
    }

    /// A key, the values of an item, or an expression.
    pub fn bytes(&mut self) -> Result<Bytes, WireError> {
        match self.head()? {
            Head::Bytes(length) if length > PART_BYTES_MAX as u64 => Err(WireError::TooLong { max: PART_BYTES_MAX }),
            Head::Bytes(length) => self.take(length).map(Bytes::copy_from_slice),
            _ => Err(WireError::Unexpected("something else than bytes")),
        }
    }

    /// A string of bytes or a text, as clients differ in what they write names as.
    pub fn name(&mut self) -> Result<&'b str, WireError> {
        match self.head()? {
            Head::Bytes(length) | Head::Text(length) => self.utf8(length),
            _ => Err(WireError::Unexpected("something else than a name")),
        }
    }

    /// Passes over a null. `false`: there is something else.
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
            _ => Err(WireError::Unexpected("something else than a number from zero on")),
        }
    }

    /// A boolean, or the number that stands for it.
    pub fn flag(&mut self) -> Result<bool, WireError> {
        match self.head()? {
            Head::False | Head::Unsigned(0) => Ok(false),
            Head::True | Head::Unsigned(1) => Ok(true),
            _ => Err(WireError::Unexpected("something else than a boolean")),
        }
    }

    /// The number of pairs that follow.
    pub fn map(&mut self) -> Result<u64, WireError> {
        match self.head()? {
            Head::Map(Some(length)) => Ok(length),
            _ => Err(WireError::Unexpected("something else than a map")),
        }
    }

    /// The number of elements that follow.
    pub fn array(&mut self) -> Result<u64, WireError> {
        match self.head()? {
            Head::Array(Some(length)) => Ok(length),
            _ => Err(WireError::Unexpected("something else than an array")),
        }
    }

    /// Refuses an array of another length.
    pub fn array_of(&mut self, length: u64) -> Result<(), WireError> {
        if self.array()? == length { Ok(()) } else { Err(WireError::Unexpected("an array of another length")) }
    }
}
