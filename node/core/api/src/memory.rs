//! An upper bound on the memory that parsing a request takes, found without parsing it.
//!
//! The gateway reserves that much before it parses. The bound covers the JSON tree, the checked input, the commands
//! and one encoding of them. `tests/memory.rs` checks it against an allocator. See `docs/design/memory.md`.

use bytes::Bytes;
use stator_expression::REPEATED_BYTES_MAX;

/// For every request: its input, its commands and their smallest buffers.
const REQUEST_BYTES: usize = 8 << 10;
/// For each JSON or CBOR value: its nodes in the trees, in vectors that may be half empty.
const VALUE_BYTES: usize = 512;
/// For each byte of an expression or statement, because two bytes can be an operand in the plan and in its command.
const EXPRESSION_FACTOR: usize = 128;
/// Longer expressions and statements are refused before they are parsed.
const EXPRESSION_BYTES_MAX: usize = 8 << 10;
/// Copies of each byte of a name or value: parsed, encoded in a command, and in the buffer for a hash or another node.
pub const COPIES: usize = 6;
/// Uses of placeholders beyond this number count as repeats, without being compared.
const COMPARED_USES_MAX: usize = 1024;
/// The most JSON values in an upload of a function's code. Far more than a valid request has.
pub const UPLOAD_VALUES_MAX: usize = 1 << 16;

/// The most bytes that a request with this JSON body holds while it is parsed and executed, without the body itself.
/// Accepts any bytes, and takes time linear in their length.
pub fn of_json(body: &[u8]) -> usize {
    let mut scan = scan_json(body);
    let uses = scan.uses.len();
    scan.uses.sort_unstable();
    scan.uses.dedup();
    let repeats = scan.repeats + uses - scan.uses.len();
    let repeated_bytes = repeats.saturating_mul(scan.placeholders_bytes).min(REPEATED_BYTES_MAX);
    total(body.len() + repeated_bytes, scan.values) + scan.expression_bytes * EXPRESSION_FACTOR
}

/// The same for an upload of a function's code, whose zip may be copied once to remove escapes and is then decoded.
/// `None` if the body has more than [`UPLOAD_VALUES_MAX`] values, because its tree could take gigabytes.
pub fn of_upload(body: &[u8]) -> Option<usize> {
    let values = scan_json(body).values;
    (values <= UPLOAD_VALUES_MAX).then(|| total(0, values) + 2 * body.len())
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

/// Like [`of_json`], for the arguments of a DAX request, without the names that its attribute lists stand for.
pub fn of_dax(arguments: &[Bytes]) -> usize {
    let counts = stator_dax::count_values(arguments);
    let bytes: usize = arguments.iter().map(Bytes::len).sum();
    total(bytes + counts.repeated_bytes, counts.values)
}

fn total(bytes: usize, values: usize) -> usize {
    REQUEST_BYTES + bytes * COPIES + values * VALUE_BYTES
}

/// The JSON string up to its closing quote, and whether it has an escape.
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
    /// The last string, if its value may follow, and whether it has an escape. An escaped name may spell any member.
    name: Option<(&'b [u8], bool)>,
    expression_bytes: usize,
    /// The placeholders in all expressions.
    uses: Vec<&'b [u8]>,
    /// Uses that are not in `uses`.
    repeats: usize,
    /// The depth and offset of the map of placeholders that is being read.
    placeholders: Option<(usize, usize)>,
    /// The length of the longest map of placeholders, which no name or value in it exceeds when it is encoded.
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
            // Such an escape may hide a placeholder, of which each takes at least two bytes.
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
