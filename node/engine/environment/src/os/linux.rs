//! The calls for Linux.

use rustix::{
    process::{self, DumpableBehavior, Signal},
    time::ClockId,
};
use std::{
    fs, io,
    os::{fd::AsFd, unix::fs::OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

/// A monotonic clock that keeps running while the machine is suspended. Leases are safe only with such a clock.
pub(crate) const CLOCK_WITH_SUSPENSION: ClockId = ClockId::Boottime;
/// The highest soft limit on open files, if the system has one apart from the hard limit.
pub const OPEN_FILES_MAX: Option<u64> = None;
/// The length of a clock tick in `/proc`, in milliseconds. It is the same on all supported architectures.
const TICK_MS: u64 = 10;

/// Returns a path that starts this binary, even after an upgrade has replaced its file.
pub fn own_executable() -> PathBuf {
    PathBuf::from("/proc/self/exe")
}

/// Makes this process die when its current parent exits for any reason.
pub fn kill_on_parent_exit() -> io::Result<()> {
    Ok(process::set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Prevents core dumps that are piped to a program, for which the kernel ignores `RLIMIT_CORE`. Other processes of the
/// same user also lose access to this one's memory and environment.
pub fn disable_piped_core_dumps() -> io::Result<()> {
    Ok(process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// Opens a file for writes that bypass the page cache. Their offsets, lengths and memory must be aligned to the disk's
/// blocks, or they fail with `EINVAL`. Many file systems refuse this.
pub fn open_for_direct_writes(path: &Path) -> io::Result<fs::File> {
    fs::OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(path)
}

pub fn disable_transparent_huge_pages() -> io::Result<()> {
    Ok(rustix::thread::disable_transparent_huge_pages(true)?)
}

/// Sets the nice value of the calling thread only.
pub fn set_thread_nice(nice: i32) -> io::Result<()> {
    Ok(process::setpriority_process(None, nice)?)
}

/// Makes a TCP socket writable whenever fewer than `bytes` are unsent (`TCP_NOTSENT_LOWAT`).
pub fn limit_unsent_bytes(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// Returns the mount options of the tmpfs that holds `path`, or `None` for another file system.
pub fn tmpfs(path: &Path) -> io::Result<Option<super::Tmpfs>> {
    if rustix::fs::statfs(path)?.f_type != libc::TMPFS_MAGIC {
        return Ok(None);
    }
    let mount = rustix::fs::statvfs(path)?;
    let is_noexec = mount.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC);
    Ok(Some(super::Tmpfs { bytes: mount.f_blocks.saturating_mul(mount.f_frsize), is_noexec }))
}

/// Returns the memory limit of this process's container, if it has one.
pub fn container_memory_bytes() -> Option<u64> {
    fs::read_to_string("/sys/fs/cgroup/memory.max").ok()?.trim().parse().ok()
}

/// Returns the process's resident anonymous memory, or `None` without `/proc`.
pub fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    value.strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1_024)
}

/// Returns the lowest CPU quota, in cores, of this process's control group (version 1 or 2) and its ancestors.
pub fn cpu_quota() -> Option<f64> {
    quota(&|path| fs::read_to_string(path).ok())
}

fn quota(read: &dyn Fn(&Path) -> Option<String>) -> Option<f64> {
    let mut quotas = Vec::new();
    for line in read(Path::new("/proc/self/cgroup"))?.lines() {
        let [_, controllers, group] = line.splitn(3, ':').collect::<Vec<_>>()[..] else { continue };
        // A container may see its own group as the root, so the ancestors include the root.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit = if controllers.is_empty() {
                read(&Path::new("/sys/fs/cgroup").join(group).join("cpu.max"))
            } else if controllers.split(',').any(|controller| controller == "cpu") {
                let file = |name| read(&Path::new("/sys/fs/cgroup/cpu").join(group).join(name));
                file("cpu.cfs_quota_us")
                    .zip(file("cpu.cfs_period_us"))
                    .map(|(quota, period)| format!("{quota} {period}"))
            } else {
                None
            };
            quotas.extend(limit.as_deref().and_then(cores));
        }
    }
    quotas.into_iter().reduce(f64::min)
}

/// Parses a quota and its period in microseconds. A group without a limit has the quota `max` or `-1`.
fn cores(limit: &str) -> Option<f64> {
    let mut numbers = limit.split_whitespace().map(|word| word.parse::<u64>().ok().filter(|number| *number > 0));
    Some(numbers.next()?? as f64 / numbers.next()?? as f64)
}

/// Returns the user and system CPU time of any process.
pub fn cpu_time_of(pid: u32) -> io::Result<Duration> {
    read_ticks(&format!("/proc/{pid}/stat"), used_ticks)
}

/// Returns the time that the hypervisor has withheld since boot, summed over all processors.
pub fn steal_time() -> io::Result<Duration> {
    read_ticks("/proc/stat", stolen_ticks)
}

fn read_ticks(path: &str, ticks: fn(&str) -> Option<u64>) -> io::Result<Duration> {
    let text = fs::read_to_string(path)?;
    let ticks = ticks(&text).ok_or_else(|| io::Error::other(format!("{path} has an unexpected format: {text:?}")))?;
    Ok(Duration::from_millis(ticks * TICK_MS))
}

/// Returns the sum of fields 14 and 15 (user and system time) of `/proc/PID/stat`. Field 2 is the program name in
/// parentheses, and may itself contain spaces and parentheses.
fn used_ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
}

/// Returns the steal time from `/proc/stat`: the eighth number of the first line, which covers all processors.
fn stolen_ticks(stat: &str) -> Option<u64> {
    stat.strip_prefix("cpu ")?.split_ascii_whitespace().nth(7)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota_with(files: &[(&str, &str)]) -> Option<f64> {
        quota(&|path| files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned()))
    }

    #[test]
    fn cpu_quota_is_the_lowest_of_the_control_group_and_its_ancestors() {
        let version_2 = [
            ("/proc/self/cgroup", "0::/a/b\n"),
            ("/sys/fs/cgroup/a/b/cpu.max", "max 100000\n"),
            ("/sys/fs/cgroup/a/cpu.max", "50000 100000\n"),
            ("/sys/fs/cgroup/cpu.max", "200000 100000\n"),
        ];
        assert_eq!((quota_with(&version_2), quota_with(&version_2[..2])), (Some(0.5), None));
        let version_1 = |quota| {
            quota_with(&[
                ("/proc/self/cgroup", "4:memory:/other\n3:cpu,cpuacct:/node\n"),
                ("/sys/fs/cgroup/cpu/node/cpu.cfs_quota_us", quota),
                ("/sys/fs/cgroup/cpu/node/cpu.cfs_period_us", "20000\n"),
            ])
        };
        assert_eq!((version_1("5000\n"), version_1("-1\n")), (Some(0.25), None));
    }

    #[test]
    fn cpu_times_are_parsed_from_proc() {
        let stat = "42 (a b) c) S 1 42 42 0 -1 4194560 1 2 3 4 70 30 5 6 20 0 1 0 9 8 7";
        assert_eq!(used_ticks(stat), Some(100));
        assert_eq!(used_ticks("42 (a) S 1"), None);
        assert_eq!(stolen_ticks("cpu  1 2 3 4 5 6 7 88 9 10\ncpu0 1 2 3 4 5 6 7 8 9 10"), Some(88));
        assert_eq!(stolen_ticks("cpu 1 2"), None);
        assert!(cpu_time_of(std::process::id()).is_ok() && steal_time().is_ok());
        assert!(cpu_time_of(u32::MAX).is_err());
    }

    #[test]
    fn resident_size_includes_a_buffer_that_was_written() {
        let buffer = std::hint::black_box(vec![1_u8; 32 << 20]);
        assert!(resident_bytes().unwrap() >= buffer.len() as u64);
    }
}
