//! `stator audit verify`: whether an audit log is as its node wrote it.

use crate::{
    audit::{FOLDER, read_key},
    error::ServerError,
    settings::{audit::AuditCommand, data_directory},
    show,
};
use stator_audit::{Verified, verify};

pub fn run(AuditCommand::Verify { target, folder, public_key }: AuditCommand) -> Result<(), ServerError> {
    let data = || data_directory(target.data.clone());
    if folder.is_some() && public_key.is_none() && target.data.is_none() {
        let advice =
            "give --public-key with --folder, as `stator audit verify` tells it on the node; or that node's --data";
        return Err(ServerError::Usage(advice.to_owned()));
    }
    let folder = folder.map_or_else(|| data().map(|data| data.join(FOLDER)), Ok)?;
    let key = public_key.map_or_else(|| read_key(&data()?).map(|key| key.public()), Ok)?;
    let Verified { first, last, sealed } =
        verify(&folder, &key).map_err(|error| ServerError::Administration(error.to_string()))?;
    show::line(&format!("events {first} to {last} follow each other"));
    show::line(&match sealed {
        Some(sealed) if sealed == last => format!("all are sealed by the key {key}"),
        Some(sealed) => format!("only those up to {sealed} are sealed by the key {key}"),
        None => format!("NONE is sealed yet by the key {key}"),
    });
    Ok(())
}
