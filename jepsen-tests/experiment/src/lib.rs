//! Parses and validates the experiment files of `stator-chaos`. `examples/experiments/README.md` describes the
//! format.
//!
//! This crate does no I/O, so that the fuzzer can use it without the AWS SDK.

mod settings;
mod units;
mod validate;

pub use settings::{
    Cache, Cluster, Consistency, Fault, FaultKind, KEY_VALUE, Link, Mix, Network, NodeId, Settings, Site, System,
    SystemNode, Table, Workload,
};
pub use units::{Bandwidth, Offset, Time};
pub use validate::Invalid;

use serde::Deserialize;
use std::{fmt, ops::Range};
use toml::{
    Spanned,
    de::{DeTable, DeValue, Deserializer, ValueDeserializer},
};

/// The plots have a colour for each run.
pub const RUNS_MAX: usize = 6;
const FILE_BYTES_MAX: usize = 64 << 10;
/// The number of keys in the longest path of a setting, such as `network.link.1.bandwidth`.
const PATH_KEYS_MAX: usize = 4;

#[derive(Clone, PartialEq, Debug)]
pub struct Experiment {
    /// The path of the setting in which the runs differ.
    pub varied: Option<String>,
    /// One run for each value of that setting. Never empty.
    pub runs: Vec<Run>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Run {
    /// The value of the varied setting. Unique within the experiment.
    pub label: String,
    pub settings: Settings,
}

/// A mistake in an experiment file. It is displayed as `LINE:COLUMN: MESSAGE`, followed by that line of the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    /// Counted from 1, as is the column.
    pub line: usize,
    pub column: usize,
    pub message: String,
    source_line: String,
}

impl Error {
    fn at(text: &str, span: Range<usize>, message: impl Into<String>) -> Error {
        let before = text.get(..span.start).unwrap_or(text);
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        let source_line = text.lines().nth(line - 1).unwrap_or_default().to_owned();
        Error { line, column, message: message.into(), source_line }
    }

    fn of_toml(text: &str, error: &toml::de::Error) -> Error {
        Error::at(text, error.span().unwrap_or_default(), error.message())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Error { line, column, message, source_line } = self;
        write!(to, "{line}:{column}: {message}\n  {source_line}\n  {}^", " ".repeat(column - 1))
    }
}

impl std::error::Error for Error {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Vary {
    setting: Spanned<String>,
    values: Spanned<Vec<toml::Value>>,
}

impl Experiment {
    /// Parses a file, and validates the settings of each of its runs. `check` adds the caller's own conditions, such as
    /// those that depend on the machine.
    pub fn parse(text: &str, mut check: impl FnMut(&Settings) -> Result<(), Invalid>) -> Result<Experiment, Error> {
        if text.len() > FILE_BYTES_MAX {
            return Err(Error::at("", 0..0, format!("the file is larger than {} KiB", FILE_BYTES_MAX >> 10)));
        }
        let mut root = DeTable::parse(text).map_err(|error| Error::of_toml(text, &error))?;
        let vary_table = root.get_mut().remove("vary");
        let root = Spanned::new(0..0, DeValue::Table(root.into_inner()));
        let Some(vary_table) = vary_table else {
            let run = Run { label: "result".to_owned(), settings: settings(text, &root, &mut check)? };
            return Ok(Experiment { varied: None, runs: vec![run] });
        };
        let vary = Vary::deserialize(ValueDeserializer::from(vary_table.clone()));
        let Vary { setting, values } = vary.map_err(|error| Error::of_toml(text, &error))?;
        if !(1..=RUNS_MAX).contains(&values.get_ref().len()) {
            return Err(Error::at(text, values.span(), format!("give 1 to {RUNS_MAX} values")));
        }
        let mut runs: Vec<Run> = Vec::new();
        for value in vary_table.get_ref().get("values").and_then(|all| all.get_ref().as_array()).into_iter().flatten() {
            let written = text.get(value.span()).unwrap_or_default();
            let label = value.get_ref().as_str().unwrap_or(written).to_owned();
            if runs.iter().any(|run| run.label == label) {
                return Err(Error::at(text, value.span(), "this value is listed twice"));
            }
            let mut root = root.clone();
            let missing = || Error::at(text, setting.span(), NO_SUCH_SETTING);
            *entry(&mut root, &setting).ok_or_else(missing)? = value.clone();
            let in_run = |error: Error| Error {
                message: format!("{} (in the run with {} = {written})", error.message, setting.get_ref()),
                ..error
            };
            runs.push(Run { label, settings: settings(text, &root, &mut check).map_err(in_run)? });
        }
        Ok(Experiment { varied: Some(setting.into_inner()), runs })
    }
}

const NO_SUCH_SETTING: &str =
    "this names no setting; write table.cache, for example, or fault.1.for for the first [[fault]] of the file";

fn settings(
    text: &str,
    root: &Spanned<DeValue<'_>>,
    check: &mut impl FnMut(&Settings) -> Result<(), Invalid>,
) -> Result<Settings, Error> {
    let table = Spanned::new(root.span(), root.get_ref().as_table().cloned().unwrap_or_default());
    let settings = Settings::deserialize(Deserializer::from(table)).map_err(|error| Error::of_toml(text, &error))?;
    match validate::validate(&settings).and_then(|()| check(&settings)) {
        Ok(()) => Ok(settings),
        Err(Invalid { path, message }) => Err(Error::at(text, span_of(root, &path), format!("{path}: {message}"))),
    }
}

/// Converts a part of a path to an array index. Paths count from 1.
fn index(key: &str) -> Option<usize> {
    key.parse::<usize>().ok()?.checked_sub(1)
}

/// Returns the place of a setting, or that of its nearest ancestor if the file leaves it out.
fn span_of(root: &Spanned<DeValue<'_>>, path: &str) -> Range<usize> {
    let mut found = root;
    for key in path.split('.') {
        let Some(child) = found.get_ref().get(key).or_else(|| found.get_ref().get(index(key)?)) else { break };
        found = child;
    }
    found.span()
}

/// Returns the value at `path`, and adds the missing keys. They get the place of `path`, so that the error for an
/// unknown key points there.
fn entry<'a, 'i>(root: &'a mut Spanned<DeValue<'i>>, path: &Spanned<String>) -> Option<&'a mut Spanned<DeValue<'i>>> {
    let mut found = root;
    for (depth, key) in path.get_ref().split('.').enumerate() {
        found = match found.get_mut() {
            DeValue::Array(array) => array.get_mut(index(key)?)?,
            DeValue::Table(table) if depth < PATH_KEYS_MAX && index(key).is_none() => table
                .entry(Spanned::new(path.span(), key.to_owned().into()))
                .or_insert(Spanned::new(path.span(), DeValue::Table(DeTable::new()))),
            _ => return None,
        };
    }
    Some(found)
}

/// The fuzz target: an error names a place in the file, and each accepted run has clients and faults on its own nodes.
pub fn fuzz(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    match Experiment::parse(&text, |_| Ok(())) {
        Err(error) => assert!(error.line <= text.lines().count() + 1, "{error}"),
        Ok(experiment) => {
            for Run { settings, .. } in experiment.runs {
                assert!(settings.sites().iter().any(|site| site.clients > 0));
                let mut affected = settings.faults.iter().flat_map(|fault| settings.nodes_of(fault));
                assert!(affected.all(|node| settings.nodes().contains(&node)));
            }
        }
    }
}

#[cfg(test)]
mod tests;
