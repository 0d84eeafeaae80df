//! The keys of objects. Source: Amazon Data Firehose Developer Guide, "Configure Amazon S3 object name format" and
//! "Understand custom prefixes for Amazon S3 objects".

use crate::state::DeliveryStream;
use jiff::{Timestamp, civil::DateTime, tz::TimeZoneDatabase};
use stator_item::Uuid;

/// AWS's limit for an evaluated prefix.
const PREFIX_BYTES_MAX: usize = 512;
/// The longest file name of common file systems. It applies to each part of a key, because a bucket can be a folder.
const PART_BYTES_MAX: usize = 255;
/// The length of `!{firehose:random-string}`.
const RANDOM_CHARACTERS: usize = 11;

/// Returns the key of an object whose oldest record arrived at `time_ms`. `random` must return random numbers.
///
/// # Errors
/// A message for the client if the prefix or the time zone is invalid.
pub fn object_key(stream: &DeliveryStream, time_ms: u64, random: &dyn Fn() -> u128) -> Result<String, String> {
    let DeliveryStream { name, version, destination, .. } = stream;
    let time = local_time(time_ms, destination.time_zone.as_deref().filter(|zone| !zone.is_empty()))?;
    let pattern = destination.prefix.as_deref().unwrap_or_default();
    let prefix = evaluate_prefix(pattern, time, random)?;
    let extension = destination.file_extension.as_deref().filter(|extension| !extension.is_empty());
    let extension = extension.unwrap_or(if destination.is_gzip { ".gz" } else { "" });
    let (time, uuid) = (format_time("yyyy-MM-dd-HH-mm-ss", time)?, Uuid::random(random()));
    let name = format!("{name}-{version}-{time}-{uuid}{extension}");
    // Check the lengths at the widest time, so that a valid prefix stays valid.
    check_lengths(&evaluate_prefix(pattern, DateTime::MAX, &|| 0)?, &name)?;
    Ok(prefix + &name)
}

fn check_lengths(prefix: &str, name: &str) -> Result<(), String> {
    if prefix.len() > PREFIX_BYTES_MAX {
        return Err(format!("The evaluated Prefix can be longer than {PREFIX_BYTES_MAX} bytes. Shorten it."));
    }
    if format!("{prefix}{name}").split('/').any(|part| part.len() > PART_BYTES_MAX) {
        return Err(format!(
            "A part of an object's key between slashes can be longer than {PART_BYTES_MAX} bytes. Shorten the Prefix \
             or the FileExtension."
        ));
    }
    Ok(())
}

fn local_time(time_ms: u64, zone: Option<&str>) -> Result<DateTime, String> {
    let name = zone.unwrap_or("UTC");
    let zone = TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown());
    let zone =
        zone.ok_or_else(|| format!("The CustomTimeZone {name} is not an IANA time zone, such as Asia/Tokyo."))?;
    let time = i64::try_from(time_ms).ok().and_then(|time_ms| Timestamp::from_millisecond(time_ms).ok());
    Ok(zone.to_datetime(time.unwrap_or(Timestamp::MAX)))
}

fn evaluate_prefix(prefix: &str, time: DateTime, random: &dyn Fn() -> u128) -> Result<String, String> {
    let (mut evaluated, mut rest, mut has_time) = (String::new(), prefix, false);
    while let Some((literal, after)) = rest.split_once("!{") {
        let expression;
        (expression, rest) = after.split_once('}').ok_or("The Prefix has an expression without a closing brace.")?;
        evaluated += literal;
        match expression.split_once(':') {
            Some(("timestamp", pattern)) if !pattern.is_empty() => {
                evaluated += &format_time(pattern, time)?;
                has_time = true;
            }
            Some(("firehose", "random-string")) => evaluated += &format!("{:032x}", random())[32 - RANDOM_CHARACTERS..],
            Some(("partitionKeyFromQuery" | "partitionKeyFromLambda", _)) => {
                return Err(format!(
                    "Dynamic partitioning is not supported. Remove !{{{expression}}} from the Prefix."
                ));
            }
            _ => {
                let valid = "!{timestamp:PATTERN} or !{firehose:random-string}";
                return Err(format!("The expression !{{{expression}}} is not valid in a Prefix. Use {valid}."));
            }
        }
    }
    evaluated += rest;
    if !has_time {
        evaluated += &format_time("yyyy/MM/dd/HH/", time)?;
    }
    if evaluated.contains(char::is_control) {
        return Err("The Prefix must not have control characters.".to_owned());
    }
    // A folder or a proxy would resolve such a key to another one than the role was authorized for.
    if evaluated.split('/').rev().skip(1).any(|part| matches!(part, "" | "." | "..")) {
        return Err("The Prefix must not start with a slash, or have an empty, \".\" or \"..\" part.".to_owned());
    }
    Ok(evaluated)
}

/// Formats a time with a pattern of Java's `DateTimeFormatter`. Only the numeric fields that do not depend on a locale
/// are supported.
fn format_time(pattern: &str, time: DateTime) -> Result<String, String> {
    let (mut text, mut characters, mut is_quoted) = (String::new(), pattern.chars().peekable(), false);
    while let Some(character) = characters.next() {
        if character == '\'' && characters.next_if_eq(&'\'').is_none() {
            is_quoted = !is_quoted;
            continue;
        }
        if is_quoted || !(character.is_ascii_alphabetic() || "[]{#".contains(character)) {
            text.push(character);
            continue;
        }
        let width = 1 + std::iter::from_fn(|| characters.next_if_eq(&character)).count();
        let value = match (character, width) {
            ('y' | 'u', 2) => time.year() % 100,
            ('y' | 'u', ..=4) => time.year(),
            ('M', ..=2) => time.month().into(),
            ('d', ..=2) => time.day().into(),
            ('D', ..=3) => time.day_of_year(),
            ('H', ..=2) => time.hour().into(),
            ('m', ..=2) => time.minute().into(),
            ('s', ..=2) => time.second().into(),
            _ => {
                return Err(format!(
                    "{} is not supported in the timestamp of a Prefix. Use yyyy, MM, dd, DDD, HH, mm and ss, and put \
                     other letters in single quotes.",
                    character.to_string().repeat(width)
                ));
            }
        };
        text += &format!("{value:0width$}");
    }
    if is_quoted { Err("The timestamp of the Prefix lacks a closing single quote.".to_owned()) } else { Ok(text) }
}
