//! Estimates the memory of compiled definitions. The catalog's quota does not bound it: a parsed template can be a
//! hundred times as large as its text, and a regular expression a hundred thousand times.

use crate::state::{ControlError, Definition};
use regex_lite::RegexBuilder;
use serde::Serialize;

const DEFINITION_BYTES_MAX: usize = 64 << 20;
const PATTERN_BYTES_MIN: usize = 512;
const PATTERN_BYTES_MAX: usize = 256 << 10;

/// The estimated bytes of one compiled definition. Parts are added before they are compiled.
pub(crate) struct SizeEstimate(pub usize);

impl SizeEstimate {
    /// Estimates all parts except the patterns of models.
    pub fn of(definition: &Definition) -> Result<SizeEstimate, ControlError> {
        let mut size = SizeEstimate(0);
        size.add(parsed_bytes(definition))?;
        let responses = definition.integrations.values().flat_map(|integration| integration.responses.values());
        for pattern in responses.filter_map(|response| response.selection_pattern.as_deref()) {
            // The compilation reports a single invalid pattern with its location.
            size.add(pattern_bytes(pattern).unwrap_or(PATTERN_BYTES_MAX))?;
        }
        Ok(size)
    }

    pub fn add(&mut self, bytes: usize) -> Result<(), ControlError> {
        self.0 += bytes;
        if self.0 > DEFINITION_BYTES_MAX {
            return Err(ControlError::LimitExceeded(format!(
                "The compiled API would exceed {DEFINITION_BYTES_MAX} bytes. Use fewer or smaller templates and models."
            )));
        }
        Ok(())
    }
}

/// Estimates the bytes of `value` once its texts are parsed. Most punctuation can start a node of a syntax tree.
pub fn parsed_bytes(value: &impl Serialize) -> usize {
    let json = serde_json::to_vec(value).unwrap_or_default();
    let nodes = json.iter().filter(|&&byte| byte.is_ascii_punctuation() && !b"\"\\:_)]}".contains(&byte));
    2 * json.len() + 128 * nodes.count()
}

/// Returns a pattern's compiled size, rounded up to a power of two. regex-lite reveals it only through its limit.
pub(crate) fn pattern_bytes(pattern: &str) -> Result<usize, regex_lite::Error> {
    let mut bytes = PATTERN_BYTES_MIN;
    loop {
        match RegexBuilder::new(pattern).size_limit(bytes).build() {
            Err(_) if bytes < PATTERN_BYTES_MAX => bytes *= 2,
            result => return result.map(|_| bytes),
        }
    }
}
