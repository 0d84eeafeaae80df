//! Reads the JSON around the records of a file, without holding the file in memory: arrays, the output of Scan, the
//! input of BatchWriteItem.
//!
//! It checks all that could hide records: brackets that never close, unknown members, a second table, a scan that has
//! more pages. Misplaced commas and colons lose nothing, and are tolerated.

use crate::record::Fault;

/// The members of a page of Scan or Query, with those that the AWS CLI and SDKs add.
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
/// Longer than a table's ARN. The rest of a longer string is dropped.
const NAME_BYTES_MAX: usize = 1_100;

/// Where the records are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Container {
    /// At the top, or in arrays there.
    Sequence,
    /// In `Items` of one or more objects.
    ScanPages,
    /// In the table's array of one or more objects, which may be inside `RequestItems`.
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
    /// Open brackets, without those of arrays of records.
    depth: u64,
    open_arrays: u64,
    last_string: Vec<u8>,
    /// The current member of the top-level object.
    member: Vec<u8>,
    /// Of the current top-level object.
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

    /// Consumes `rest` up to the first byte of the next record, or all of it.
    pub(crate) fn skip(&mut self, rest: &mut &[u8]) -> Result<(), Fault> {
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

    /// Checks that the file may end here.
    pub(crate) fn finish(&self) -> Result<(), Fault> {
        if self.depth > 0 || self.open_arrays > 0 {
            return Err(Fault::malformed("The file is truncated: it ends before its closing bracket"));
        }
        if self.has_next_page {
            return Err(Fault::malformed(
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

    fn outside_string(&mut self, byte: u8) -> Result<(), Fault> {
        if self.depth == 1 && matches!(byte, b'{' | b'"') && self.member_is(&["LastEvaluatedKey", "NextToken"]) {
            self.has_next_page = true;
        }
        match (byte, self.depth) {
            _ if byte.is_ascii_whitespace() => {}
            (b'{', 0) => (self.depth, self.has_records_array, self.has_next_page) = (1, false, false),
            (_, 0) => return Err(Fault::malformed("The file must consist of JSON objects")),
            (b'"', _) => {
                self.last_string.clear();
                self.lexer = Lexer::InString;
            }
            (b':', 1) => self.begin_member()?,
            (b',', 1) => self.member.clear(),
            (b'[', _) if self.is_at_records() => self.begin_records()?,
            (b'{', 1) if self.member_is(&["RequestItems"]) => self.depth += 1,
            (b'{', _) if self.container == Container::BatchRequests => {
                return Err(Fault::malformed("The requests for a table must be an array"));
            }
            (b'{' | b'[', _) => self.depth += 1,
            (b'}' | b']', 1) if !self.has_records_array => {
                return Err(Fault::malformed("An object in the file has no array of items"));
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

    fn begin_member(&mut self) -> Result<(), Fault> {
        self.member.clone_from(&self.last_string);
        if self.container == Container::ScanPages && !self.member_is(&SCAN_MEMBERS) {
            let name = String::from_utf8_lossy(&self.member);
            return Err(Fault::malformed(format!("The output of a scan has no member {name}")));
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

    fn begin_records(&mut self) -> Result<(), Fault> {
        let first = self.table.get_or_insert_with(|| self.last_string.clone());
        if *first != self.last_string {
            let (first, second) = (String::from_utf8_lossy(first), String::from_utf8_lossy(&self.last_string));
            return Err(Fault::malformed(format!(
                "The file has requests for two tables, {first} and {second}. Split it into one file for each table"
            )));
        }
        (self.open_arrays, self.has_records_array) = (1, true);
        Ok(())
    }
}
