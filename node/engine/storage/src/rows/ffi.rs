//! All unsafe code of encryption at rest: the interface to `encrypted_fs.cc`, and an SST writer that keeps its
//! environment alive.
//!
//! The C++ code owns two kinds of Rust values through opaque pointers: one boxed [`Encryption`] (`keys`) for each
//! environment, and one boxed [`FileCipher`] (`cipher`) for each open file. It guarantees for every callback:
//!
//! - `keys` and `cipher` come from this module and have not been dropped. Each is dropped once, after its last use.
//! - `header` points to [`HEADER_BYTES`] initialized bytes, and `data` to `bytes` initialized bytes. No other thread
//!   accesses them during the call.
//!
//! RocksDB calls from any thread, so both types must be `Send` and `Sync`. A panic in a callback aborts the process.

#![allow(unsafe_code)]

use librocksdb_sys::rocksdb_env_t;
use rocksdb::{Env, Error, Options, SstFileWriter};
use stator_encryption::{Encryption, FileCipher, FileId, HEADER_BYTES};
use std::{ffi::c_void, path::Path, ptr, slice, sync::Arc};

type Header = [u8; HEADER_BYTES];

/// Must match `Callbacks` in `encrypted_fs.cc`.
#[repr(C)]
struct Callbacks {
    header_bytes: usize,
    is_header: unsafe extern "C" fn(*const Header) -> bool,
    create_cipher: unsafe extern "C" fn(*const c_void, *mut Header) -> *mut c_void,
    open_cipher: unsafe extern "C" fn(*const c_void, *const Header) -> *mut c_void,
    apply_cipher: unsafe extern "C" fn(*const c_void, u64, *mut u8, usize),
    drop_cipher: unsafe extern "C" fn(*mut c_void),
    drop_keys: unsafe extern "C" fn(*mut c_void),
}

unsafe extern "C" {
    fn stator_create_encrypted_env(callbacks: *const Callbacks, keys: *mut c_void) -> *mut c_void;
}

/// Returns an environment that encrypts RocksDB's files, or `None` if encryption is off.
pub(super) fn encrypted_env(encryption: &Encryption) -> Option<Env> {
    if !encryption.is_on() {
        return None;
    }
    let callbacks = Callbacks {
        header_bytes: HEADER_BYTES,
        is_header,
        create_cipher,
        open_cipher,
        apply_cipher,
        drop_cipher: drop_box::<FileCipher>,
        drop_keys: drop_box::<Encryption>,
    };
    // SAFETY: the function copies `callbacks`, takes ownership of the keys, and returns a new `rocksdb_env_t` that
    // nothing else owns.
    Some(unsafe {
        let env = stator_create_encrypted_env(&raw const callbacks, into_raw(encryption.clone()));
        Env::from_raw(env.cast::<rocksdb_env_t>())
    })
}

fn into_raw<T: Send + Sync>(value: T) -> *mut c_void {
    Box::into_raw(Box::new(value)).cast()
}

unsafe extern "C" fn drop_box<T>(value: *mut c_void) {
    // SAFETY: `value` comes from `into_raw::<T>`, and is not used again.
    drop(unsafe { Box::from_raw(value.cast::<T>()) });
}

/// Returns whether a file that starts with `header` is encrypted.
unsafe extern "C" fn is_header(header: *const Header) -> bool {
    // SAFETY: see the module's documentation.
    let header = unsafe { &*header };
    FileId::from_header(header).is_some()
}

/// Returns the cipher of a new file and writes its header. Returns null if encryption is off.
unsafe extern "C" fn create_cipher(keys: *const c_void, header: *mut Header) -> *mut c_void {
    // SAFETY: see the module's documentation.
    let (encryption, header) = unsafe { (&*keys.cast::<Encryption>(), &mut *header) };
    let Some(cipher) = encryption.create_cipher() else { return ptr::null_mut() };
    *header = cipher.id().header();
    into_raw(cipher)
}

/// Returns the cipher of the file that starts with `header`, or null if its data key is unknown.
unsafe extern "C" fn open_cipher(keys: *const c_void, header: *const Header) -> *mut c_void {
    // SAFETY: see the module's documentation.
    let (encryption, header) = unsafe { (&*keys.cast::<Encryption>(), &*header) };
    let cipher = FileId::from_header(header).and_then(|id| encryption.open_cipher(id).ok());
    cipher.map_or(ptr::null_mut(), into_raw)
}

/// Encrypts or decrypts in place.
unsafe extern "C" fn apply_cipher(cipher: *const c_void, offset: u64, data: *mut u8, bytes: usize) {
    // SAFETY: see the module's documentation.
    let (cipher, data) = unsafe { (&*cipher.cast::<FileCipher>(), slice::from_raw_parts_mut(data, bytes)) };
    cipher.apply(offset, data);
}

/// An [`SstFileWriter`] together with the options that it borrows, which own its environment.
pub(super) struct SortedFileWriter {
    /// Must be dropped before `_options`. Fields are dropped in declaration order.
    writer: SstFileWriter<'static>,
    _options: Arc<Options>,
}

impl SortedFileWriter {
    pub fn create(options: Arc<Options>, path: &Path) -> Result<SortedFileWriter, Error> {
        // SAFETY: the `Arc` keeps the options alive and in place for longer than the writer. The borrow cannot escape,
        // because `writer` is private and no reference to it is handed out.
        let borrowed: &'static Options = unsafe { &*Arc::as_ptr(&options) };
        let writer = SstFileWriter::create(borrowed);
        writer.open(path)?;
        Ok(SortedFileWriter { writer, _options: options })
    }

    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.writer.put(key, value)
    }

    pub fn file_size(&self) -> u64 {
        self.writer.file_size()
    }

    pub fn finish(&mut self) -> Result<(), Error> {
        self.writer.finish()
    }
}
