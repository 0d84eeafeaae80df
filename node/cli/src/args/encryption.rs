//! Arguments of `stator encryption`.

use clap::Subcommand;
use stator_server::settings::encryption::MasterKeyArgs;

#[derive(Subcommand, Debug)]
pub enum EncryptionCommand {
    /// Make the running node read its --master-key again, and encrypt its data keys with that key
    RotateMasterKey,
    /// Give the running node a new data key, with which it rewrites its files in the background
    RotateDataKey,
    /// Print the root access key that the first start wrote to the encrypted data directory
    #[command(name = "root-key")]
    ShowRootCredentials(MasterKeyArgs),
}
