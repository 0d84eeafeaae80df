//! What a file holds, and the two ways in which it can be wrong.

use stator_api::operation::RecordCondition;
use stator_item::{Item, NameError, ValueError, json::ErrorKind};

/// The longest text of a record, as of a request.
pub(crate) const RECORD_BYTES_MAX: usize = 16 << 20;
/// The most values of a record: more than an item has bytes. It bounds what the text becomes in memory.
pub(crate) const RECORD_VALUES_MAX: usize = 500_000;
/// An error's text is cut here: it may quote a value.
const TEXT_CHARACTERS_MAX: usize = 1_000;

/// An item to be put. Its values are valid; its size and keys have not been looked at.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Record {
    pub item: Item,
    pub condition: RecordCondition,
}

/// A record, or why it alone is invalid. The file goes on behind it.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    /// The first is 0. Blank lines and a header do not count.
    pub index: u64,
    pub record: Result<Record, String>,
}

/// Why the rest of a file cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unreadable {
    /// The stored bytes fail a checksum, are truncated, or are not in the compression that was named. The records
    /// that were read from them may be wrong.
    #[error("{0}. Remainder of the file will not be processed")]
    Damaged(String),
    /// A quoted field of CSV does not end as RFC 4180 demands, so it is unknown where its row ends.
    #[error("{0}. Remainder of the file will not be processed")]
    Quoting(String),
    /// The text is not in the format that was named.
    #[error("{0}. Remainder of the file will not be processed")]
    Text(String),
}

/// What is wrong with the text of one record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// It is well formed, and no table would take it.
    Invalid(String),
    Malformed(String),
    /// See [`Unreadable::Quoting`].
    Quoting(String),
}

impl Fault {
    pub(crate) fn invalid(text: impl ToString) -> Fault {
        Fault::Invalid(cut(text))
    }

    pub(crate) fn malformed(text: impl ToString) -> Fault {
        Fault::Malformed(cut(text))
    }

    pub(crate) fn too_large() -> Fault {
        Fault::invalid("Item size has exceeded the maximum allowed size")
    }
}

fn cut(text: impl ToString) -> String {
    text.to_string().chars().take(TEXT_CHARACTERS_MAX).collect()
}

/// AWS's bulk puts give a file up at an unknown type and at what is no number or no base64.
impl From<ValueError> for Fault {
    fn from(error: ValueError) -> Fault {
        match (&error, error.kind()) {
            (ValueError::Empty | ValueError::NotANumber(_), _) | (_, ErrorKind::Serialization) => {
                Fault::malformed(error)
            }
            (_, ErrorKind::Validation) => Fault::invalid(error),
        }
    }
}

impl From<NameError> for Fault {
    fn from(error: NameError) -> Fault {
        Fault::invalid(error)
    }
}
