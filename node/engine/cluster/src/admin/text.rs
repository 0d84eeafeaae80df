//! Formats numbers, times, paths and suggested commands for operators.

use std::{
    fmt::Display,
    path::{self, Path},
    time::{Duration, SystemTime},
};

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
    format_time(ms, humantime::format_rfc3339_millis)
}

/// Formats milliseconds since the Unix epoch as a UTC timestamp with second precision.
pub fn date(ms: u64) -> String {
    format_time(ms, humantime::format_rfc3339_seconds)
}

fn format_time<T: Display>(ms: u64, format: fn(SystemTime) -> T) -> String {
    /// The start of the year 10000, which RFC 3339 cannot express.
    const END_MS: u64 = 253_402_300_800_000;
    if ms < END_MS { format(SystemTime::UNIX_EPOCH + Duration::from_millis(ms)).to_string() } else { "unknown".into() }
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

    #[test]
    fn timestamps_are_formatted_in_utc_unless_out_of_range() {
        assert_eq!(timestamp(1_772_373_900_250), "2026-03-01T14:05:00.250Z");
        assert_eq!(date(1_772_373_900_250), "2026-03-01T14:05:00Z");
        assert_eq!(date(u64::MAX), "unknown");
    }
}
