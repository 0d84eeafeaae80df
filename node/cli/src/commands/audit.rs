//! `stator audit verify`: checks that an audit log has not been altered since its node wrote it.

use crate::{args::audit::AuditCommand, output};
use stator_audit::{VerifiedRange, verify};
use stator_server::{
    audit::{FOLDER, read_key},
    error::ServerError,
    settings::data_directory,
};

pub fn run(AuditCommand::Verify { target, folder, public_key }: AuditCommand) -> Result<(), ServerError> {
    let data = || data_directory(target.data.clone());
    if folder.is_some() && public_key.is_none() && target.data.is_none() {
        let advice =
            "--folder requires --public-key (printed by `stator audit verify` on the node) or that node's --data";
        return Err(ServerError::Usage(advice.to_owned()));
    }
    let folder = folder.map_or_else(|| data().map(|data| data.join(FOLDER)), Ok)?;
    let key = public_key.map_or_else(|| read_key(&data()?).map(|key| key.public()), Ok)?;
    let VerifiedRange { first, last, sealed } =
        verify(&folder, &key).map_err(|error| ServerError::Administration(error.to_string()))?;
    output::line(&format!("events {first} to {last} form an unbroken chain"));
    output::line(&match sealed {
        Some(sealed) if sealed == last => format!("all events are sealed with key {key}"),
        Some(sealed) => format!("only events up to {sealed} are sealed with key {key}"),
        None => format!("no events are sealed yet with key {key}"),
    });
    Ok(())
}
