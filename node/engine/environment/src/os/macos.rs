//! The calls for macOS. `linux.rs` documents what each one is for.

use rustix::{
    process::{Signal, getpid, getppid, kill_process},
    time::ClockId,
};
use std::{
    io,
    os::fd::AsFd,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

/// Unlike on Linux, `CLOCK_MONOTONIC` keeps running during sleep: see clock_gettime(3). The clock of
/// `std::time::Instant` (`CLOCK_UPTIME_RAW`) does not.
pub(crate) const CLOCK_WITH_SUSPENSION: ClockId = ClockId::Monotonic;
/// `OPEN_MAX`. The hard limit is usually infinite, which setrlimit(2) may refuse as a soft limit.
pub const OPEN_FILES_MAX: Option<u64> = Some(10_240);
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub fn own_executable() -> PathBuf {
    std::env::current_exe().unwrap_or_default()
}

/// There is no parent-death signal, so a thread waits until this process has another parent.
pub fn kill_on_parent_exit() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent {
            thread::sleep(PARENT_CHECK_INTERVAL);
        }
        kill_process(getpid(), Signal::KILL)
    };
    thread::Builder::new().name("stator-parent".to_owned()).spawn(watch).map(drop)
}

/// macOS never pipes core dumps.
pub fn disable_piped_core_dumps() -> io::Result<()> {
    Ok(())
}

/// macOS has no `O_DIRECT`.
pub fn open_for_direct_writes(_path: &Path) -> io::Result<std::fs::File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// macOS has no transparent huge pages.
pub fn disable_transparent_huge_pages() -> io::Result<()> {
    Ok(())
}

/// A nice value would apply to the whole process.
pub fn set_thread_nice(_nice: i32) -> io::Result<()> {
    Err(needs_linux())
}

pub fn limit_unsent_bytes(_socket: &impl AsFd, _bytes: u32) -> io::Result<()> {
    Err(needs_linux())
}

pub fn tmpfs(_path: &Path) -> io::Result<Option<super::Tmpfs>> {
    Err(needs_linux())
}

pub fn container_memory_bytes() -> Option<u64> {
    None
}

pub fn resident_bytes() -> Option<u64> {
    None
}

pub fn cpu_quota() -> Option<f64> {
    None
}

pub fn cpu_time_of(_pid: u32) -> io::Result<Duration> {
    Err(needs_linux())
}

/// macOS does not count steal time.
pub fn steal_time() -> io::Result<Duration> {
    Ok(Duration::ZERO)
}

fn needs_linux() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "this works only on Linux")
}
