//! The records of an import file, and the two kinds of error: an invalid record, and a file that cannot be read
//! further.

use stator_dynamodb_model::api::operation::RecordCondition;
use stator_item::{Item, NameError, ValueError, json::ErrorKind};

/// The maximum size of an import record's text. It equals the maximum size of an API request.
pub(crate) const RECORD_BYTES_MAX: usize = 16 << 20;
/// The maximum number of values in a record, which bounds the memory of the parsed record. No valid item reaches it,
/// because each value takes at least one byte and the item size limit is lower.
pub(crate) const RECORD_VALUES_MAX: usize = 500_000;
/// Error messages are truncated to this length, because they may quote a large value.
const TEXT_CHARACTERS_MAX: usize = 1_000;

/// A parsed record: an item to write. Its values are valid, but its size and keys have not been checked.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Record {
    /// The item to write.
    pub item: Item,
    /// The condition for the write. It is always empty in imports, because only bulk put operations support conditions.
    pub condition: RecordCondition,
}

/// A record of a file, or the error if only this record is invalid. Reading continues in both cases.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    /// The record's zero-based position in the file. Blank lines and a header row are not counted.
    pub index: u64,
    /// The record, or a message that explains why it is invalid.
    pub record: Result<Record, String>,
}

/// An error that prevents reading the rest of an import file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FileReadError {
    /// The file fails a checksum, is truncated, or does not have the specified compression. The records that were
    /// already read from it may be wrong.
    #[error("{0}. Remainder of the file will not be processed")]
    Damaged(String),
    /// A quoted CSV field does not end as RFC 4180 requires, so the end of its row is unknown.
    #[error("{0}. Remainder of the file will not be processed")]
    Quoting(String),
    /// The text is not in the specified format.
    #[error("{0}. Remainder of the file will not be processed")]
    Text(String),
}

/// An error in the text of one record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ParseError {
    /// The record is well formed but is not a valid item. Only this record is skipped.
    Invalid(String),
    /// The record has a syntax error, which stops the reading of the file.
    Malformed(String),
    /// A quoted CSV field is not closed properly. See [`FileReadError::Quoting`].
    Quoting(String),
}

impl ParseError {
    pub(crate) fn invalid(text: impl ToString) -> ParseError {
        ParseError::Invalid(truncate_message(text))
    }

    pub(crate) fn malformed(text: impl ToString) -> ParseError {
        ParseError::Malformed(truncate_message(text))
    }

    pub(crate) fn too_large() -> ParseError {
        ParseError::invalid("Item size has exceeded the maximum allowed size")
    }
}

fn truncate_message(text: impl ToString) -> String {
    text.to_string().chars().take(TEXT_CHARACTERS_MAX).collect()
}

/// As in AWS's bulk puts, an unknown type, a malformed number or invalid base64 aborts the whole file.
impl From<ValueError> for ParseError {
    fn from(error: ValueError) -> ParseError {
        match (&error, error.kind()) {
            (ValueError::Empty | ValueError::NotANumber(_), _) | (_, ErrorKind::Serialization) => {
                ParseError::malformed(error)
            }
            (_, ErrorKind::Validation) => ParseError::invalid(error),
        }
    }
}

impl From<NameError> for ParseError {
    fn from(error: NameError) -> ParseError {
        ParseError::invalid(error)
    }
}
