//! Errors from decoding rows.

use thiserror::Error;

/// An error from decoding a row. Keep this type small, because every decoding step returns it in a `Result`: with a
/// string in it, writing an item as JSON takes about 8% longer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum RowError {
    /// The row was written by a newer release. The replica must stop instead of guessing the format.
    #[error("row version {0} is not supported by this release")]
    UnknownVersion(u8),
    /// The bytes are corrupt: no release writes such a row.
    #[error("the row is corrupt: {0}")]
    Damaged(Damage),
}

/// The way in which a row is corrupt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Damage {
    /// The bytes end in the middle of the item.
    #[error("it is truncated")]
    Truncated,
    /// The bytes end in the middle of the header.
    #[error("its header is truncated")]
    TruncatedHeader,
    /// The stored item size differs from the actual size.
    #[error("the size in its header does not match its item")]
    WrongSize,
    /// Bytes remain after a standalone value.
    #[error("it has trailing bytes after its value")]
    BytesAfterValue,
    /// Bytes remain after the last element of an item or collection.
    #[error("it has trailing bytes after its last element")]
    BytesAfterElements,
    /// Lists and maps are nested beyond the decoder's limit.
    #[error("it is nested too deeply")]
    TooDeep,
    /// A varint has redundant trailing zero bytes.
    #[error("a length is not in its shortest form")]
    PaddedLength,
    /// A varint is longer than five bytes.
    #[error("a length is out of range")]
    LengthOutOfRange,
    /// A value has an unknown type tag.
    #[error("a value has an unknown type tag")]
    UnknownType,
    /// A number is not a canonical encoding.
    #[error("a number is not in normal form")]
    Number,
    /// A string or attribute name is not valid UTF-8.
    #[error("a string is not UTF-8")]
    Utf8,
    /// A string's tag is wrong about whether the string is plain (ASCII that needs no JSON escaping). The JSON writer
    /// trusts this tag.
    #[error("a string's type tag does not match its content")]
    WrongTag,
    /// The members of a set are not strictly ascending.
    #[error("the members of a set are not sorted")]
    SetOrder,
    /// The attribute names are not strictly ascending.
    #[error("the attributes are not sorted by name")]
    AttributeOrder,
}
