//! Finds the statements in the text of a policy, so that an explanation can point to them.

/// A position in the text of a policy. Both numbers start at 1, and columns count characters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Position {
    /// The line number.
    pub line: usize,
    /// The column number.
    pub column: usize,
}

/// Returns the positions of the opening and the closing brace of each statement. In a valid policy, the statements are
/// the only objects that the outermost object contains directly.
pub(crate) fn statement_spans(text: &str) -> Vec<(Position, Position)> {
    let (mut spans, mut start, mut depth) = (Vec::new(), Position::default(), 0_usize);
    let (mut is_in_string, mut is_escaped) = (false, false);
    for (line, characters) in (1..).zip(text.lines()) {
        for (column, character) in (1..).zip(characters.chars()) {
            match character {
                _ if is_escaped => is_escaped = false,
                '\\' => is_escaped = true,
                '"' => is_in_string = !is_in_string,
                '{' if !is_in_string => {
                    depth += 1;
                    if depth == 2 {
                        start = Position { line, column };
                    }
                }
                '}' if !is_in_string => {
                    if depth == 2 {
                        spans.push((start, Position { line, column }));
                    }
                    depth = depth.saturating_sub(1);
                }
                _ => {}
            }
        }
    }
    spans
}
