//! Patterns in which `*` matches any characters: in event patterns, log filters and the rules of a Choice state.
//!
//! The `wildcard` crate backtracks and has no budget, and users supply both the pattern and the text. This matcher
//! takes linear time. That excludes `?`, so IAM policies and CloudFront's paths have matchers that limit their work.

/// Splits a pattern into the literal parts around its wildcards. `\*` and `\\` are escapes. Returns `None` for any
/// other backslash.
pub fn parse(pattern: &str) -> Option<Vec<String>> {
    let (mut parts, mut characters) = (vec![String::new()], pattern.chars());
    while let Some(character) = characters.next() {
        match character {
            '*' => parts.push(String::new()),
            '\\' => parts.last_mut()?.push(characters.next().filter(|next| matches!(next, '*' | '\\'))?),
            _ => parts.last_mut()?.push(character),
        }
    }
    Some(parts)
}

/// Returns whether all of `text` matches the literal `parts` with a wildcard between each two.
pub fn matches(mut parts: impl DoubleEndedIterator<Item: AsRef<str>>, text: &str) -> bool {
    let Some(rest) = parts.next().and_then(|first| text.strip_prefix(first.as_ref())) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    // The first occurrence of a part leaves the most text for the others, so no other needs to be tried.
    let middle = rest.strip_suffix(last.as_ref());
    middle.and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part.as_ref())?.1))).is_some()
}
