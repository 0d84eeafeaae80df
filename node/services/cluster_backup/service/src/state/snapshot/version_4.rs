//! In files of versions 1 to 4, the last three fields of a function's configuration are nested in the field `trailer`.

use super::Snapshot;
use serde::Deserialize;
use stator_lambda_model::state::{FunctionLayer, FunctionVersion};
use std::{collections::BTreeMap, sync::Arc};

#[derive(Deserialize)]
struct Functions {
    functions: Vec<Settings>,
}

#[derive(Deserialize)]
struct Settings {
    function: Function,
}

#[derive(Deserialize)]
struct Function {
    latest: Version,
    versions: BTreeMap<u64, Version>,
}

#[derive(Deserialize)]
struct Version {
    configuration: Configuration,
}

#[derive(Deserialize)]
struct Configuration {
    trailer: Option<Trailer>,
}

#[derive(Deserialize)]
enum Trailer {
    Empty,
    DeadLetter(String),
    Extended(Option<String>, (Vec<FunctionLayer>, bool)),
}

/// Copies the trailers in `json`, if it has any, into the `snapshot` that was decoded from it.
pub(super) fn read_trailers(json: &[u8], snapshot: &mut Snapshot) -> serde_json::Result<()> {
    let stored: Functions = serde_json::from_slice(json)?;
    for (stored, settings) in stored.functions.into_iter().zip(&mut snapshot.functions) {
        let function = Arc::make_mut(&mut settings.function);
        copy_trailer(stored.function.latest, &mut function.latest);
        for (stored, version) in stored.function.versions.into_values().zip(function.versions.values_mut()) {
            copy_trailer(stored, version);
        }
    }
    Ok(())
}

fn copy_trailer(stored: Version, version: &mut Arc<FunctionVersion>) {
    let configuration = &mut Arc::make_mut(version).configuration;
    match stored.configuration.trailer {
        None | Some(Trailer::Empty) => {}
        Some(Trailer::DeadLetter(arn)) => configuration.dead_letter = Some(arn),
        Some(Trailer::Extended(dead_letter, rest)) => {
            configuration.dead_letter = dead_letter;
            (configuration.layers, configuration.has_empty_environment) = rest;
        }
    }
}
