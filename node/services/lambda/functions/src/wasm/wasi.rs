//! The subset of WASI preview 1 that a command without files or network needs: standard streams, environment variables,
//! clocks, random numbers and sleeping.
//! <https://github.com/WebAssembly/WASI/blob/main/legacy/preview1/docs.md>
//!
//! The wasmtime-wasi crate is not used. It adds about a hundred crates for files, sockets and the component model, none
//! of which are needed, and a module blocked in one of its calls could not be stopped.
//!
//! Invariant: for any arguments, every call either returns quickly or can be cancelled. This is required because the
//! engine can interrupt only the module's own code.

use super::host::{Host, Stop};
use std::time::Duration;
use wasmtime::{Caller, Extern, ExternType, Linker, Module, Val, ValType};

const WASI: &str = "wasi_snapshot_preview1";
/// Maximum number of bytes that one call reads or writes. Programs continue after a short read or write.
const CALL_BYTES_MAX: usize = 1 << 20;
/// Maximum number of I/O buffers or poll subscriptions in one call.
const LIST_MAX: u32 = 1024;
const SUBSCRIPTION_BYTES: u32 = 48;

const BAD_DESCRIPTOR: i32 = 8;
const FAULT: i32 = 21;
const INVALID: i32 = 28;
const NO_SEEK: i32 = 70;

/// The WASI calls for files and sockets. A module has neither, so these calls always return an error.
const UNSUPPORTED_CALLS: [&str; 30] = [
    "fd_advise",
    "fd_allocate",
    "fd_datasync",
    "fd_fdstat_set_rights",
    "fd_filestat_set_size",
    "fd_filestat_set_times",
    "fd_pread",
    "fd_prestat_get",
    "fd_prestat_dir_name",
    "fd_pwrite",
    "fd_readdir",
    "fd_renumber",
    "fd_seek",
    "fd_sync",
    "fd_tell",
    "path_create_directory",
    "path_filestat_get",
    "path_filestat_set_times",
    "path_link",
    "path_open",
    "path_readlink",
    "path_remove_directory",
    "path_rename",
    "path_symlink",
    "path_unlink_file",
    "proc_raise",
    "sock_accept",
    "sock_recv",
    "sock_send",
    "sock_shutdown",
];

/// The failure of a WASI call.
enum CallError {
    /// The call returns this error number to the module.
    Errno(i32),
    Stop(Stop),
}

impl From<Stop> for CallError {
    fn from(stop: Stop) -> CallError {
        CallError::Stop(stop)
    }
}

type CallResult = Result<(), CallError>;

/// A bounds-checked view of the module's linear memory.
struct Memory<'a>(&'a mut [u8]);

impl Memory<'_> {
    fn part(&mut self, at: u32, length: u32) -> Result<&mut [u8], CallError> {
        let (at, length) = (at as usize, length as usize);
        self.0.get_mut(at..at + length).ok_or(CallError::Errno(FAULT))
    }

    fn get<const N: usize>(&self, at: u32) -> Result<[u8; N], CallError> {
        let part = self.0.get(at as usize..).and_then(|rest| rest.first_chunk());
        part.copied().ok_or(CallError::Errno(FAULT))
    }

    fn number(&self, at: u32) -> Result<u32, CallError> {
        Ok(u32::from_le_bytes(self.get(at)?))
    }

    fn put(&mut self, at: u32, bytes: &[u8]) -> CallResult {
        self.part(at, bytes.len() as u32)?.copy_from_slice(bytes);
        Ok(())
    }

    /// Reads an iovec list as (address, length) pairs, truncated to `LIST_MAX` buffers and `CALL_BYTES_MAX` bytes.
    fn buffers(&self, list: u32, count: u32) -> Result<Vec<(u32, u32)>, CallError> {
        let mut remaining = CALL_BYTES_MAX as u32;
        let mut buffers = Vec::new();
        for index in 0..count.min(LIST_MAX) {
            let entry = offset(list, index, 8)?;
            let length = self.number(offset(entry, 1, 4)?)?.min(remaining);
            buffers.push((self.number(entry)?, length));
            remaining -= length;
        }
        Ok(buffers)
    }
}

/// Returns the address of entry `index` in an array whose entries are `bytes` long.
fn offset(list: u32, index: u32, bytes: u32) -> Result<u32, CallError> {
    index.checked_mul(bytes).and_then(|by| list.checked_add(by)).ok_or(CallError::Errno(FAULT))
}

/// Runs the body of a WASI call with the module's memory, and converts its result to an error number or a trap.
fn call(
    mut caller: Caller<'_, Host>,
    work: impl FnOnce(&mut Memory<'_>, &mut Host) -> CallResult,
) -> wasmtime::Result<i32> {
    let Some(Extern::Memory(memory)) = caller.get_export("memory") else {
        wasmtime::bail!("the module does not export its memory");
    };
    let (bytes, host) = memory.data_and_store_mut(&mut caller);
    match work(&mut Memory(bytes), host) {
        Ok(()) => Ok(0),
        Err(CallError::Errno(number)) => Ok(number),
        Err(CallError::Stop(stop)) => Err(stop.into()),
    }
}

/// Registers the supported WASI calls with the linker.
pub(super) fn define(linker: &mut Linker<Host>) -> wasmtime::Result<()> {
    type HostCaller<'a> = Caller<'a, Host>;
    linker.func_wrap(WASI, "args_sizes_get", |caller: HostCaller<'_>, count: u32, bytes: u32| {
        call(caller, |memory, host| text_sizes(memory, &host.arguments, count, bytes))
    })?;
    linker.func_wrap(WASI, "args_get", |caller: HostCaller<'_>, list: u32, text: u32| {
        call(caller, |memory, host| texts(memory, &host.arguments, list, text))
    })?;
    linker.func_wrap(WASI, "environ_sizes_get", |caller: HostCaller<'_>, count: u32, bytes: u32| {
        call(caller, |memory, host| text_sizes(memory, &host.variables, count, bytes))
    })?;
    linker.func_wrap(WASI, "environ_get", |caller: HostCaller<'_>, list: u32, text: u32| {
        call(caller, |memory, host| texts(memory, &host.variables, list, text))
    })?;
    linker.func_wrap(WASI, "fd_read", |caller: HostCaller<'_>, file: u32, list: u32, count: u32, count_ptr: u32| {
        call(caller, |memory, host| read(memory, host, file, (list, count), count_ptr))
    })?;
    linker.func_wrap(
        WASI,
        "fd_write",
        |caller: HostCaller<'_>, file: u32, list: u32, count: u32, count_ptr: u32| {
            call(caller, |memory, host| write(memory, host, file, (list, count), count_ptr))
        },
    )?;
    linker.func_wrap(WASI, "fd_close", |caller: HostCaller<'_>, file: u32| {
        call(caller, |_, _| check_standard_stream(file))
    })?;
    linker.func_wrap(WASI, "fd_fdstat_set_flags", |caller: HostCaller<'_>, file: u32, _flags: u32| {
        call(caller, |_, _| check_standard_stream(file))
    })?;
    linker.func_wrap(WASI, "fd_fdstat_get", |caller: HostCaller<'_>, file: u32, result_ptr: u32| {
        call(caller, |memory, _| write_fdstat(memory, file, result_ptr))
    })?;
    linker.func_wrap(WASI, "fd_filestat_get", |caller: HostCaller<'_>, file: u32, result_ptr: u32| {
        // An all-zero `filestat` describes a file of unknown type without size or timestamps.
        call(caller, |memory, _| check_standard_stream(file).and_then(|()| memory.put(result_ptr, &[0; 64])))
    })?;
    linker.func_wrap(WASI, "clock_res_get", |caller: HostCaller<'_>, clock: u32, result_ptr: u32| {
        call(caller, |memory, _| memory.put(result_ptr, &resolution(clock)?.to_le_bytes()))
    })?;
    linker.func_wrap(
        WASI,
        "clock_time_get",
        |caller: HostCaller<'_>, clock: u32, _precision: u64, result_ptr: u32| {
            call(caller, |memory, host| memory.put(result_ptr, &now(host, clock)?.to_le_bytes()))
        },
    )?;
    linker.func_wrap(WASI, "random_get", |caller: HostCaller<'_>, at: u32, length: u32| {
        call(caller, |memory, host| random(memory, host, at, length))
    })?;
    linker.func_wrap(
        WASI,
        "poll_oneoff",
        |caller: HostCaller<'_>, subscriptions_ptr: u32, result_ptr: u32, count: u32, count_ptr: u32| {
            call(caller, |memory, host| poll(memory, host, (subscriptions_ptr, count), result_ptr, count_ptr))
        },
    )?;
    linker.func_wrap(WASI, "sched_yield", || 0i32)?;
    linker.func_wrap(WASI, "proc_exit", |code: i32| -> wasmtime::Result<()> { Err(Stop::Exit(code).into()) })?;
    Ok(())
}

/// Registers a failing stub for each call in [`UNSUPPORTED_CALLS`] that the module imports, with the signature that the
/// module declares.
pub(super) fn define_unsupported(linker: &mut Linker<Host>, module: &Module) -> wasmtime::Result<()> {
    for import in module.imports() {
        if let (WASI, ExternType::Func(kind)) = (import.module(), import.ty())
            && UNSUPPORTED_CALLS.contains(&import.name())
            && matches!(kind.results().collect::<Vec<_>>()[..], [ValType::I32])
        {
            let is_of_file = import.name().starts_with("fd_");
            linker.func_new(WASI, import.name(), kind, move |_, passed, results| {
                let is_stream = is_of_file && matches!(passed, [Val::I32(0..=2), ..]);
                results[0] = Val::I32(if is_stream { NO_SEEK } else { BAD_DESCRIPTOR });
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Checks that the descriptor is standard input, output or error, which are a module's only files.
fn check_standard_stream(file: u32) -> CallResult {
    if file <= 2 { Ok(()) } else { Err(CallError::Errno(BAD_DESCRIPTOR)) }
}

fn text_sizes(memory: &mut Memory<'_>, texts: &[String], count: u32, bytes: u32) -> CallResult {
    let length: usize = texts.iter().map(|text| text.len() + 1).sum();
    memory.put(count, &(texts.len() as u32).to_le_bytes())?;
    memory.put(bytes, &(length as u32).to_le_bytes())
}

/// Writes consecutive NUL-terminated strings at address `at`, and an array of pointers to them at address `list`.
fn texts(memory: &mut Memory<'_>, texts: &[String], list: u32, mut at: u32) -> CallResult {
    for (index, text) in texts.iter().enumerate() {
        memory.put(offset(list, index as u32, 4)?, &at.to_le_bytes())?;
        memory.put(at, text.as_bytes())?;
        at = offset(at, 1, text.len() as u32)?;
        memory.put(at, &[0])?;
        at = offset(at, 1, 1)?;
    }
    Ok(())
}

fn read(memory: &mut Memory<'_>, host: &mut Host, file: u32, (list, count): (u32, u32), count_ptr: u32) -> CallResult {
    if file != 0 {
        return Err(CallError::Errno(BAD_DESCRIPTOR));
    }
    let before = host.event.len();
    for (at, length) in memory.buffers(list, count)? {
        let length = length.min(host.event.len() as u32);
        let buffer = memory.part(at, length)?;
        buffer.copy_from_slice(&host.event.split_to(length as usize));
    }
    memory.put(count_ptr, &((before - host.event.len()) as u32).to_le_bytes())
}

fn write(memory: &mut Memory<'_>, host: &mut Host, file: u32, (list, count): (u32, u32), count_ptr: u32) -> CallResult {
    let mut written = 0;
    for (at, length) in memory.buffers(list, count)? {
        let bytes = memory.part(at, length)?;
        match file {
            1 => host.append_response(bytes)?,
            2 => host.log.print(bytes),
            _ => return Err(CallError::Errno(BAD_DESCRIPTOR)),
        }
        written += length;
    }
    memory.put(count_ptr, &written.to_le_bytes())
}

/// Writes the `fdstat` of a standard stream. Like a pipe, it has an unknown file type, is readable or writable, and can
/// be polled.
fn write_fdstat(memory: &mut Memory<'_>, file: u32, result_ptr: u32) -> CallResult {
    const READ: u64 = 1 << 1;
    const WRITE: u64 = 1 << 6;
    const WAIT: u64 = 1 << 27;
    check_standard_stream(file)?;
    let rights = WAIT | if file == 0 { READ } else { WRITE };
    let mut described = [0; 24];
    described[8..16].copy_from_slice(&rights.to_le_bytes());
    memory.put(result_ptr, &described)
}

/// Returns the resolution of a WASI clock in nanoseconds.
fn resolution(clock: u32) -> Result<u64, CallError> {
    match clock {
        0 => Ok(1_000_000),
        1 => Ok(1),
        _ => Err(CallError::Errno(INVALID)),
    }
}

/// Returns the time in nanoseconds: since 1970 for the real-time clock, or since an arbitrary start for the monotonic
/// clock.
fn now(host: &Host, clock: u32) -> Result<u64, CallError> {
    let per_reading = resolution(clock)?;
    let clocks = &host.environment.clock;
    Ok(if clock == 0 { clocks.wall_ms().saturating_mul(per_reading) } else { clocks.elapsed().as_nanos() as u64 })
}

fn random(memory: &mut Memory<'_>, host: &Host, at: u32, length: u32) -> CallResult {
    for bytes in memory.part(at, length)?.chunks_mut(CALL_BYTES_MAX) {
        if host.stop_token.is_cancelled() {
            return Err(Stop::Cancelled.into());
        }
        host.environment.random.fill(bytes);
    }
    Ok(())
}

/// Implements `poll_oneoff`, which waits until the first subscription is ready. The standard streams are always ready.
fn poll(
    memory: &mut Memory<'_>,
    host: &Host,
    (subscriptions_ptr, count): (u32, u32),
    result_ptr: u32,
    count_ptr: u32,
) -> CallResult {
    if count == 0 || count > LIST_MAX {
        return Err(CallError::Errno(INVALID));
    }
    let mut events: Vec<(Duration, [u8; 32])> = Vec::new();
    for index in 0..count {
        let subscription = offset(subscriptions_ptr, index, SUBSCRIPTION_BYTES)?;
        let all: [u8; SUBSCRIPTION_BYTES as usize] = memory.get(subscription)?;
        let (wait, error) = match time_until_ready(host, &all) {
            Ok(wait) => (wait, 0),
            Err(CallError::Errno(number)) => (Duration::ZERO, number),
            Err(stop) => return Err(stop),
        };
        let mut event = [0; 32];
        event[..8].copy_from_slice(&all[..8]);
        event[8] = error as u8;
        event[10] = all[8];
        events.push((wait, event));
    }
    let first = events.iter().map(|(wait, _)| *wait).min().unwrap_or_default();
    if !first.is_zero() {
        host.wait(first)?;
    }
    let happened: Vec<u8> = events.iter().filter(|(wait, _)| *wait <= first).flat_map(|(_, event)| *event).collect();
    memory.put(result_ptr, &happened)?;
    memory.put(count_ptr, &((happened.len() / 32) as u32).to_le_bytes())
}

/// Returns the time until a poll subscription becomes ready.
fn time_until_ready(host: &Host, subscription: &[u8; SUBSCRIPTION_BYTES as usize]) -> Result<Duration, CallError> {
    let number = |at: usize| subscription[at..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    let long = |at: usize| subscription[at..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    match subscription[8] {
        0 => {
            let (clock, timeout, is_absolute) = (number(16), long(24), subscription[40] & 1 == 1);
            let passed = if is_absolute { now(host, clock)? } else { resolution(clock).map(|_| 0)? };
            Ok(Duration::from_nanos(timeout.saturating_sub(passed)))
        }
        1 | 2 => check_standard_stream(number(16)).map(|()| Duration::ZERO),
        _ => Err(CallError::Errno(INVALID)),
    }
}
