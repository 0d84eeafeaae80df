//! `stator audit`: prints an audit log, or checks that it has not been altered since its node wrote it.

use crate::{
    args::{Target, audit::AuditCommand},
    output,
};
use stator_audit::{VerifiedRange, verify};
use stator_encryption::Encryption;
use stator_server::{
    audit::{FOLDER, read_key},
    encryption::unlock,
    error::ServerError,
    settings::{data_directory, encryption::MasterKeyArgs},
};
use std::{ops::ControlFlow, path::PathBuf};

pub fn run(command: AuditCommand) -> Result<(), ServerError> {
    match command {
        AuditCommand::Verify { target, folder, public_key, key } => verify_log(&target, folder, public_key, &key),
        AuditCommand::Read { target, folder, key } => print_log(&target, folder, &key),
    }
}

/// Returns the keys of the data directory. A copy of a plain log (`is_copy`) needs no data directory.
fn keys(target: &Target, is_copy: bool, key: &MasterKeyArgs) -> Result<Encryption, ServerError> {
    if is_copy && target.data.is_none() {
        return Ok(Encryption::default());
    }
    unlock(&data_directory(target.data.clone())?, key)
}

fn print_log(target: &Target, folder: Option<PathBuf>, key: &MasterKeyArgs) -> Result<(), ServerError> {
    let encryption = keys(target, folder.is_some(), key)?;
    let folder = folder.map_or_else(|| data_directory(target.data.clone()).map(|data| data.join(FOLDER)), Ok)?;
    let print = |line: &[u8]| {
        output::line(&String::from_utf8_lossy(line.trim_ascii_end()));
        if output::check_output().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    stator_audit::read(&folder, &encryption, print).map_err(|error| ServerError::Administration(error.to_string()))
}

fn verify_log(
    target: &Target,
    folder: Option<PathBuf>,
    public_key: Option<String>,
    master_key: &MasterKeyArgs,
) -> Result<(), ServerError> {
    let data = || data_directory(target.data.clone());
    if folder.is_some() && public_key.is_none() && target.data.is_none() {
        let advice =
            "--folder requires --public-key (printed by `stator audit verify` on the node) or that node's --data";
        return Err(ServerError::Usage(advice.to_owned()));
    }
    let encryption = keys(target, folder.is_some(), master_key)?;
    let folder = folder.map_or_else(|| data().map(|data| data.join(FOLDER)), Ok)?;
    let key = public_key.map_or_else(|| read_key(&data()?, &encryption).map(|key| key.public()), Ok)?;
    let VerifiedRange { first, last, sealed } =
        verify(&folder, &key, &encryption).map_err(|error| ServerError::Administration(error.to_string()))?;
    output::line(&format!("events {first} to {last} form an unbroken chain"));
    output::line(&match sealed {
        Some(sealed) if sealed == last => format!("all events are sealed with key {key}"),
        Some(sealed) => format!("only events up to {sealed} are sealed with key {key}"),
        None => format!("no events are sealed yet with key {key}"),
    });
    Ok(())
}
