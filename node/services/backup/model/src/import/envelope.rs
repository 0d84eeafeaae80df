//! Parses the JSON that surrounds the records of a file (an array, Scan output or BatchWriteItem input) without holding
//! the file in memory.
//!
//! Anything that could cause records to be missed is an error: unclosed brackets, unknown members, a second table, or a
//! scan with more pages. Misplaced commas and colons are harmless, and are tolerated.
//!
//! It hands over to the splitter in the middle of a chunk, and shares its memory bound. That rules out actson 2.1,
//! which holds each string in memory, and struson 0.7, which needs a blocking reader.

use crate::import::record::ParseError;

/// The field names of a Scan or Query response, including those that the AWS CLI and SDKs add.
pub(crate) const SCAN_MEMBERS: [&str; 8] = [
    "Items",
    "Count",
    "ScannedCount",
    "ConsumedCapacity",
    "LastEvaluatedKey",
    "NextToken",
    "ResponseMetadata",
    "$metadata",
];
/// JSON field names are truncated to this length, which is enough for any table ARN.
const NAME_BYTES_MAX: usize = 1_100;

/// The JSON structure that contains a file's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Container {
    /// Records are at the top level or in top-level arrays.
    Sequence,
    /// Records are in the `Items` array of one or more objects.
    ScanPages,
    /// Records are in an array under the table's name, in one or more objects, optionally inside `RequestItems`.
    BatchRequests,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lexer {
    Outside,
    InString,
    AfterBackslash,
}

pub(crate) struct Envelope {
    container: Container,
    lexer: Lexer,
    /// The number of open brackets, not counting the arrays that contain records.
    depth: u64,
    open_arrays: u64,
    last_string: Vec<u8>,
    /// The name of the top-level JSON field that is being read.
    member: Vec<u8>,
    /// Whether an array of records has been seen in the current top-level JSON object.
    has_records_array: bool,
    has_next_page: bool,
    table: Option<Vec<u8>>,
}

impl Envelope {
    pub(crate) fn new(container: Container) -> Envelope {
        Envelope {
            container,
            lexer: Lexer::Outside,
            depth: 0,
            open_arrays: 0,
            last_string: Vec::new(),
            member: Vec::new(),
            has_records_array: false,
            has_next_page: false,
            table: None,
        }
    }

    /// Consumes `rest` up to the first byte of the next record, or entirely if no record starts in it.
    pub(crate) fn skip(&mut self, rest: &mut &[u8]) -> Result<(), ParseError> {
        while let Some((&byte, after)) = rest.split_first() {
            if self.open_arrays > 0 || self.container == Container::Sequence {
                match byte {
                    b'[' => self.open_arrays += 1,
                    b']' if self.open_arrays > 0 => self.open_arrays -= 1,
                    _ if byte == b',' || byte.is_ascii_whitespace() => {}
                    _ => break,
                }
            } else if self.lexer == Lexer::Outside {
                self.outside_string(byte)?;
            } else {
                self.inside_string(byte);
            }
            *rest = after;
        }
        Ok(())
    }

    /// Called at the end of the file. Fails if the file is truncated or holds an incomplete scan.
    pub(crate) fn finish(&self) -> Result<(), ParseError> {
        if self.depth > 0 || self.open_arrays > 0 {
            return Err(ParseError::malformed("The file is truncated: it ends before its closing bracket"));
        }
        if self.has_next_page {
            return Err(ParseError::malformed(
                "The scan is incomplete: its last page has LastEvaluatedKey or NextToken. Scan all pages",
            ));
        }
        Ok(())
    }

    fn inside_string(&mut self, byte: u8) {
        self.lexer = match (self.lexer, byte) {
            (Lexer::InString, b'"') => Lexer::Outside,
            (Lexer::InString, b'\\') => Lexer::AfterBackslash,
            _ => Lexer::InString,
        };
        if self.lexer != Lexer::Outside && self.last_string.len() < NAME_BYTES_MAX {
            self.last_string.push(byte);
        }
    }

    fn outside_string(&mut self, byte: u8) -> Result<(), ParseError> {
        if self.depth == 1 && matches!(byte, b'{' | b'"') && self.member_is(&["LastEvaluatedKey", "NextToken"]) {
            self.has_next_page = true;
        }
        match (byte, self.depth) {
            _ if byte.is_ascii_whitespace() => {}
            (b'{', 0) => (self.depth, self.has_records_array, self.has_next_page) = (1, false, false),
            (_, 0) => return Err(ParseError::malformed("The file must consist of JSON objects")),
            (b'"', _) => {
                self.last_string.clear();
                self.lexer = Lexer::InString;
            }
            (b':', 1) => self.begin_member()?,
            (b',', 1) => self.member.clear(),
            (b'[', _) if self.is_at_records() => self.begin_records()?,
            (b'{', 1) if self.member_is(&["RequestItems"]) => self.depth += 1,
            (b'{', _) if self.container == Container::BatchRequests => {
                return Err(ParseError::malformed("The requests for a table must be an array"));
            }
            (b'{' | b'[', _) => self.depth += 1,
            (b'}' | b']', 1) if !self.has_records_array => {
                return Err(ParseError::malformed("An object in the file has no array of items"));
            }
            (b'}' | b']', depth) => {
                self.depth -= 1;
                if depth == 1 {
                    self.member.clear();
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn member_is(&self, names: &[&str]) -> bool {
        names.iter().any(|name| name.as_bytes() == self.member)
    }

    fn begin_member(&mut self) -> Result<(), ParseError> {
        self.member.clone_from(&self.last_string);
        if self.container == Container::ScanPages && !self.member_is(&SCAN_MEMBERS) {
            let name = String::from_utf8_lossy(&self.member);
            return Err(ParseError::malformed(format!("Unexpected member {name} in the Scan output")));
        }
        Ok(())
    }

    fn is_at_records(&self) -> bool {
        match self.container {
            Container::Sequence => true,
            Container::ScanPages => self.depth == 1 && self.member_is(&["Items"]),
            Container::BatchRequests => self.depth == 1 || self.depth == 2 && self.member_is(&["RequestItems"]),
        }
    }

    fn begin_records(&mut self) -> Result<(), ParseError> {
        let first = self.table.get_or_insert_with(|| self.last_string.clone());
        if *first != self.last_string {
            let (first, second) = (String::from_utf8_lossy(first), String::from_utf8_lossy(&self.last_string));
            return Err(ParseError::malformed(format!(
                "The file has requests for two tables, {first} and {second}. Split it into one file for each table"
            )));
        }
        (self.open_arrays, self.has_records_array) = (1, true);
        Ok(())
    }
}
