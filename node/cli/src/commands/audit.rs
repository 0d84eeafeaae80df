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
use std::{
    ops::ControlFlow,
    path::{Path, PathBuf},
};

pub fn run(command: AuditCommand) -> Result<(), ServerError> {
    match command {
        AuditCommand::Verify { target, folder, public_key, key } => verify_log(&target, folder, public_key, &key),
        AuditCommand::Read { target, folder, key } => print_log(&target, folder, &key),
    }
}

/// Returns the keys of the data directory. Without one, a `copy` of an encrypted log must contain the node's key file.
fn keys(target: &Target, copy: Option<&Path>, key: &MasterKeyArgs) -> Result<Encryption, ServerError> {
    match copy.filter(|_| target.data.is_none()) {
        Some(copy) => unlock(copy, key),
        None => unlock(&data_directory(target.data.clone())?, key),
    }
}

fn print_log(target: &Target, folder: Option<PathBuf>, key: &MasterKeyArgs) -> Result<(), ServerError> {
    let encryption = keys(target, folder.as_deref(), key)?;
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
    let encryption = keys(target, folder.as_deref(), master_key)?;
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
