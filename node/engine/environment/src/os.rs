//! The calls that differ between operating systems. Apart from the sandboxes, no other module may use what only Linux
//! has; `tests/python/test_portability.py` checks this.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(target_os = "macos")]
pub use macos::*;

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("this operating system needs a module here, with a clock that keeps running during a suspension");

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The mount options of a file system in memory.
pub struct Tmpfs {
    /// The size limit, or 0 if there is none.
    pub bytes: u64,
    pub is_noexec: bool,
}

/// Returns the user and system CPU time of this process.
pub fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Returns the user and system CPU time of the calling thread.
pub(crate) fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Returns the machine's memory, regardless of a container's limit, or 4 GiB if it cannot be determined.
pub fn machine_memory_bytes() -> u64 {
    // SAFETY: `sysconf` takes no pointers, and returns -1 for a name that it does not know.
    #[allow(unsafe_code)]
    let read = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
    read(libc::_SC_PHYS_PAGES).zip(read(libc::_SC_PAGESIZE)).map_or(4 << 30, |(pages, size)| pages.saturating_mul(size))
}

/// Returns whether this process ignores SIGHUP, as it does under `nohup`.
pub fn is_hangup_ignored() -> bool {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes the current one.
    #[allow(unsafe_code)]
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}
