//! What the commands print on the standard output.

use crate::{admin::SILENCE_MAX, error::ServerError, logging::announce};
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

const MOMENT: &[BorrowedFormatItem<'static>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");

/// The first error in writing to the standard output.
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

/// Fails if any output of this process was lost. Commands that print without end must call it to stop.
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

/// A path that is right in every folder.
pub fn path(path: &Path) -> String {
    path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}

/// `stator ...` for the node of that data directory, as a shell takes it in every folder.
pub fn command(words: &str, data: &Path) -> String {
    let data = path(data);
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+@:,".contains(c);
    let data = if data.chars().all(is_plain) { data } else { format!("'{}'", data.replace('\'', r"'\''")) };
    format!("`stator {words} --data {data}`")
}

/// Columns as wide as their widest cell, two spaces apart.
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
        // Only a node that answers says what it has.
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
    } else if u128::from(node.heard_ms_ago) > SILENCE_MAX.as_millis() {
        "DOWN"
    } else {
        "silent"
    }
}

/// Lines for a shell, after which every AWS tool calls this endpoint. What is unset would lead some of them elsewhere, or to other
/// credentials. Many shells keep lines that begin with a space out of their history.
pub fn access(endpoint_url: &str, region: &str, key_id: &str, secret: &str) -> String {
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

/// What a node says first, its address in the first line.
pub fn welcome(url: &str) {
    announce(&format!("Stator {} serves DynamoDB's API at {url}", env!("CARGO_PKG_VERSION")));
    if cfg!(debug_assertions) {
        announce("This is a debug build, several times slower than a release (`make release`)");
    }
}

/// Where clients of the accelerator find a node.
pub fn accelerator(url: &str) {
    announce(&format!("Clients of DynamoDB Accelerator (DAX) reach it at {url}"));
}

/// A count with a comma between thousands.
pub fn count(number: u64) -> String {
    let digits = number.to_string();
    let groups = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join(",")
}

/// A count with its noun, as `1 item` or `2,000 items`. `plural` ends in `s`, or in `ies` for a noun that ends in `y`.
pub fn counted(number: u64, plural: &str) -> String {
    match (number, plural.strip_suffix("ies")) {
        (1, Some(stem)) => format!("1 {stem}y"),
        (1, None) => format!("1 {}", plural.strip_suffix('s').unwrap_or(plural)),
        _ => format!("{} {plural}", count(number)),
    }
}

/// A time in its two largest units, as `5m 44s`. The second is left out if it is 0.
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

/// Milliseconds since 1970 as a moment of UTC.
pub fn moment(ms: u64) -> String {
    let moment = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok();
    moment.and_then(|moment| moment.format(MOMENT).ok()).unwrap_or_else(|| "unknown".to_owned())
}

/// Explains that a table has several histories, and lists the options that choose among `chains`.
pub fn histories(table: &str, chains: &[stator_backups::ChainSpan]) -> String {
    // The text has to fit into a gRPC header.
    const SHOWN_MAX: usize = 5;
    let mut lines = vec![format!(
        "the archive has more than one history of the table {table}: a cluster has run on older data, or a clock was \
         wrong. Choose one by adding its option to `stator archive restore`:"
    )];
    for (is_diverged, note) in [(true, ", diverged: the cluster on older data did not have all of it"), (false, "")] {
        let mut group: Vec<_> = chains.iter().filter(|span| span.is_diverged == is_diverged).collect();
        group.sort_by_key(|span| std::cmp::Reverse(span.until_ms));
        lines.extend(group.iter().take(SHOWN_MAX).map(|span| {
            format!("  --chain {}  from {} until {}{note}", span.chain, moment(span.from_ms), moment(span.until_ms))
        }));
        if group.len() > SHOWN_MAX {
            lines.push(format!("  and {} earlier ones, which `stator archive list` shows", group.len() - SHOWN_MAX));
        }
    }
    lines.push("See docs/backups.md#choose-a-history".to_owned());
    lines.join("\n")
}

/// Milliseconds since 1970 as a date of UTC, to the second.
pub fn date(ms: u64) -> String {
    let date = i64::try_from(ms / 1_000).ok().and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    date.and_then(|date| date.format(&Rfc3339).ok()).unwrap_or_else(|| "unknown".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_can_be_pasted_anywhere() {
        assert_eq!(command("status", Path::new("/srv/a")), "`stator status --data /srv/a`");
        assert_eq!(command("keys list", Path::new("/my data/it's")), r"`stator keys list --data '/my data/it'\''s'`");
        let here = std::env::current_dir().expect("there is one");
        assert_eq!(path(Path::new("one")), here.join("one").display().to_string());
    }

    #[test]
    fn figures_are_for_people() {
        for (number, shown) in [(0, "0"), (999, "999"), (20_000, "20,000"), (1_234_567, "1,234,567")] {
            assert_eq!(count(number), shown);
        }
        let nouns = [(0, "items"), (1, "items"), (1, "entries"), (2_000, "entries")];
        assert_eq!(
            nouns.map(|(number, noun)| counted(number, noun)),
            ["0 items", "1 item", "1 entry", "2,000 entries"]
        );
        for (ms, shown) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (59_999, "59s"),
            (344_353, "5m 44s"),
            (7_260_000, "2h 1m"),
            (86_400_000, "1d"),
            (90_000_000, "1d 1h"),
        ] {
            assert_eq!(duration(ms), shown);
        }
    }
}
