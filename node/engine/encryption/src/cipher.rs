//! AES-256-CTR (NIST SP 800-38A) for files that are read at arbitrary offsets.

use crate::{
    Key, KeyId,
    key::{SALT_BYTES, fill_random},
};
use aes::Aes256Enc;
use ctr::{
    Ctr64BE, CtrCore,
    cipher::{InnerIvInit, KeyInit, StreamCipher, StreamCipherSeek},
    flavors,
};

/// Size of the header that starts an encrypted file or a sealed value: a magic number, the data key's id and the salt.
pub const HEADER_BYTES: usize = 32;
/// No plain file starts with six 0xff bytes. They are not text, not a 32-bit varint as at the start of an SST file, and
/// not a valid record length in a RocksDB manifest. The last byte is the format version.
pub(crate) const MAGIC: [u8; 8] = *b"\xff\xff\xff\xff\xff\xffS1";

/// The public values from which the key of a file is derived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileId {
    /// The data key.
    pub key: KeyId,
    /// Random bytes that no other file has.
    pub salt: [u8; SALT_BYTES],
}

impl FileId {
    pub(crate) fn generate(key: KeyId) -> FileId {
        let mut salt = [0; SALT_BYTES];
        fill_random(&mut salt);
        FileId { key, salt }
    }

    /// Encodes the id as the header of a file.
    pub fn header(&self) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        header[..8].copy_from_slice(&MAGIC);
        header[8..12].copy_from_slice(&self.key.0.to_le_bytes());
        header[12..].copy_from_slice(&self.salt);
        header
    }

    /// Decodes the header at the start of `bytes`. Returns `None` if they are not encrypted.
    pub fn from_header(bytes: &[u8]) -> Option<FileId> {
        let (key, rest) = bytes.strip_prefix(&MAGIC[..])?.split_first_chunk::<4>()?;
        Some(FileId { key: KeyId(u32::from_le_bytes(*key)), salt: *rest.first_chunk::<SALT_BYTES>()? })
    }
}

/// The cipher of one file. The counter is the offset in the file, so **each offset may be written only once**: two
/// contents at the same offset would reveal their XOR. The cipher hides the data, but does not authenticate it.
pub struct FileCipher {
    id: FileId,
    aes: Aes256Enc,
}

impl FileCipher {
    pub(crate) fn new(id: FileId, data_key: &Key) -> FileCipher {
        let key = data_key.derive(&id.salt, b"stator aes-256-ctr");
        FileCipher { id, aes: Aes256Enc::new_from_slice(key.as_bytes()).expect("a key should have 32 bytes") }
    }

    /// Returns the id that must be stored with the file.
    pub fn id(&self) -> FileId {
        self.id
    }

    /// Encrypts or decrypts, in place, the bytes that are stored at `offset`.
    pub fn apply(&self, offset: u64, bytes: &mut [u8]) {
        // Borrow the round keys, so that a call neither expands nor copies them.
        let core = CtrCore::<&Aes256Enc, flavors::Ctr64BE>::inner_iv_init(&self.aes, &Default::default());
        let mut stream = Ctr64BE::<&Aes256Enc>::from_core(core);
        stream.seek(offset);
        stream.apply_keystream(bytes);
    }
}

/// Returns whether the processor has AES instructions. Without them, encryption is many times slower.
pub fn has_hardware_aes() -> bool {
    aes::hardware_accelerated()
}
