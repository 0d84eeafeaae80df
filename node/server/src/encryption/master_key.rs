//! Encrypts and decrypts the data keys with a master key. The source is read for each use, so the master key does not
//! stay in memory, and a rotation sees its new value.

use super::key_server;
use stator_encryption::{
    DataKeys, Key, KeyFile,
    master::{MasterError, Operation, Source, parse_key},
};
use stator_storage::KEY_FILE;
use std::{
    fs::File,
    io::{self, Read},
    os::unix::{ffi::OsStringExt, fs::PermissionsExt},
    path::Path,
    process::Stdio,
    time::Duration,
};
use tokio::{io::AsyncReadExt, process::Command, time::timeout};
use zeroize::Zeroizing;

const LABEL: &str = "wrapping key";
/// The most bytes that are read from a key's file or command.
const TEXT_BYTES_MAX: usize = 4 << 10;
/// The time for one use of a master key. A rotation makes three, within the timeout of its admin call.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The exit status with which a command asks to be run again later (`EX_TEMPFAIL` in sysexits.h).
const TEMPORARY_FAILURE: i32 = 75;
const WRONG_KEY: &str = "it is not the master key of this data directory. Pass the right one. If you have replaced \
                         it, pass the previous one with --old-master-key";

/// Returns a key file for `keys`, after testing that the master key can open it again. Otherwise a command that prints
/// random keys, or a token that may only encrypt, would be noticed only when the data is already lost.
pub(super) async fn seal_keys(master: &Source, keys: &DataKeys) -> Result<KeyFile, MasterError> {
    let wrapping_key = Key::generate();
    let wrapped_key = apply(master, Operation::Encrypt, wrapping_key.as_bytes()).await?;
    let file = KeyFile::new(keys, &wrapping_key, master.kind(), wrapped_key.to_vec());
    match open_keys(master, &file).await {
        Ok(_) => Ok(file),
        Err(MasterError::Refused(reason)) => {
            Err(MasterError::Refused(format!("The master key cannot decrypt data that it just encrypted. {reason}")))
        }
        Err(unavailable) => Err(unavailable),
    }
}

pub(super) async fn open_keys(master: &Source, file: &KeyFile) -> Result<DataKeys, MasterError> {
    let wrong = || MasterError::Refused(format!("{master}: {WRONG_KEY}"));
    if file.master_kind != master.kind() {
        return Err(wrong());
    }
    let wrapping_key = apply(master, Operation::Decrypt, &file.wrapped_key).await?;
    let wrapping_key = Key::from_bytes(&wrapping_key).ok_or_else(wrong)?;
    file.open(&wrapping_key).map_err(|error| MasterError::Refused(format!("The key file cannot be read: {error}")))
}

/// Checks that a rotation changes exactly the key that the operator named: the data key if `data_key` is set, and
/// otherwise the master key. `stored` is the current key file, or `None` if it is missing or unreadable. A rotation of
/// the master key is then allowed, because it saves the data keys, which may exist only in memory.
pub(super) async fn check_rotation(master: &Source, stored: Option<&KeyFile>, data_key: bool) -> Result<(), String> {
    // A key server still decrypts with earlier versions of its key, so a rotation there cannot be detected.
    if !data_key && matches!(master, Source::Server(_)) {
        return Ok(());
    }
    let is_unchanged = match stored {
        None => false,
        Some(file) => match open_keys(master, file).await {
            Ok(_) => true,
            Err(MasterError::Refused(reason)) if reason.ends_with(WRONG_KEY) => false,
            Err(error) => return Err(format!("no key was changed. {error}")),
        },
    };
    match (data_key, is_unchanged) {
        (true, true) | (false, false) => Ok(()),
        (true, false) => Err(format!(
            "no key was changed, because {master} does not open `{KEY_FILE}`. If you have replaced the master key, \
             run rotate-master-key first. Otherwise put the previous key back"
        )),
        (false, true) => Err(format!(
            "the key is unchanged: {master} already opens `{KEY_FILE}`. This is also the result of repeating a \
             rotation that succeeded. To rotate, replace the key in the file or command first. For a key in a \
             variable, restart the node with --master-key NEW --old-master-key OLD"
        )),
    }
}

/// Applies `operation` within the timeout. Errors name the source.
async fn apply(master: &Source, operation: Operation, input: &[u8]) -> Result<Zeroizing<Vec<u8>>, MasterError> {
    let applied = timeout(TIMEOUT, apply_without_timeout(master, operation, input)).await;
    match applied.unwrap_or_else(|_| Err(MasterError::Unavailable("timed out".to_owned()))) {
        Ok(output) => Ok(output),
        Err(MasterError::Unavailable(reason)) => Err(MasterError::Unavailable(format!("{master}: {reason}"))),
        Err(MasterError::Refused(reason)) => Err(MasterError::Refused(format!("{master}: {reason}"))),
    }
}

async fn apply_without_timeout(
    master: &Source,
    operation: Operation,
    input: &[u8],
) -> Result<Zeroizing<Vec<u8>>, MasterError> {
    let refused = |reason: &str| MasterError::Refused(reason.to_owned());
    let text = match master {
        Source::Server(key) => return key_server::call(key, operation, input).await,
        Source::File(path) => read_file(path).map_err(|error| refused(&error.to_string()))?,
        Source::Variable(name) => {
            Zeroizing::new(std::env::var_os(name).ok_or_else(|| refused("the variable is not set"))?.into_vec())
        }
        Source::Command(command) => run_command(command).await?,
    };
    let key = parse_key(&text)
        .ok_or_else(|| refused("expected 32 bytes in hexadecimal or base64, such as from `openssl rand -hex 32`"))?;
    match operation {
        Operation::Encrypt => Ok(Zeroizing::new(key.seal(LABEL, input))),
        Operation::Decrypt => key.open(LABEL, input).map_err(|_| refused(WRONG_KEY)),
    }
}

/// Returns a buffer that never grows, because growing would leave a copy of the key in freed memory.
fn text_buffer() -> Zeroizing<Vec<u8>> {
    Zeroizing::new(Vec::with_capacity(2 * TEXT_BYTES_MAX))
}

fn read_file(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let (file, mut text) = (File::open(path)?, text_buffer());
    if file.metadata()?.permissions().mode() & 0o006 != 0 {
        return Err(io::Error::other("all users have access to the file: restrict it with `chmod 600`"));
    }
    Read::take(file, TEXT_BYTES_MAX as u64).read_to_end(&mut text)?;
    Ok(text)
}

/// Returns the output of a shell command. Its error output goes to that of the node.
async fn run_command(text: &str) -> Result<Zeroizing<Vec<u8>>, MasterError> {
    let failed = |error: io::Error| MasterError::Refused(format!("cannot run the command: {error}"));
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(text).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let (mut child, mut output) = (command.spawn().map_err(failed)?, text_buffer());
    if let Some(stdout) = child.stdout.take() {
        let mut limited = AsyncReadExt::take(stdout, TEXT_BYTES_MAX as u64);
        limited.read_to_end(&mut output).await.map_err(failed)?;
    }
    let status = child.wait().await.map_err(failed)?;
    match status.code() {
        Some(0) => Ok(output),
        Some(TEMPORARY_FAILURE) => Err(MasterError::Unavailable(format!("the command failed ({status})"))),
        _ => Err(MasterError::Refused(format!("the command failed ({status})"))),
    }
}
