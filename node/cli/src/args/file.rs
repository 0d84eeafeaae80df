//! The TOML settings file. Each key is the long name of a flag, and its value becomes that flag's default.
//!
//! Flags, environment variables and the file therefore share one definition, and take precedence in that order. An
//! unknown key is an error, so that a misspelled setting is not silently ignored.

use clap::{ArgMatches, Command, error::ErrorKind};
use std::{fs, path::Path};

/// Reads the settings file and applies its values as defaults for the options of `subcommand`.
pub fn with_file(command: Command, subcommand: &str, path: &Path) -> Result<Command, String> {
    let text = fs::read_to_string(path)
        .map_err(|error| format!("cannot read the settings file {}: {error}", path.display()))?;
    let wrong = |reason: String| format!("invalid settings file {}: {reason}", path.display());
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| wrong(error.to_string()))?;
    let mut command = command;
    for (key, value) in &table {
        let value = scalar_to_string(value)
            .ok_or_else(|| wrong(format!("`{key}` must be a string, a number, true or false")))?;
        command = with_default(command, subcommand, key, value).map_err(wrong)?;
    }
    Ok(command)
}

/// Returns whether the setting `given` takes precedence over the mutually exclusive setting `other`. Fails if both come
/// from the same source.
pub fn takes_precedence(matches: &ArgMatches, given: &str, other: &str) -> Result<bool, String> {
    let (source, other_source) = (matches.value_source(given), matches.value_source(other));
    if source == other_source {
        return Err(format!("--{given} and --{other} are mutually exclusive: remove one of them"));
    }
    Ok(source > other_source)
}

fn scalar_to_string(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(choice) => Some(choice.to_string()),
        _ => None,
    }
}

fn with_default(command: Command, subcommand: &str, key: &str, value: String) -> Result<Command, String> {
    let Some(found) = command.find_subcommand(subcommand) else { return Ok(command) };
    let settable = |argument: &&clap::Arg| argument.get_long().is_some_and(|long| long != "config");
    // An alias is the old name of a renamed setting, which existing files may still use.
    let has_name = |argument: &&clap::Arg| {
        argument.get_long() == Some(key) || argument.get_all_aliases().is_some_and(|aliases| aliases.contains(&key))
    };
    let id = found.get_arguments().filter(settable).find(has_name);
    let Some(id) = id.map(|argument| argument.get_id().clone()) else {
        let known: Vec<&str> = found.get_arguments().filter(settable).filter_map(clap::Arg::get_long).collect();
        return Err(format!("`{key}` is not a setting of `stator {subcommand}`; valid settings: {}", known.join(", ")));
    };
    let command = command.mut_subcommand(subcommand, |found| {
        found.mut_arg(id, |argument| argument.default_value(value.clone()).required(false))
    });
    // Validate the value now, because clap's own error would not mention that it came from a file.
    match command.clone().try_get_matches_from(["stator", subcommand]) {
        Err(error) if matches!(error.kind(), ErrorKind::ValueValidation | ErrorKind::InvalidValue) => {
            let reason = error.to_string();
            let reason = reason.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned();
            Err(format!("`{key}`: {reason}"))
        }
        _ => Ok(command),
    }
}
