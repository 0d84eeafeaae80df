//! Encryption at rest on a node: unlocks the data keys at the start, and keeps the files encrypted with the current
//! one. See `docs/design/encryption.md`.

mod erasure;
pub mod files;
mod key_server;
mod master_key;
mod old_keys;
mod rewriter;
#[cfg(test)]
mod tests;

pub use erasure::CatalogFiles;
pub use old_keys::{keys_for_clone, rewrite_clone};
pub(crate) use rewriter::{Rewriter, RewriterDeps};

use crate::{
    error::ServerError,
    settings::encryption::{EncryptionSettings, MasterKeyArgs},
};
use master_key::{open_keys, seal_keys};
use rustix::process::{Resource, Rlimit, setrlimit};
use stator_encryption::{
    DataKeys, Encryption, KeyFile,
    master::{MasterError, Source},
};
use stator_environment::Backoff;
use stator_storage::{DataDirectory, KEY_FILE, read_key_file, save_key_file};
use std::{io, path::Path};

const BACKOFF: Backoff = Backoff::from_millis(250, 10_000);

/// The data keys of a directory that is not locked yet. They are obtained first, so that a missing or wrong master key
/// changes no file.
pub(crate) struct UnlockedKeys {
    /// The key file as it was found.
    found: Option<Vec<u8>>,
    /// The data keys and the key file that must be stored for them, or `None` if encryption is off.
    keys: Option<(DataKeys, KeyFile)>,
}

impl UnlockedKeys {
    /// Decrypts the data keys of `data`, or generates them if it is not encrypted yet. Waits without a limit while the
    /// key server is unavailable.
    pub async fn obtain(data: &Path, settings: &EncryptionSettings) -> Result<UnlockedKeys, ServerError> {
        let found = read_key_file(data)?;
        let Some(master) = &settings.master else {
            return if found.is_some() { Err(key_needed(data)) } else { Ok(UnlockedKeys { found, keys: None }) };
        };
        disable_core_dumps()?;
        let file = found.as_deref().map(|bytes| decode(data, bytes)).transpose()?;
        let mut delay = BACKOFF.min;
        loop {
            match load_or_create(file.as_ref(), master, settings.old_master.as_ref()).await {
                Ok(keys) => return Ok(UnlockedKeys { found, keys: Some(keys) }),
                Err(MasterError::Unavailable(reason)) => tracing::warn!(reason, "waiting for the master key"),
                Err(refused) => return Err(unlock_failed(data, &refused)),
            }
            tokio::time::sleep(delay).await;
            delay = BACKOFF.after(delay);
        }
    }

    /// Makes the keys durable in the locked directory, and returns the handle that encrypts with them.
    pub fn commit(self, directory: &DataDirectory) -> Result<Encryption, ServerError> {
        let data = directory.path();
        if read_key_file(data)? != self.found {
            let advice = format!("another process changed the keys of {} just now: start again", data.display());
            return Err(ServerError::Encryption(advice));
        }
        let Some((keys, file)) = self.keys else { return Ok(Encryption::default()) };
        save_key_file(data, &file.encode())?;
        if self.found.is_none() {
            tracing::info!("switched on encryption at rest; without the master key, this node's data is lost");
        }
        if !stator_encryption::has_hardware_aes() {
            tracing::warn!("this processor has no AES instructions, so encryption slows the node down considerably");
        }
        Ok(Encryption::new(keys))
    }
}

async fn load_or_create(
    file: Option<&KeyFile>,
    master: &Source,
    old_master: Option<&Source>,
) -> Result<(DataKeys, KeyFile), MasterError> {
    let keys = match file {
        None => DataKeys::generate(),
        Some(file) => match (open_keys(master, file).await, old_master) {
            (Err(MasterError::Refused(reason)), Some(old_master)) => {
                tracing::info!(reason, "changing from --old-master-key to --master-key");
                open_keys(old_master, file).await?
            }
            (opened, _) => return opened.map(|keys| (keys, file.clone())),
        },
    };
    let file = seal_keys(master, &keys).await?;
    Ok((keys, file))
}

/// Returns the keys of `data` for a command that reads the directory itself. Changes no file, and does not wait for a
/// key server. The master key is ignored if the directory is not encrypted. Must not be called on an async runtime.
pub fn unlock(data: &Path, key: &MasterKeyArgs) -> Result<Encryption, ServerError> {
    let Some(found) = read_key_file(data)? else { return Ok(Encryption::default()) };
    let master = key.source()?.ok_or_else(|| key_needed(data))?;
    disable_core_dumps()?;
    let file = decode(data, &found)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(ServerError::io("cannot start the runtime"))?;
    let keys = runtime.block_on(open_keys(&master, &file)).map_err(|error| unlock_failed(data, &error))?;
    Ok(Encryption::new(keys))
}

fn decode(data: &Path, bytes: &[u8]) -> Result<KeyFile, ServerError> {
    KeyFile::decode(bytes)
        .map_err(|error| ServerError::Encryption(format!("cannot read {}: {error}", data.join(KEY_FILE).display())))
}

fn key_needed(data: &Path) -> ServerError {
    ServerError::Encryption(format!("{} is encrypted: pass its master key with --master-key", data.display()))
}

fn unlock_failed(data: &Path, error: &MasterError) -> ServerError {
    ServerError::Encryption(format!("cannot unlock {}, and no file was changed. {error}", data.display()))
}

/// Keeps keys and plain data out of core dumps.
fn disable_core_dumps() -> Result<(), ServerError> {
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })
        .map_err(io::Error::from)
        .and_then(|()| stator_environment::os::disable_piped_core_dumps())
        .map_err(ServerError::io("cannot disable core dumps"))
}
