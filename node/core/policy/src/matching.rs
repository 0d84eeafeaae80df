//! Wildcard matching, where `*` matches any sequence of characters and `?` matches one character.

/// The number of colon-separated parts in an ARN. The last part may itself contain colons.
const ARN_PARTS: usize = 6;

/// Returns whether all of `text` matches the wildcard `pattern`. Wildcards also match colons, so `arn:aws:dynamodb:*`
/// matches every ARN of the service. Compares bytes, because the values of requests are ASCII.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut in_pattern, mut in_text) = (0, 0);
    // The backtracking point: the pattern position after the last `*`, and the text position up to which that `*`
    // matches.
    let mut star: Option<(usize, usize)> = None;
    while let Some(&byte) = text.get(in_text) {
        match pattern.get(in_pattern) {
            Some(b'*') => {
                in_pattern += 1;
                star = Some((in_pattern, in_text));
            }
            Some(&expected) if expected == b'?' || expected == byte => {
                in_pattern += 1;
                in_text += 1;
            }
            _ => {
                // Backtrack by letting the last `*` match one more character. Earlier stars never need to be revisited.
                let Some((after_star, taken)) = star else { return false };
                (in_pattern, in_text) = (after_star, taken + 1);
                star = Some((after_star, taken + 1));
            }
        }
    }
    pattern.iter().skip(in_pattern).all(|rest| *rest == b'*')
}

/// Returns whether `arn` matches `pattern` under the rules of the ARN condition operators, which match each part
/// separately. A `*` does not extend into the next part, unless it is the whole pattern. The `Resource` element uses
/// [`matches`] instead.
pub(crate) fn matches_arn(pattern: &str, arn: &str) -> bool {
    if pattern == "*" {
        return true;
    }
    let (mut patterns, mut parts) = (pattern.splitn(ARN_PARTS, ':'), arn.splitn(ARN_PARTS, ':'));
    loop {
        match (patterns.next(), parts.next()) {
            (None, None) => return true,
            (Some(pattern), Some(part)) if matches(pattern, part) => {}
            _ => return false,
        }
    }
}

/// Returns whether `pattern` has all six parts of an ARN.
pub(crate) fn is_complete_arn(pattern: &str) -> bool {
    pattern.splitn(ARN_PARTS, ':').count() == ARN_PARTS
}
