//! Formatting and printing of command output on stdout.

use comfy_table::{Table, presets};
use stator_admin::NODE_DOWN_TIMEOUT;
use stator_proto::admin::Node;
use stator_server::{error::ServerError, logging};
use std::{
    cell::RefCell,
    io::{self, IsTerminal, Write},
    sync::OnceLock,
};

/// The first error that occurred while writing to stdout.
static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();

thread_local! {
    /// The lines printed so far, while [`capture`] runs.
    static CAPTURED: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Prints one line. On a terminal, control characters are escaped, because the text may contain user data. An error
/// does not interrupt the command's work: [`check_output`] reports it later.
pub fn line(text: &str) {
    let captured = CAPTURED.with_borrow_mut(|lines| lines.as_mut().map(|lines| lines.push(escape_controls(text))));
    if captured.is_some() {
        return;
    }
    let mut out = io::stdout().lock();
    let written = if out.is_terminal() { writeln!(out, "{}", escape_controls(text)) } else { writeln!(out, "{text}") };
    record(written.and_then(|()| out.flush()));
}

/// Prints a warning on stderr, so that it does not mix with output that is redirected to a file.
pub fn warning(text: &str) {
    // There is no other place to report a failure to write to stderr.
    let _ = writeln!(io::stderr(), "warning: {}", escape_controls(text));
}

/// Runs `print` and returns its output instead of printing it.
pub fn capture(print: impl FnOnce()) -> String {
    CAPTURED.set(Some(Vec::new()));
    print();
    CAPTURED.take().unwrap_or_default().join("\n")
}

/// Escapes all control characters except line feeds and tabs, so that a terminal does not interpret them. It uses
/// JSON's notation (`\u001b`), so a JSON text keeps its value.
pub fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() && !matches!(character, '\n' | '\t') {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Records the result of a write to the standard output, for [`check_output`].
pub fn record(written: io::Result<()>) {
    if let Err(error) = written {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

/// Fails if any write to stdout has failed. Commands that print indefinitely must call it to know when to stop.
pub fn check_output() -> Result<(), ServerError> {
    match OUTPUT_ERROR.get() {
        None => Ok(()),
        Some(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(ServerError::OutputClosed),
        Some(error) => Err(ServerError::Io {
            action: "the output is incomplete; any change that the command has made stays in effect".to_owned(),
            source: io::Error::new(error.kind(), error.to_string()),
        }),
    }
}

/// Prints a table. Each column is as wide as its widest cell, and columns are two spaces apart.
pub fn table(heads: &[&str], rows: Vec<Vec<String>>) {
    // Escape the cells first, so that the column widths include the escape sequences.
    let rows = rows.iter().map(|row| row.iter().map(|cell| escape_controls(cell)).collect::<Vec<String>>());
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(heads).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    line(&table.trim_fmt());
}

pub fn nodes(nodes: &[Node]) {
    let rows = nodes.iter().map(|node| {
        // Replica and leader counts are known only for nodes that respond.
        let counted = |count: u64| if node.alive && !node.accelerator { count.to_string() } else { "-".to_owned() };
        vec![
            node.id.to_string(),
            [state(node).to_owned()].into_iter().chain(node.impairments.iter().cloned()).collect::<Vec<_>>().join(", "),
            node.client_address.clone(),
            node.address.clone(),
            if node.zone.is_empty() { "-".to_owned() } else { node.zone.clone() },
            node.version.clone(),
            if node.accelerator { "accelerator".to_owned() } else { counted(node.replicas) },
            counted(node.leaders),
        ]
    });
    table(&["NODE", "STATE", "CLIENTS", "PEERS", "ZONE", "VERSION", "REPLICAS", "LEADERS"], rows.collect());
}

fn state(node: &Node) -> &'static str {
    if node.alive && node.leaving {
        "leaving"
    } else if node.alive {
        "up"
    } else if u128::from(node.last_seen_ms_ago) > NODE_DOWN_TIMEOUT.as_millis() {
        "DOWN"
    } else {
        "unresponsive"
    }
}

/// Prints the node's version and URL.
pub fn welcome(url: &str) {
    announce(&format!("Stator {} serves DynamoDB's API at {url}", env!("CARGO_PKG_VERSION")));
    if cfg!(debug_assertions) {
        announce("This is a slow debug build, made for a first try. For the fast one, run `make install`");
    }
}

/// Prints the URL of the web console.
pub fn console(url: &str) {
    announce(&format!("Console: {url}"));
}

/// Prints the URL at which the node serves DAX clients.
pub fn accelerator(url: &str) {
    announce(&format!("Serving DynamoDB Accelerator (DAX) clients at {url}"));
}

/// Prints the URL of the public listener.
pub fn web(url: &str) {
    announce(&format!("Serving APIs and function URLs at {url}"));
}

/// Prints a startup message for the operator, or logs it if logs are JSON.
pub fn announce(text: &str) {
    if logging::is_json() { tracing::info!("{}", text.trim()) } else { line(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capture_returns_lines_with_control_characters_escaped() {
        let text = capture(|| {
            line("a\x1b[2J\r\u{9b}");
            line("\té\nb");
        });
        assert_eq!(text, "a\\u001b[2J\\u000d\\u009b\n\té\nb");
    }
}
