//! Uses control groups (cgroups) to limit the total memory, process count and CPU time of a function instance.
//!
//! Prefers cgroup v2 if its controllers are delegated to the server, then cgroup v1 if its folders are writable.
//! Without either, only per-process limits apply ([`super::limits`]).

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
};

/// Extra memory allowed for the sandbox helper's two processes, which share the function's cgroup.
const HELPER_BYTES: u64 = 16 << 20;
/// The memory size in MB at which Lambda grants a function one full CPU.
const MB_PER_PROCESSOR: u64 = 1769;
const PERIOD_US: u64 = 100_000;
/// Name prefix of the cgroup that contains all of a server's instance cgroups. The process id and a counter follow it.
const PREFIX: &str = "stator-functions-";

/// The available cgroup version, and the folders in which instance cgroups are created.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Cgroups {
    V2 { folder: PathBuf },
    V1 { memory: PathBuf, others: Vec<PathBuf> },
    None,
}

/// The resource limits of one function instance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct InstanceLimits {
    pub memory_mb: u32,
    pub scratch_mb: u32,
    pub processes: u64,
}

impl Cgroups {
    /// Detects which cgroup version is usable, and removes cgroups left by servers that have exited.
    pub fn detect(configured: Option<&Path>) -> Cgroups {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        // The counter keeps names unique, because tests create several runners in one process.
        static RUNNERS: AtomicU32 = AtomicU32::new(0);
        let name = format!("{PREFIX}{}-{}", std::process::id(), RUNNERS.fetch_add(1, Ordering::Relaxed));
        if let Some(parent) = configured.map(Path::to_path_buf).or_else(|| v2_parent(&own, &mounts))
            && let Ok(folder) = prepare_v2(&parent, &name)
        {
            return Cgroups::V2 { folder };
        }
        let folder =
            |controller| v1_folder(&own, &mounts, controller).and_then(|parent| create_cgroup(&parent, &name).ok());
        match folder("memory") {
            Some(memory) => Cgroups::V1 { memory, others: ["pids", "cpu"].into_iter().filter_map(folder).collect() },
            None => Cgroups::None,
        }
    }

    /// Creates the cgroup for one instance. Returns `None` if cgroups are unavailable.
    pub fn create_group(&self, name: &str, limits: InstanceLimits) -> io::Result<Option<Group>> {
        let hard = (u64::from(limits.memory_mb) + u64::from(limits.scratch_mb)) * (1 << 20) + HELPER_BYTES;
        let quota = (u64::from(limits.memory_mb) * PERIOD_US / MB_PER_PROCESSOR).max(PERIOD_US);
        // The sandbox helper's two processes also count against the cgroup's process limit.
        let processes = limits.processes + 2;
        let folders = match self {
            Cgroups::None => return Ok(None),
            Cgroups::V2 { folder } => vec![folder.join(name)],
            Cgroups::V1 { memory, others } => {
                [memory].into_iter().chain(others).map(|folder| folder.join(name)).collect()
            }
        };
        let group = Group { folders, version2: matches!(self, Cgroups::V2 { .. }) };
        for folder in &group.folders {
            fs::create_dir(folder)?;
        }
        let memory = &group.folders[0];
        if group.version2 {
            fs::write(memory.join("memory.max"), hard.to_string())?;
            // Disable swap, which would only slow down an oversized function and other processes. Not every kernel has
            // this file.
            let _ = fs::write(memory.join("memory.swap.max"), "0");
            fs::write(memory.join("pids.max"), processes.to_string())?;
            let _ = fs::write(memory.join("cpu.max"), format!("{quota} {PERIOD_US}"));
        } else {
            fs::write(memory.join("memory.limit_in_bytes"), hard.to_string())?;
            let _ = fs::write(memory.join("memory.memsw.limit_in_bytes"), hard.to_string());
            for folder in &group.folders[1..] {
                if folder.join("pids.max").exists() {
                    fs::write(folder.join("pids.max"), processes.to_string())?;
                } else {
                    fs::write(folder.join("cpu.cfs_period_us"), PERIOD_US.to_string())?;
                    fs::write(folder.join("cpu.cfs_quota_us"), quota.to_string())?;
                }
            }
        }
        Ok(Some(group))
    }

    /// Removes the parent cgroup of all instances. Called when the server shuts down.
    pub fn remove(&self) {
        match self {
            Cgroups::None => {}
            Cgroups::V2 { folder } => drop(fs::remove_dir(folder)),
            Cgroups::V1 { memory, others } => {
                for folder in [memory].into_iter().chain(others) {
                    let _ = fs::remove_dir(folder);
                }
            }
        }
    }
}

/// The cgroup of one function instance.
pub(crate) struct Group {
    /// The cgroup's folders. The memory controller's folder comes first.
    folders: Vec<PathBuf>,
    version2: bool,
}

impl Group {
    /// Moves a process into the cgroup. Its future children join the cgroup too.
    pub fn add(&self, pid: u32) -> io::Result<()> {
        self.folders.iter().try_for_each(|folder| fs::write(folder.join("cgroup.procs"), pid.to_string()))
    }

    /// Returns the memory used by the cgroup's processes in bytes, excluding files in `/tmp` and the page cache.
    pub fn process_bytes(&self) -> Option<u64> {
        let text = fs::read_to_string(self.folders[0].join("memory.stat")).ok()?;
        let name = if self.version2 { "anon " } else { "rss " };
        text.lines().find_map(|line| line.strip_prefix(name))?.trim().parse().ok()
    }

    /// Returns whether the kernel's out-of-memory killer has killed a process in this cgroup.
    pub fn out_of_memory(&self) -> bool {
        let file = if self.version2 { "memory.events" } else { "memory.oom_control" };
        let text = fs::read_to_string(self.folders[0].join(file)).unwrap_or_default();
        text.lines().find_map(|line| line.strip_prefix("oom_kill ")).is_some_and(|count| count.trim() != "0")
    }

    /// Kills all processes in the cgroup and tries to remove it. Returns `false` if the cgroup still exists.
    pub fn remove(&self) -> bool {
        let mut gone = true;
        for folder in &self.folders {
            // Lift the CPU quota first, because exiting takes CPU time and many throttled processes would exit slowly.
            // Not every folder has the quota file.
            let (quota, none) = if self.version2 { ("cpu.max", "max") } else { ("cpu.cfs_quota_us", "-1") };
            let _ = fs::write(folder.join(quota), none);
            if self.version2 {
                let _ = fs::write(folder.join("cgroup.kill"), "1");
            } else {
                kill_all(folder);
            }
            match fs::remove_dir(folder) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(_) => gone = false,
            }
        }
        gone
    }
}

fn kill_all(folder: &Path) {
    for pid in fs::read_to_string(folder.join("cgroup.procs")).unwrap_or_default().lines() {
        if let Some(pid) = pid.parse().ok().and_then(rustix::process::Pid::from_raw) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
    }
}

/// Returns the folder of the server's own cgroup v2, if that hierarchy is mounted.
fn v2_parent(own: &str, mounts: &str) -> Option<PathBuf> {
    let path = own.lines().find_map(|line| line.strip_prefix("0::"))?;
    let mount = mount_point(mounts, |kind, _| kind == "cgroup2")?;
    Some(mount.join(path.trim_start_matches('/')))
}

/// Creates the parent cgroup for instances and enables its controllers. A v2 cgroup cannot both contain processes and
/// delegate controllers, so the server moves itself into a sibling cgroup if necessary. If other processes share the
/// server's cgroup, this fails without changing anything.
fn prepare_v2(parent: &Path, name: &str) -> io::Result<PathBuf> {
    const CONTROLLERS: [&str; 3] = ["memory", "pids", "cpu"];
    let offered = fs::read_to_string(parent.join("cgroup.controllers"))?;
    let offers = |controller: &str| offered.split_whitespace().any(|offer| offer == controller);
    if !offers("memory") || !offers("pids") {
        return Err(io::Error::other("the memory and pids cgroup controllers are not delegated to the server"));
    }
    let enabled: Vec<String> =
        CONTROLLERS.into_iter().filter(|controller| offers(controller)).map(|name| format!("+{name}")).collect();
    let enable = |folder: &Path| fs::write(folder.join("cgroup.subtree_control"), enabled.join(" "));
    if enable(parent).is_err() {
        let processes = fs::read_to_string(parent.join("cgroup.procs"))?;
        let own = std::process::id().to_string();
        if processes.lines().any(|pid| pid != own) {
            return Err(io::Error::other("other processes share the server's cgroup"));
        }
        let server = create_cgroup(parent, "stator-server")?;
        fs::write(server.join("cgroup.procs"), own)?;
        enable(parent)?;
    }
    let folder = create_cgroup(parent, name)?;
    enable(&folder)?;
    Ok(folder)
}

/// Returns the folder of the server's own cgroup for a cgroup v1 controller.
fn v1_folder(own: &str, mounts: &str, controller: &str) -> Option<PathBuf> {
    let path = own.lines().find_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let (controllers, path) = (fields.next()?, fields.next()?);
        controllers.split(',').any(|name| name == controller).then_some(path)
    })?;
    let mount =
        mount_point(mounts, |kind, options| kind == "cgroup" && options.split(',').any(|option| option == controller))?;
    Some(mount.join(path.trim_start_matches('/')))
}

/// Returns the mount point of the first file system whose type and options satisfy `predicate`.
fn mount_point(mounts: &str, predicate: impl Fn(&str, &str) -> bool) -> Option<PathBuf> {
    mounts.lines().find_map(|line| {
        let (mount_fields, kind) = line.split_once(" - ")?;
        let mut kind = kind.split(' ');
        let (kind, options) = (kind.next()?, kind.nth(1)?);
        predicate(kind, options).then(|| mount_fields.split(' ').nth(4).map(PathBuf::from)).flatten()
    })
}

/// Creates a cgroup, and removes sibling cgroups left by servers that have exited.
fn create_cgroup(parent: &Path, name: &str) -> io::Result<PathBuf> {
    for entry in fs::read_dir(parent)?.flatten() {
        let file_name = entry.file_name();
        let server = file_name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split('-').next());
        let is_stale = server.is_some_and(|pid| !Path::new("/proc").join(pid).exists());
        // A cgroup with exactly this name was left by an earlier process that had the same process id.
        if is_stale || file_name.to_str() == Some(name) {
            for group in fs::read_dir(entry.path())?.flatten().filter(|group| group.path().is_dir()) {
                kill_all(&group.path());
                let _ = fs::remove_dir(group.path());
            }
            let _ = fs::remove_dir(entry.path());
        }
    }
    let folder = parent.join(name);
    match fs::create_dir(&folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(folder),
    }
}

#[cfg(test)]
mod tests {
    use super::{v1_folder, v2_parent};
    use std::path::PathBuf;

    const MOUNTS: &str = "30 25 0:26 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory\n\
        31 25 0:27 / /sys/fs/cgroup/cpu,cpuacct rw shared:1 - cgroup cgroup rw,cpu,cpuacct\n\
        32 25 0:28 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n";

    #[test]
    fn own_cgroup_folder_is_found_for_v1_and_v2() {
        let own = "5:memory:/system/stator\n4:cpu,cpuacct:/\n0::/user.slice/stator.service\n";
        assert_eq!(v1_folder(own, MOUNTS, "memory"), Some(PathBuf::from("/sys/fs/cgroup/memory/system/stator")));
        assert_eq!(v1_folder(own, MOUNTS, "cpu"), Some(PathBuf::from("/sys/fs/cgroup/cpu,cpuacct/")));
        assert_eq!(v1_folder(own, MOUNTS, "pids"), None);
        assert_eq!(v2_parent(own, MOUNTS), Some(PathBuf::from("/sys/fs/cgroup/unified/user.slice/stator.service")));
        assert_eq!(v2_parent("5:memory:/\n", MOUNTS), None);
    }
}
