//! The sandbox: resource limits and a seccomp filter.

use rustix::process::{Resource, Rlimit};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule, TargetArch,
};
use std::{
    collections::BTreeMap,
    error::Error,
    io,
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    time::Duration,
};

/// The system calls that are allowed with any arguments. The only descriptors are the standard streams.
const ALLOWED: &[i64] = &[
    libc::SYS_read,
    libc::SYS_write,
    libc::SYS_brk,
    libc::SYS_munmap,
    libc::SYS_mremap,
    libc::SYS_clock_gettime,
    libc::SYS_gettimeofday,
    libc::SYS_getrandom,
    libc::SYS_setitimer,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigreturn,
    libc::SYS_exit_group,
];

/// Returns the command that starts this binary with one argument. The caller sets its standard input and output.
/// Fails on a system without a sandbox.
pub fn command(argument: &str) -> io::Result<Command> {
    let mut command = Command::new("/proc/self/exe");
    // In its own process group, the child survives Ctrl-C while the server drains its requests.
    command.arg(argument).env_clear().current_dir("/").process_group(0).stderr(Stdio::null());
    Ok(command)
}

/// Makes the kernel end this process with [`crate::child_process::KILL_TIMER_SIGNAL`] after `cpu_time` more of
/// processor time.
pub fn reset_kill_timer(cpu_time: Duration) -> io::Result<()> {
    let after = libc::timeval { tv_sec: cpu_time.as_secs() as _, tv_usec: cpu_time.subsec_micros().into() };
    let timer = libc::itimerval { it_interval: after, it_value: after };
    let (kind, previous) = (libc::c_long::from(libc::ITIMER_PROF), std::ptr::null_mut::<libc::itimerval>());
    // SAFETY: the kernel only reads `timer`, and accepts a null pointer for the previous value.
    #[allow(unsafe_code)]
    let status = unsafe { libc::syscall(libc::SYS_setitimer, kind, &raw const timer, previous) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Restricts this process to its standard streams and to `growth_bytes` more of address space. Needs Linux 5.9 with
/// seccomp. Call it before starting threads or opening files, because it closes all other descriptors.
pub fn confine(growth_bytes: u64) -> Result<(), Box<dyn Error>> {
    // SAFETY: this process has one thread and has opened nothing, so no code owns the inherited descriptors.
    #[allow(unsafe_code)]
    let status = unsafe { libc::close_range(3, libc::c_uint::MAX, 0) };
    if status != 0 {
        return Err(io::Error::last_os_error().into());
    }
    // The limit is relative, because the binary and the allocator's reservation differ between builds.
    let status = std::fs::read_to_string("/proc/self/status")?;
    let size = status.split_whitespace().skip_while(|word| *word != "VmSize:").nth(1);
    let size_kib: u64 = size.ok_or("the size of the process is unknown")?.parse()?;
    for (resource, limit) in [
        (Resource::As, size_kib * 1024 + growth_bytes),
        (Resource::Core, 0),
        (Resource::Fsize, 0),
        (Resource::Nofile, 0),
        (Resource::Nproc, 0),
    ] {
        rustix::process::setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) })?;
    }
    rustix::thread::set_no_new_privs(true)?;
    install_filter()
}

/// Other calls fail instead of killing the process, because the C library and the allocator probe optional files. One
/// of them is the time zone's, so local time is UTC.
fn install_filter() -> Result<(), Box<dyn Error>> {
    let mut rules = BTreeMap::from_iter(ALLOWED.iter().map(|number| (*number, Vec::new())));
    for (number, argument, comparison, value) in [
        (libc::SYS_mmap, 2, SeccompCmpOp::MaskedEq(libc::PROT_EXEC as u64), 0),
        (libc::SYS_mprotect, 2, SeccompCmpOp::MaskedEq(libc::PROT_EXEC as u64), 0),
        (libc::SYS_madvise, 2, SeccompCmpOp::Eq, libc::MADV_DONTNEED),
        // `pthread_once` wakes waiters even in a process with one thread.
        (libc::SYS_futex, 1, SeccompCmpOp::Eq, libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG),
    ] {
        let condition = SeccompCondition::new(argument, SeccompCmpArgLen::Dword, comparison, value as u64)?;
        rules.insert(number, vec![SeccompRule::new(vec![condition])?]);
    }
    let (deny, architecture) =
        (SeccompAction::Errno(libc::EPERM as u32), TargetArch::try_from(std::env::consts::ARCH)?);
    let program: BpfProgram = SeccompFilter::new(rules, deny, SeccompAction::Allow, architecture)?.try_into()?;
    Ok(seccompiler::apply_filter_all_threads(&program)?)
}
