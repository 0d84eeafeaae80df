//! Formatting and printing of command output on stdout.

use crate::{admin::NODE_DOWN_TIMEOUT, error::ServerError, logging::announce};
use stator_proto::admin::Node;
use std::{
    io::{self, Write},
    path::{self, Path},
    sync::OnceLock,
};
use time::{
    OffsetDateTime,
    format_description::{BorrowedFormatItem, well_known::Rfc3339},
    macros::format_description,
};

const TIMESTAMP_FORMAT: &[BorrowedFormatItem<'static>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");

/// The first error that occurred while writing to stdout.
static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Prints one line. An error does not interrupt the command's work: [`check_output`] reports it later.
pub fn line(text: &str) {
    let mut out = io::stdout().lock();
    record(writeln!(out, "{text}").and_then(|()| out.flush()));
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

/// Formats a path as an absolute path, so that it is valid from any working directory.
pub fn path(path: &Path) -> String {
    path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}

/// Formats a shell-quoted `stator` command for the node with this data directory. The command works from any working
/// directory.
pub fn command(words: &str, data: &Path) -> String {
    let data = path(data);
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+@:,".contains(c);
    let data = if data.chars().all(is_plain) { data } else { format!("'{}'", data.replace('\'', r"'\''")) };
    format!("`stator {words} --data {data}`")
}

/// Prints a table. Each column is as wide as its widest cell, and columns are two spaces apart.
pub fn table(heads: &[&str], rows: Vec<Vec<String>>) {
    let widths: Vec<usize> = heads
        .iter()
        .enumerate()
        .map(|(column, head)| {
            let cells = rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).chain([head.len()]).max().unwrap_or(0)
        })
        .collect();
    let show = |cells: Vec<&str>| {
        let padded: Vec<String> =
            cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}", width = *width)).collect();
        line(padded.join("  ").trim_end());
    };
    show(heads.to_vec());
    for row in &rows {
        show(row.iter().map(String::as_str).collect());
    }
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

/// Returns shell commands that point all AWS tools at this endpoint. They also unset variables that could override the
/// endpoint or the credentials. The lines start with a space, which keeps them out of many shells' history.
pub fn aws_env_commands(endpoint_url: &str, region: &str, key_id: &str, secret: &str) -> String {
    format!(
        "  export AWS_ENDPOINT_URL={endpoint_url}
  export AWS_REGION={region} AWS_DEFAULT_REGION={region}
  export AWS_ACCESS_KEY_ID={key_id}
  export AWS_SECRET_ACCESS_KEY={secret}
  unset AWS_PROFILE AWS_DEFAULT_PROFILE AWS_SESSION_TOKEN AWS_SECURITY_TOKEN
  unset AWS_CREDENTIAL_EXPIRATION AWS_ENDPOINT_URL_DYNAMODB
  unset AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"
    )
}

/// Prints the node's startup message, with its URL on the first line.
pub fn welcome(url: &str) {
    announce(&format!("Stator {} serves DynamoDB's API at {url}", env!("CARGO_PKG_VERSION")));
    if cfg!(debug_assertions) {
        announce("This is a debug build, several times slower than a release (`make release`)");
    }
}

/// Prints the URL at which the node serves DAX clients.
pub fn accelerator(url: &str) {
    announce(&format!("Serving DynamoDB Accelerator (DAX) clients at {url}"));
}

/// Formats a number with commas as thousands separators.
pub fn count(number: u64) -> String {
    let digits = number.to_string();
    let groups = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join(",")
}

/// Formats a count with its noun, such as `1 item` or `2,000 items`. `plural` must end in `s`, or in `ies` for a noun
/// that ends in `y`.
pub fn counted(number: u64, plural: &str) -> String {
    match (number, plural.strip_suffix("ies")) {
        (1, Some(stem)) => format!("1 {stem}y"),
        (1, None) => format!("1 {}", plural.strip_suffix('s').unwrap_or(plural)),
        _ => format!("{} {plural}", count(number)),
    }
}

/// Formats a duration in its two largest units, such as `5m 44s`. The smaller unit is omitted if it is 0.
pub fn duration(ms: u64) -> String {
    let seconds = ms / 1_000;
    let ((large, large_unit), (small, small_unit)) = match seconds {
        0 => return format!("{ms} ms"),
        1..60 => return format!("{seconds}s"),
        60..3_600 => ((seconds / 60, 'm'), (seconds % 60, 's')),
        3_600..86_400 => ((seconds / 3_600, 'h'), (seconds / 60 % 60, 'm')),
        _ => ((seconds / 86_400, 'd'), (seconds / 3_600 % 24, 'h')),
    };
    if small == 0 { format!("{large}{large_unit}") } else { format!("{large}{large_unit} {small}{small_unit}") }
}

/// Formats milliseconds since the Unix epoch as a UTC timestamp with millisecond precision.
pub fn timestamp(ms: u64) -> String {
    let timestamp = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok();
    timestamp.and_then(|timestamp| timestamp.format(TIMESTAMP_FORMAT).ok()).unwrap_or_else(|| "unknown".to_owned())
}

/// Returns the message for an archive that holds several histories of a table, with the options that select one of the
/// backup `chains`.
pub fn histories(table: &str, chains: &[stator_backup_service::ChainSpan]) -> String {
    // Limit the list, because the text must fit into a gRPC header.
    const SHOWN_MAX: usize = 5;
    let mut lines = vec![format!(
        "the archive has more than one history of the table {table}: a cluster has run on older data, or a clock was \
         wrong. Choose one by adding its option to `stator archive restore`:"
    )];
    for (is_diverged, note) in
        [(true, ", diverged: the cluster that ran on older data lacked part of this chain"), (false, "")]
    {
        let mut group: Vec<_> = chains.iter().filter(|span| span.is_diverged == is_diverged).collect();
        group.sort_by_key(|span| std::cmp::Reverse(span.until_ms));
        lines.extend(group.iter().take(SHOWN_MAX).map(|span| {
            format!(
                "  --chain {}  from {} until {}{note}",
                span.chain,
                timestamp(span.from_ms),
                timestamp(span.until_ms)
            )
        }));
        if group.len() > SHOWN_MAX {
            lines.push(format!("  and {} earlier ones, which `stator archive list` shows", group.len() - SHOWN_MAX));
        }
    }
    lines.push("See docs/backups.md#choose-a-history".to_owned());
    lines.join("\n")
}

/// Formats milliseconds since the Unix epoch as a UTC timestamp with second precision.
pub fn date(ms: u64) -> String {
    let date = i64::try_from(ms / 1_000).ok().and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    date.and_then(|date| date.format(&Rfc3339).ok()).unwrap_or_else(|| "unknown".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_use_absolute_shell_quoted_paths() {
        assert_eq!(command("status", Path::new("/srv/a")), "`stator status --data /srv/a`");
        assert_eq!(command("keys list", Path::new("/my data/it's")), r"`stator keys list --data '/my data/it'\''s'`");
        let here = std::env::current_dir().expect("get the working directory");
        assert_eq!(path(Path::new("one")), here.join("one").display().to_string());
    }

    #[test]
    fn counts_and_durations_are_formatted_readably() {
        for (number, expected) in [(0, "0"), (999, "999"), (20_000, "20,000"), (1_234_567, "1,234,567")] {
            assert_eq!(count(number), expected);
        }
        let nouns = [(0, "items"), (1, "items"), (1, "entries"), (2_000, "entries")];
        assert_eq!(
            nouns.map(|(number, noun)| counted(number, noun)),
            ["0 items", "1 item", "1 entry", "2,000 entries"]
        );
        for (ms, expected) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (59_999, "59s"),
            (344_353, "5m 44s"),
            (7_260_000, "2h 1m"),
            (86_400_000, "1d"),
            (90_000_000, "1d 1h"),
        ] {
            assert_eq!(duration(ms), expected);
        }
    }
}
