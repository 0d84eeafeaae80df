//! Draws one frame of `stator status --watch` on a terminal.

use rustix::termios::tcgetwinsize;
use std::io::{self, Write};

const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";
const TRUNCATION_NOTE: &str = "(cut to fit the terminal: run without --watch to see everything)";

/// Replaces the screen's contents with `text`, cut to the terminal's size if that is known.
pub fn draw(text: &str) -> io::Result<()> {
    let size = tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_row > 0 && size.ws_col > 0);
    let frame = match size {
        // Leave the last row for the cursor, so that the final line break does not scroll the screen.
        Some(size) => fit(text, usize::from(size.ws_row) - 1, usize::from(size.ws_col)),
        None => text.to_owned(),
    };
    writeln!(io::stdout(), "{CLEAR_SCREEN}{frame}")
}

/// Cuts `text` to `rows` lines of `columns` characters. If anything is cut, the last line is a note about it.
fn fit(text: &str, rows: usize, columns: usize) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    if lines.len() > rows || lines.iter().any(|line| line.chars().count() > columns) {
        lines.truncate(rows.saturating_sub(1).max(1));
        if rows > 1 {
            lines.push(TRUNCATION_NOTE);
        }
    }
    let lines: Vec<String> = lines.iter().map(|line| line.chars().take(columns).collect()).collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_larger_than_the_terminal_keeps_its_first_line_and_ends_with_a_note() {
        assert_eq!(fit("a\nb\nc", 3, 80), "a\nb\nc");
        assert_eq!(fit("a\nb\nc\nd", 3, 80), format!("a\nb\n{TRUNCATION_NOTE}"));
        assert_eq!(fit("healthy\nb", 3, 4), "heal\nb\n(cut");
        assert_eq!(fit("a\nb", 1, 80), "a");
    }
}
