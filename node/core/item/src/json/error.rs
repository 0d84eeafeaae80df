//! Errors for invalid attribute values, with DynamoDB's messages.

use crate::{number::NumberError, value::NameError};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;

/// The DynamoDB exception that a `ValueError` is returned as.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// `ValidationException`: the JSON has the right shape, but a value is not allowed.
    Validation,
    /// `SerializationException`: the JSON does not have the shape that the API model requires.
    Serialization,
}

/// The reason why JSON is not a valid attribute value. It displays as DynamoDB's error message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ValueError {
    /// The attribute value has no type field, such as `S` or `N`.
    #[error("Supplied AttributeValue is empty, must contain exactly one of the supported datatypes")]
    Empty,
    /// The attribute value has several type fields, such as `S` and `N`.
    #[error(
        "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes"
    )]
    MoreThanOneType,
    /// The `NULL` field is false.
    #[error("One or more parameter values were invalid: Null attribute value types must have the value of true")]
    NullNotTrue,
    /// An `SS` set has no elements.
    #[error("One or more parameter values were invalid: An string set  may not be empty")]
    EmptyStringSet,
    /// An `NS` set has no elements.
    #[error("One or more parameter values were invalid: An number set  may not be empty")]
    EmptyNumberSet,
    /// A `BS` set has no elements.
    #[error("One or more parameter values were invalid: Binary sets should not be empty")]
    EmptyBinarySet,
    /// A string set has duplicates. Holds all elements in request order.
    #[error("One or more parameter values were invalid: Input collection [{}] contains duplicates.", .0.join(", "))]
    DuplicateStrings(Vec<String>),
    /// A number set has numerically equal elements.
    #[error("Input collection contains duplicates")]
    DuplicateNumbers,
    /// A binary set has duplicates. Holds all elements in request order.
    #[error("One or more parameter values were invalid: Input collection [{}]of type BS contains \
        duplicates.", join_base64(.0))]
    DuplicateBinaries(Vec<Bytes>),
    /// The string is not a number. The message quotes the string unless it is empty.
    #[error("The parameter cannot be converted to a numeric value{}{}", if .0.is_empty() { "" } else { ": " }, .0)]
    NotANumber(String),
    /// A number is out of range or has too many digits.
    #[error(transparent)]
    Number(NumberError),
    /// Lists and maps are nested beyond the limit.
    #[error(
        "Nesting Levels have exceeded supported limits: Attributes in the item have nested levels beyond supported \
         limit"
    )]
    NestedTooDeep,
    /// An attribute name or map key is invalid.
    #[error(transparent)]
    Name(#[from] NameError),

    /// A JSON scalar appears where the API model expects another type.
    #[error("{actual} cannot be converted to {expected}")]
    WrongType {
        /// DynamoDB's name for the type of the JSON value.
        actual: &'static str,
        /// DynamoDB's name for the type that the model requires.
        expected: &'static str,
    },
    /// A JSON object appears where the API model expects another type.
    #[error("Start of structure or map found where not expected")]
    UnexpectedObject,
    /// A JSON array appears where the API model expects the named Java class.
    #[error("Unrecognized collection type class {0}")]
    UnexpectedArray(&'static str),
    /// A JSON scalar appears where the API model expects a list or map.
    #[error("Unexpected field type")]
    UnexpectedScalar,
    /// An attribute value is a JSON scalar instead of an object.
    #[error("Unexpected value type in payload")]
    NotAnObject,
    /// A JSON string appears where the API model expects a boolean.
    #[error("Unexpected token received from parser")]
    UnexpectedString,
    /// A binary value is not a JSON string.
    #[error("only base-64-encoded strings are convertible to bytes")]
    BinaryNotAString,
    /// A base64 string has an invalid length or padding. Holds the length.
    #[error("Base64 encoded length is expected a multiple of 4 bytes but found: {0}")]
    Base64Length(usize),
    /// A base64 string has an invalid character.
    #[error("Invalid Base64 character: '{0}'")]
    Base64Character(char),
    /// The last character before the base64 padding has nonzero unused bits.
    #[error("Invalid last non-pad Base64 character dectected")]
    Base64LastCharacter,
}

fn join_base64(binaries: &[Bytes]) -> String {
    let texts: Vec<String> = binaries.iter().map(|bytes| STANDARD.encode(bytes)).collect();
    texts.join(", ")
}

impl ValueError {
    /// Returns the DynamoDB exception that this error is returned as.
    pub fn kind(&self) -> ErrorKind {
        use ValueError::*;
        match self {
            Empty | MoreThanOneType | NullNotTrue | EmptyStringSet | EmptyNumberSet | EmptyBinarySet
            | DuplicateStrings(_) | DuplicateNumbers | DuplicateBinaries(_) | NotANumber(_) | Number(_)
            | NestedTooDeep | Name(_) => ErrorKind::Validation,
            WrongType { .. }
            | UnexpectedObject
            | UnexpectedArray(_)
            | UnexpectedScalar
            | NotAnObject
            | UnexpectedString
            | BinaryNotAString
            | Base64Length(_)
            | Base64Character(_)
            | Base64LastCharacter => ErrorKind::Serialization,
        }
    }
}
