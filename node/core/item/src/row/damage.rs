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
    #[error("the stored row ends in the middle of its header")]
    TruncatedHeader,
    /// The stored item size differs from the actual size.
    #[error("the item size recorded in the row header differs from the actual size")]
    WrongSize,
    /// Bytes remain after a standalone value.
    #[error("a stored value is followed by extra bytes")]
    BytesAfterValue,
    /// Bytes remain after the last element of an item or collection.
    #[error(
        "the stored item has extra bytes after the last element of a list, map or set, or after its last attribute"
    )]
    BytesAfterElements,
    /// Lists and maps are nested beyond the decoder's limit.
    #[error("the stored item has lists or maps that are nested too deeply")]
    TooDeep,
    /// A varint has redundant trailing zero bytes.
    #[error("a length field in the stored item has unexpected padding bytes")]
    PaddedLength,
    /// A varint is longer than five bytes.
    #[error("a length field in the stored item is too long")]
    LengthOutOfRange,
    /// A value has an unknown type tag.
    #[error("a stored value has an unknown attribute type")]
    UnknownType,
    /// A number is not a canonical encoding.
    #[error("a stored number is incorrectly encoded")]
    Number,
    /// A string or attribute name is not valid UTF-8.
    #[error("a string is not UTF-8")]
    Utf8,
    /// A string's tag is wrong about whether the string is plain (ASCII that needs no JSON escaping). The JSON writer
    /// trusts this tag.
    #[error("a stored string is wrongly marked as needing, or not needing, JSON escaping")]
    WrongTag,
    /// The members of a set are not strictly ascending.
    #[error("a stored set has elements that are out of order or repeated")]
    SetOrder,
    /// The attribute names are not strictly ascending.
    #[error("the stored item has attribute names that are out of order or repeated")]
    AttributeOrder,
}
