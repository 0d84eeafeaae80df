//! The interface to `files.cc`.
//!
//! Each call gets the handle of a column family, through which it reaches the database. A borrowed [`ColumnFamily`]
//! proves that both are open. No call keeps a pointer.

#![allow(unsafe_code)]

use librocksdb_sys::rocksdb_column_family_handle_t as Handle;
use rocksdb::{AsColumnFamilyRef, ColumnFamily, Options};
use std::{ffi::CStr, sync::Once};

/// Must match `Outcome` in `files.cc`.
#[repr(C)]
struct Outcome {
    code: u8,
    message: [u8; 511],
}

unsafe extern "C" {
    safe fn stator_register_damage_listener();
    fn stator_take_failed_input(family: *const Handle, number: *mut u64) -> bool;
    fn stator_verify_file(family: *const Handle, number: u64, outcome: *mut Outcome);
    fn stator_remove_file(family: *const Handle, number: u64, outcome: *mut Outcome);
    fn stator_merge_level_0(family: *const Handle, numbers: *const u64, count: usize, outcome: *mut Outcome);
}

pub(super) enum Failure {
    Damaged(String),
    /// A compaction is using the file.
    Busy,
    Other(String),
}

fn outcome_of(call: impl FnOnce(&mut Outcome)) -> Result<(), Failure> {
    let mut outcome = Outcome { code: 0, message: [0; 511] };
    call(&mut outcome);
    let message = || CStr::from_bytes_until_nul(&outcome.message).unwrap_or_default().to_string_lossy().into_owned();
    match outcome.code {
        0 => Ok(()),
        1 => Err(Failure::Damaged(message())),
        2 => Err(Failure::Busy),
        _ => Err(Failure::Other(message())),
    }
}

/// Returns default options whose only listener keeps the database writable when a compaction meets a damaged file.
pub(in crate::rows) fn options_with_listener() -> Options {
    static REGISTRATION: Once = Once::new();
    REGISTRATION.call_once(|| stator_register_damage_listener());
    Options::default().get_options_from_string("listeners=StatorDamageListener").expect("the listener is registered")
}

/// Returns the input files of the last compaction that met damage, in any column family, if one has since the last
/// call. The database must have been opened with [`options_with_listener`].
pub(super) fn take_failed_inputs(family: &ColumnFamily) -> Vec<u64> {
    let mut number = 0;
    // SAFETY: see the module's documentation.
    std::iter::from_fn(|| unsafe { stator_take_failed_input(family.inner(), &raw mut number) }.then_some(number))
        .collect()
}

pub(super) fn verify_file(family: &ColumnFamily, number: u64) -> Result<(), Failure> {
    // SAFETY: see the module's documentation.
    outcome_of(|outcome| unsafe { stator_verify_file(family.inner(), number, outcome) })
}

/// Removes a file from the manifest. Reads use it until the options of its column family are next changed.
pub(super) fn remove_file(family: &ColumnFamily, number: u64) -> Result<(), Failure> {
    // SAFETY: see the module's documentation.
    outcome_of(|outcome| unsafe { stator_remove_file(family.inner(), number, outcome) })
}

/// Compacts consecutive files of level 0 into one file of that level.
pub(super) fn merge_level_0(family: &ColumnFamily, numbers: &[u64]) -> Result<(), Failure> {
    // SAFETY: see the module's documentation. The pointer and the length belong to one slice.
    outcome_of(|outcome| unsafe { stator_merge_level_0(family.inner(), numbers.as_ptr(), numbers.len(), outcome) })
}
