//! The subset of CBOR (RFC 8949) that the DAX protocol uses. Each data item is a head (type and length or value),
//! followed by its content. minicbor encodes and decodes the heads, and this module refuses the types that DAX lacks.

use bytes::Bytes;
use minicbor::{
    Decoder, Encoder,
    data::{Tag, Type},
    decode, encode,
};
use stator_item::size::ITEM_BYTES_MAX;
use std::convert::Infallible;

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
    let mut decoder = Decoder::new(bytes);
    let decoded = match decoder.datatype() {
        Ok(Type::U8 | Type::U16 | Type::U32 | Type::U64) => decoder.u64().map(Head::Unsigned),
        Ok(Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::Int) => {
            decoder.int().map(|value| Head::Negative((-1 - i128::from(value)) as u64))
        }
        Ok(Type::Bytes) => string_length(&mut decoder).map(Head::Bytes),
        Ok(Type::String) => string_length(&mut decoder).map(Head::Text),
        Ok(Type::Array | Type::ArrayIndef) => decoder.array().map(Head::Array),
        Ok(Type::Map | Type::MapIndef) => decoder.map().map(Head::Map),
        Ok(Type::Tag) => decoder.tag().map(|tag| Head::Tag(tag.as_u64())),
        Ok(Type::F64) => decoder.f64().map(|number| Head::Float(number.to_bits())),
        Ok(Type::Bool) => decoder.bool().map(|flag| if flag { Head::True } else { Head::False }),
        Ok(Type::Null) => decoder.null().map(|()| Head::Null),
        Ok(Type::Break) => return Ok(Some((Head::Break, 1))),
        Ok(Type::BytesIndef | Type::StringIndef) => {
            return Err(WireError::Unexpected("indefinite-length strings are not supported"));
        }
        Ok(_) => return Err(WireError::Unexpected("unsupported CBOR float size, simple value or length code")),
        Err(error) => Err(error),
    };
    match decoded {
        Ok(head) => Ok(Some((head, decoder.position()))),
        Err(error) if error.is_end_of_input() => Ok(None),
        Err(_) => Err(WireError::Unexpected("a CBOR head is malformed")),
    }
}

/// Decodes the head of the string at the start of the decoder's input. minicbor returns only whole strings, but an
/// oversized one must be refused before it arrives. Without its major type, the head is an unsigned integer.
fn string_length(decoder: &mut Decoder<'_>) -> Result<u64, decode::Error> {
    const MAJOR_TYPE: u8 = 0xe0;
    let mut head = [0; 9];
    let available = decoder.input().len().min(head.len());
    head[..available].copy_from_slice(&decoder.input()[..available]);
    head[0] &= !MAJOR_TYPE;
    let mut integer = Decoder::new(&head[..available]);
    integer.u64().inspect(|_| decoder.set_position(integer.position()))
}

fn written<T>(result: Result<T, encode::Error<Infallible>>) {
    result.expect("writing to a Vec cannot fail");
}

/// Writes a CBOR head in its shortest encoding. A float is always 64 bits wide.
pub fn write_head(head: Head, out: &mut Vec<u8>) {
    let mut encoder = Encoder::new(out);
    written(match head {
        Head::Unsigned(value) => encoder.u64(value),
        Head::Negative(value) => encoder.i128(-1 - i128::from(value)),
        Head::Bytes(length) => encoder.bytes_len(length),
        Head::Text(length) => encoder.str_len(length),
        Head::Array(Some(length)) => encoder.array(length),
        Head::Array(None) => encoder.begin_array(),
        Head::Map(Some(length)) => encoder.map(length),
        Head::Map(None) => encoder.begin_map(),
        Head::Tag(tag) => encoder.tag(Tag::new(tag)),
        Head::Float(bits) => encoder.f64(f64::from_bits(bits)),
        Head::False => encoder.bool(false),
        Head::True => encoder.bool(true),
        Head::Null => encoder.null(),
        Head::Break => encoder.end(),
    });
}

/// Writes an integer of at most 38 digits, as a bignum if it does not fit in a head.
pub(crate) fn write_integer(is_negative: bool, magnitude: u128, out: &mut Vec<u8>) {
    let value = magnitude.cast_signed();
    written(Encoder::new(out).i128(if is_negative { -value } else { value }));
}

/// Writes a CBOR byte string.
pub fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    written(Encoder::new(out).bytes(bytes));
}

/// Writes a CBOR text string.
pub fn write_text(text: &str, out: &mut Vec<u8>) {
    written(Encoder::new(out).str(text));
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

    /// Skips the next CBOR item. Fails if the item contains a break or an indefinite length, both of which minicbor's
    /// `skip` accepts.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_of_each_width_round_trips_and_is_incomplete_when_truncated() {
        let widths = [(23, 1), (24, 2), (0xff, 2), (0x100, 3), (0x1_0000, 5), (1 << 32, 9), (u64::MAX, 9)];
        let (array, map) = (|length| Head::Array(Some(length)), |length| Head::Map(Some(length)));
        let types: [fn(u64) -> Head; 7] =
            [Head::Unsigned, Head::Negative, Head::Bytes, Head::Text, array, map, Head::Tag];
        let sized = widths.into_iter().flat_map(|(value, length)| types.map(|new| (new(value), length)));
        let short = [Head::Array(None), Head::Map(None), Head::False, Head::True, Head::Null, Head::Break];
        for (expected, length) in sized.chain(short.map(|head| (head, 1))).chain([(Head::Float(1.5_f64.to_bits()), 9)])
        {
            let mut out = Vec::new();
            write_head(expected, &mut out);
            assert_eq!((head(&out), out.len()), (Ok(Some((expected, length))), length));
            assert!((0..length).all(|end| head(&out[..end]) == Ok(None)), "{expected:?}");
        }
    }
}
