//! `stator encryption`: rotates the keys of one node, and prints its encrypted root access key.

use super::{
    connection::{change_failed, socket_channel},
    run_client,
};
use crate::{
    args::{Target, encryption::EncryptionCommand},
    output,
};
use stator_proto::admin::{RotateEncryptionKeysRequest, key_rotation_client::KeyRotationClient};
use stator_server::{
    access_key::ROOT_FILE,
    encryption::{files, unlock},
    error::ServerError,
    settings::{data_directory, encryption::MasterKeyArgs},
};
use std::time::Duration;

/// Timeout of a rotation, which may call a slow key server three times.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(80);

pub fn run(command: EncryptionCommand, target: Target) -> Result<(), ServerError> {
    match command {
        EncryptionCommand::RotateMasterKey => run_client(rotate(target, false)),
        EncryptionCommand::RotateDataKey => run_client(rotate(target, true)),
        EncryptionCommand::ShowRootCredentials(key) => print_root_key(target, &key),
    }
}

async fn rotate(target: Target, data_key: bool) -> Result<(), ServerError> {
    let mut node = KeyRotationClient::new(socket_channel(&target, ROTATION_TIMEOUT).await?);
    node.rotate_encryption_keys(RotateEncryptionKeysRequest { data_key }).await.map_err(change_failed)?;
    output::line(if data_key {
        "this node has a new data key, and rewrites its files in the background: `stator status` shows the progress"
    } else {
        "this node now needs only the current master key; copies of its data directory still need the previous one"
    });
    output::line("other nodes are not affected: run this command on each of them");
    Ok(())
}

fn print_root_key(target: Target, key: &MasterKeyArgs) -> Result<(), ServerError> {
    let data = data_directory(target.data)?;
    let (path, encryption) = (data.join(ROOT_FILE), unlock(&data, key)?);
    let text = files::read(&path, &encryption).map_err(ServerError::io(format!("cannot read {}", path.display())))?;
    String::from_utf8_lossy(&text).lines().for_each(output::line);
    Ok(())
}
