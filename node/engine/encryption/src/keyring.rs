//! A node's data keys, and the handle through which its components encrypt and decrypt.

use crate::{
    EncryptionError, FileCipher, FileId, HEADER_BYTES, Key,
    cipher::MAGIC,
    key::{KEY_BYTES, SALT_BYTES, fill_random},
};
use parking_lot::RwLock;
use std::{collections::BTreeSet, fmt, sync::Arc};
use zeroize::Zeroizing;

/// Size of an encoded data key with its purpose and id.
const ENTRY_BYTES: usize = 1 + 4 + KEY_BYTES;

/// The id of a data key. It is random, so that a file of another node is reported as such instead of as damaged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct KeyId(pub u32);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// What a data key encrypts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Purpose {
    /// Everything but the audit log. Such a key is dropped once no file uses it.
    #[default]
    Files,
    /// The audit log. Such a key is kept, because copies of the log need it.
    Audit,
}

const PURPOSES: [Purpose; 2] = [Purpose::Files, Purpose::Audit];

#[derive(Clone, Debug)]
struct DataKey {
    purpose: Purpose,
    id: KeyId,
    key: Arc<Key>,
}

/// The data keys of a data directory, oldest first. The newest one of each purpose encrypts new data.
#[derive(Clone, Debug)]
pub struct DataKeys(Vec<DataKey>);

impl DataKeys {
    /// Generates the first data keys.
    pub fn generate() -> DataKeys {
        DataKeys(Vec::new()).rotated()
    }

    /// Returns these keys and new current keys.
    #[must_use]
    pub fn rotated(&self) -> DataKeys {
        let mut keys = self.clone();
        for purpose in PURPOSES {
            let mut id = random_id();
            while keys.get(id).is_some() {
                id = random_id();
            }
            keys.0.push(DataKey { purpose, id, key: Arc::new(Key::generate()) });
        }
        keys
    }

    /// Returns the keys that encrypt no new files, without those of the audit log.
    pub fn old_file_keys(&self) -> BTreeSet<KeyId> {
        let current = self.current(Purpose::Files).map(|key| key.id);
        self.0.iter().filter(|key| key.purpose == Purpose::Files && Some(key.id) != current).map(|key| key.id).collect()
    }

    /// Returns these keys without those of `unused` that are among the [old ones](DataKeys::old_file_keys).
    #[must_use]
    pub fn without(&self, unused: &BTreeSet<KeyId>) -> DataKeys {
        let old = self.old_file_keys();
        DataKeys(self.0.iter().filter(|key| !(old.contains(&key.id) && unused.contains(&key.id))).cloned().collect())
    }

    /// Returns only the keys that encrypt new data.
    #[must_use]
    pub fn only_current(&self) -> DataKeys {
        DataKeys(PURPOSES.into_iter().filter_map(|purpose| self.current(purpose)).cloned().collect())
    }

    fn current(&self, purpose: Purpose) -> Option<&DataKey> {
        self.0.iter().rfind(|key| key.purpose == purpose)
    }

    fn get(&self, id: KeyId) -> Option<&Arc<Key>> {
        self.0.iter().rfind(|key| key.id == id).map(|key| &key.key)
    }

    pub(crate) fn encode(&self) -> Zeroizing<Vec<u8>> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(self.0.len() * ENTRY_BYTES));
        for DataKey { purpose, id, key } in &self.0 {
            bytes.push(*purpose as u8);
            bytes.extend_from_slice(&id.0.to_le_bytes());
            bytes.extend_from_slice(key.as_bytes());
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<DataKeys> {
        let entries = bytes.chunks(ENTRY_BYTES).map(|entry| {
            let (&[purpose, id @ ..], key) = entry.split_first_chunk::<5>()?;
            let (purpose, id) = (*PURPOSES.get(usize::from(purpose))?, KeyId(u32::from_le_bytes(id)));
            Some(DataKey { purpose, id, key: Arc::new(Key::from_bytes(key)?) })
        });
        let keys = DataKeys(entries.collect::<Option<_>>()?);
        PURPOSES.into_iter().all(|purpose| keys.current(purpose).is_some()).then_some(keys)
    }
}

fn random_id() -> KeyId {
    let mut id = [0; 4];
    fill_random(&mut id);
    KeyId(u32::from_le_bytes(id))
}

/// A handle to a node's data keys. Its clones share them, and see a rotation at once. The default is encryption off.
///
/// Plain data stays readable when encryption is on, because files are rewritten only gradually.
#[derive(Clone, Default, Debug)]
pub struct Encryption(Option<Arc<RwLock<DataKeys>>>, Purpose);

impl Encryption {
    /// Returns a handle that encrypts with `keys`, which must already be durable.
    pub fn new(keys: DataKeys) -> Encryption {
        Encryption(Some(Arc::new(RwLock::new(keys))), Purpose::Files)
    }

    /// Returns a handle that encrypts with the keys of the audit log.
    #[must_use]
    pub fn for_audit_log(&self) -> Encryption {
        Encryption(self.0.clone(), Purpose::Audit)
    }

    /// Returns whether new data is encrypted.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the data keys, or `None` if encryption is off.
    pub fn keys(&self) -> Option<DataKeys> {
        self.0.as_ref().map(|keys| keys.read().clone())
    }

    /// Replaces the data keys. The new ones must already be durable. Does nothing if encryption is off.
    pub fn set_keys(&self, new_keys: DataKeys) {
        if let Some(keys) = &self.0 {
            *keys.write() = new_keys;
        }
    }

    /// Returns the id of the key that encrypts new data, or `None` if encryption is off.
    pub fn current_key(&self) -> Option<KeyId> {
        self.0.as_ref()?.read().current(self.1).map(|key| key.id)
    }

    /// Returns whether a file with this data key (`None` for a plain file) should be rewritten.
    pub fn is_outdated(&self, key: Option<KeyId>) -> bool {
        self.is_on() && key != self.current_key()
    }

    fn current(&self) -> Option<(KeyId, Arc<Key>)> {
        self.0.as_ref()?.read().current(self.1).map(|key| (key.id, key.key.clone()))
    }

    fn key(&self, id: KeyId) -> Result<Arc<Key>, EncryptionError> {
        let keys = self.0.as_ref().ok_or(EncryptionError::NoKeys)?.read();
        keys.get(id).cloned().ok_or(EncryptionError::UnknownKey(id))
    }

    /// Returns the cipher for a new file, or `None` if encryption is off.
    pub fn create_cipher(&self) -> Option<FileCipher> {
        self.current().map(|(id, key)| FileCipher::new(FileId::generate(id), &key))
    }

    /// Returns the cipher of an existing file. Use it only to read.
    pub fn open_cipher(&self, id: FileId) -> Result<FileCipher, EncryptionError> {
        let key = self.key(id.key)?;
        Ok(FileCipher::new(id, &key))
    }

    /// Encrypts and authenticates a small value, or copies it if encryption is off. [`FileId::from_header`] reads the
    /// data key's id from the result. `label` names the kind of value, so that it cannot be passed off as another.
    pub fn seal(&self, label: &str, plain: &[u8]) -> Vec<u8> {
        let Some((id, key)) = self.current() else { return plain.to_vec() };
        [&MAGIC[..], &id.0.to_le_bytes()[..], &key.seal(label, plain)[..]].concat()
    }

    /// Decrypts the result of [`Encryption::seal`]. Returns a copy of a value that is not encrypted.
    pub fn open(&self, label: &str, stored: &[u8]) -> Result<Zeroizing<Vec<u8>>, EncryptionError> {
        match FileId::from_header(stored) {
            Some(id) => self.key(id.key)?.open(label, &stored[HEADER_BYTES - SALT_BYTES..]),
            None => Ok(Zeroizing::new(stored.to_vec())),
        }
    }
}

/// Two handles are equal if they share their keys, or if both are off.
impl PartialEq for Encryption {
    fn eq(&self, other: &Encryption) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }
}

impl Eq for Encryption {}

/// The size of the files that are not yet encrypted with the current data key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Backlog {
    /// Bytes in files that are not encrypted.
    pub plain_bytes: u64,
    /// Bytes in files that are encrypted with an older data key.
    pub old_key_bytes: u64,
}

impl Backlog {
    /// Counts a file of `bytes` bytes with the data key `key` (`None` for a plain file), if it is outdated.
    pub fn add(&mut self, encryption: &Encryption, key: Option<KeyId>, bytes: u64) {
        match key {
            _ if !encryption.is_outdated(key) => {}
            None => self.plain_bytes += bytes,
            Some(_) => self.old_key_bytes += bytes,
        }
    }

    /// Returns whether all files are encrypted with the current data key.
    pub fn is_empty(&self) -> bool {
        *self == Backlog::default()
    }
}
