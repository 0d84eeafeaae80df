//! Computes an upper bound on the memory needed to parse a request, without parsing it.
//!
//! The gateway reserves this amount before it parses. The bound covers the JSON tree, the validated input, the commands
//! and one encoding of them. A test of `stator-dynamodb-model` checks it against an allocator.
//! See `docs/design/memory.md`.

use stator_expression::REPEATED_BYTES_MAX;

/// Fixed memory overhead per request in bytes, for its parsed input, the commands that it sends to partitions, and
/// their smallest buffers.
const REQUEST_BYTES: usize = 8 << 10;
/// Overhead per JSON or CBOR value in bytes, for its tree nodes, which are stored in vectors that may be half empty.
const VALUE_BYTES: usize = 512;
/// Bytes reserved per byte of an expression or statement. Two bytes of text can become an operand, which is stored in
/// both the parsed request and the partition command.
const EXPRESSION_FACTOR: usize = 128;
/// Maximum bytes counted per expression or statement. Longer ones are rejected before they are parsed.
const EXPRESSION_BYTES_MAX: usize = 8 << 10;
/// Number of copies of each name or value that a request may hold in memory. Copies are made when it is parsed, encoded
/// in a command, and buffered for hashing or for sending to another node.
pub const COPIES: usize = 6;
/// Maximum number of placeholder occurrences in a request's expressions that are checked for duplicates. Further
/// occurrences are all assumed to be duplicates.
const COMPARED_USES_MAX: usize = 1024;
/// Maximum number of JSON values in a request that uploads function code. Valid requests have far fewer.
pub const UPLOAD_VALUES_MAX: usize = 1 << 16;

/// Returns the maximum bytes needed to parse and execute a request with this JSON body, excluding the body itself.
/// Accepts any bytes and runs in linear time.
pub fn of_json(body: &[u8]) -> usize {
    let mut scan = scan_json(body);
    let uses = scan.uses.len();
    scan.uses.sort_unstable();
    scan.uses.dedup();
    let repeats = scan.repeats + uses - scan.uses.len();
    let repeated_bytes = repeats.saturating_mul(scan.placeholders_bytes).min(REPEATED_BYTES_MAX);
    of_values(body.len() + repeated_bytes, scan.values) + scan.expression_bytes * EXPRESSION_FACTOR
}

/// Like [`of_json`], for an upload of function code. Its zip may be copied once to remove escapes and is then decoded.
/// Returns `None` if the body has more than [`UPLOAD_VALUES_MAX`] values, because its tree could take gigabytes.
pub fn of_upload(body: &[u8]) -> Option<usize> {
    let values = scan_json(body).values;
    (values <= UPLOAD_VALUES_MAX).then(|| of_values(0, values) + 2 * body.len())
}

fn scan_json(body: &[u8]) -> Scan<'_> {
    let mut scan = Scan::default();
    let mut at = 0;
    while let Some(&byte) = body.get(at) {
        at += 1;
        match byte {
            b'"' => {
                let (text, is_escaped) = string(body.get(at..).unwrap_or_default());
                at += text.len() + 1;
                scan.string(text, is_escaped);
            }
            b'{' | b'[' => scan.open(at),
            b'}' | b']' => scan.close(at),
            b',' => {
                scan.values += 1;
                scan.name = None;
            }
            _ => {}
        }
    }
    scan
}

/// Like [`of_json`], for a request in another encoding that has this many bytes and values.
pub fn of_values(bytes: usize, values: usize) -> usize {
    REQUEST_BYTES + bytes * COPIES + values * VALUE_BYTES
}

/// Returns the JSON string up to its closing quote, and whether it contains an escape.
fn string(rest: &[u8]) -> (&[u8], bool) {
    let mut from = 0;
    while let Some(found) = rest.get(from..).and_then(|tail| memchr::memchr2(b'"', b'\\', tail)) {
        let (text, tail) = rest.split_at(from + found);
        if tail.starts_with(b"\"") {
            return (text, from > 0);
        }
        from += found + 2;
    }
    (rest, from > 0)
}

#[derive(Default)]
struct Scan<'b> {
    values: usize,
    depth: usize,
    /// The last string, if it may be a JSON object key, and whether it contains an escape. An escaped key is assumed to
    /// match any request field.
    name: Option<(&'b [u8], bool)>,
    expression_bytes: usize,
    /// The placeholders used in all expressions, up to `COMPARED_USES_MAX`.
    uses: Vec<&'b [u8]>,
    /// Number of placeholder occurrences that are not recorded in `uses` and are assumed to repeat an earlier
    /// placeholder.
    repeats: usize,
    /// Nesting depth and byte offset of the `ExpressionAttributeNames` or `ExpressionAttributeValues` map that is
    /// currently being scanned.
    placeholders: Option<(usize, usize)>,
    /// Length in bytes of the longest `ExpressionAttributeNames` or `ExpressionAttributeValues` map. It bounds the
    /// encoded size of every name and value in these maps.
    placeholders_bytes: usize,
}

impl<'b> Scan<'b> {
    fn open(&mut self, at: usize) {
        self.values += 1;
        self.depth += 1;
        if let Some((name, is_escaped)) = self.name.take()
            && (is_escaped || name.starts_with(b"ExpressionAttribute"))
        {
            self.placeholders.get_or_insert((self.depth, at));
        }
    }

    fn close(&mut self, at: usize) {
        if let Some((depth, start)) = self.placeholders
            && depth == self.depth
        {
            self.placeholders_bytes = self.placeholders_bytes.max(at - start);
            self.placeholders = None;
        }
        self.depth = self.depth.saturating_sub(1);
    }

    fn string(&mut self, text: &'b [u8], is_escaped: bool) {
        let Some((name, is_name_escaped)) = self.name.take() else {
            self.name = Some((text, is_escaped));
            return;
        };
        if is_name_escaped || name.ends_with(b"Expression") || name == b"Statement" {
            self.expression(text, is_escaped);
        }
    }

    fn expression(&mut self, text: &'b [u8], is_escaped: bool) {
        self.expression_bytes += text.len().min(EXPRESSION_BYTES_MAX);
        if is_escaped && memchr::memmem::find(text, b"\\u").is_some() {
            // A Unicode escape may hide a placeholder. Assume the worst case of one placeholder per two bytes.
            self.repeats += text.len() / 2;
            return;
        }
        for start in memchr::memchr2_iter(b':', b'#', text) {
            if self.uses.len() == COMPARED_USES_MAX {
                self.repeats += 1;
                continue;
            }
            let (_, tail) = text.split_at(start);
            let length = tail.iter().skip(1).take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count();
            self.uses.push(tail.split_at(1 + length).0);
        }
    }
}
