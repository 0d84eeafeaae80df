//! Measures the node's CPU and disk for the balancer.

use stator_cluster::balance::{DiskSpace, ResourceProbe, Resources};
use stator_environment::{
    Space,
    os::{cpu_quota, cpu_time},
};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

/// Returns the probe of a node that keeps its data in `data`. With `None`, it reports no disk. Must be called on the
/// node's runtime, whose threads limit the cores that the node can use.
pub(crate) fn probe(data: Option<PathBuf>, space: Arc<Space>) -> ResourceProbe {
    let threads = tokio::runtime::Handle::current().metrics().num_workers();
    let last = Mutex::new((Instant::now(), cpu_time()));
    Arc::new(move || {
        let cores = std::thread::available_parallelism().map_or(threads, |cores| cores.get().min(threads)) as f64;
        // Read the quota each time, because it can be changed while the process runs.
        let cores = cpu_quota().map_or(cores, |quota| quota.min(cores));
        let now = (Instant::now(), cpu_time());
        let before = std::mem::replace(&mut *last.lock().unwrap_or_else(PoisonError::into_inner), now);
        let used = now.1.saturating_sub(before.1).div_duration_f64(now.0.duration_since(before.0));
        let reserve_bytes = space.measure().map_or(0, |space| space.reserve_bytes);
        Resources {
            millicores: Some((1_000.0 * cores) as u32),
            cpu_percent: Some((100.0 * used / cores).clamp(0.0, 100.0) as u8),
            disk: data.as_deref().and_then(disk_space).map(|disk| DiskSpace { reserve_bytes, ..disk }),
            ..Resources::default()
        }
    })
}

/// Like `df`, leaves the blocks that are reserved for other users out of the total. Reports no reserve.
pub(crate) fn disk_space(data: &Path) -> Option<DiskSpace> {
    let stats = rustix::fs::statvfs(data).ok()?;
    let blocks = stats.f_blocks.saturating_sub(stats.f_bfree).saturating_add(stats.f_bavail);
    let [free_bytes, total_bytes] = [stats.f_bavail, blocks].map(|blocks| blocks.saturating_mul(stats.f_frsize));
    (total_bytes > 0).then_some(DiskSpace { free_bytes, total_bytes, reserve_bytes: 0 })
}
