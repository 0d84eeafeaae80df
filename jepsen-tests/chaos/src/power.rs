//! Simulates power cuts. A node keeps all data that it had synced. Each unsynced page is either kept or lost at random.
//!
//! A small preload library maintains a shadow copy of the synced contents of each file, so neither a special file
//! system nor privileges are needed. The model is stricter than most file systems: a new file may disappear if its
//! directory was not synced, even if the file itself was.

use crate::{error::Error, preload, rng::SharedRng};
use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

const PAGE_BYTES: usize = 4096;

/// Simulates power cuts for one node.
#[derive(Clone, Debug)]
pub struct PowerControl {
    data: PathBuf,
    shadow: PathBuf,
}

/// The number of directory entries and pages that a power cut discarded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LostData {
    pub names: u64,
    pub pages: u64,
}

impl PowerControl {
    pub fn of(directory: &Path, index: usize) -> PowerControl {
        let name = |prefix: &str| directory.join(format!("{prefix}-{}", index + 1));
        PowerControl { data: name("node"), shadow: name("durable") }
    }

    /// Compiles the preload library into `directory` and returns its path.
    pub fn build(directory: &Path) -> Result<PathBuf, Error> {
        preload::build(directory, "durable", include_str!("power/durable.c"))
    }

    /// Returns the library's environment variables for a new node. Also creates the node's data directory and marks it
    /// as durable.
    pub fn environment(&self) -> Result<Vec<(String, String)>, Error> {
        let failed = || Error::io("prepare a node's disk");
        fs::create_dir_all(&self.data).map_err(failed())?;
        self.mark_all_durable().map_err(failed())?;
        let pairs = [("CHAOS_POWER_DATA", &self.data), ("CHAOS_POWER_SHADOW", &self.shadow)];
        Ok(pairs.map(|(name, path)| (name.to_owned(), path.display().to_string())).to_vec())
    }

    /// Rewrites the data directory to the durable data plus a random part of the unsynced data. The node must not be
    /// running.
    pub fn cut(&self, rng: &SharedRng) -> Result<LostData, Error> {
        self.restore_durable(rng).map_err(Error::io("restore the durable data"))
    }

    fn restore_durable(&self, rng: &SharedRng) -> io::Result<LostData> {
        let mut real = BTreeMap::new();
        walk(&self.data, &mut |path| {
            real.insert(key(path)?, path.to_owned());
            Ok(())
        })?;
        let rebuilt = self.data.with_extension("rebuilt");
        let mut lost = LostData::default();
        self.rebuild(&key(&self.data)?, &rebuilt, &real, rng, &mut lost)?;
        let mut found = 0;
        walk(&rebuilt, &mut |_| {
            found += 1;
            Ok(())
        })?;
        lost.names += (real.len() as u64).saturating_sub(found);
        fs::remove_dir_all(&self.data)?;
        fs::rename(&rebuilt, &self.data)?;
        self.mark_all_durable()?;
        Ok(lost)
    }

    fn rebuild(
        &self,
        directory: &str,
        to: &Path,
        real: &BTreeMap<String, PathBuf>,
        rng: &SharedRng,
        lost: &mut LostData,
    ) -> io::Result<()> {
        fs::create_dir(to)?;
        let names = read_or_empty(&self.shadow.join(format!("names-{directory}")))?;
        for line in String::from_utf8_lossy(&names).lines() {
            let mut parts = line.splitn(3, ' ');
            let (Some(kind), Some(key), Some(name)) = (parts.next(), parts.next(), parts.next()) else { continue };
            if kind == "d" {
                self.rebuild(key, &to.join(name), real, rng, lost)?;
                continue;
            }
            let durable = read_or_empty(&self.shadow.join(format!("file-{key}")))?;
            // If the file was unlinked but the unlink was not durable, the file reappears with only its durable
            // contents.
            let latest = real.get(key).map_or(Ok(durable.clone()), fs::read)?;
            fs::write(to.join(name), torn(&durable, &latest, rng, lost))?;
        }
        Ok(())
    }

    /// Marks the current contents of the data directory as durable.
    fn mark_all_durable(&self) -> io::Result<()> {
        if self.shadow.exists() {
            fs::remove_dir_all(&self.shadow)?;
        }
        fs::create_dir_all(&self.shadow)?;
        self.mark_durable(&self.data)
    }

    fn mark_durable(&self, directory: &Path) -> io::Result<()> {
        let mut names = String::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let (path, kind) = (entry.path(), entry.file_type()?);
            let key = key(&path)?;
            let letter = if kind.is_dir() {
                self.mark_durable(&path)?;
                'd'
            } else if kind.is_file() {
                fs::copy(&path, self.shadow.join(format!("file-{key}")))?;
                'f'
            } else {
                continue;
            };
            names.push_str(&format!("{letter} {key} {}\n", entry.file_name().to_string_lossy()));
        }
        fs::write(self.shadow.join(format!("names-{}", key(directory)?)), names)
    }
}

/// Simulates a torn write to a file. The length, and each page that differs, are taken at random from either the
/// durable or the latest contents.
fn torn(durable: &[u8], latest: &[u8], rng: &SharedRng, lost: &mut LostData) -> Vec<u8> {
    let length = if rng.below(2) == 0 { durable.len() } else { latest.len() };
    let mut bytes = vec![0; length];
    for at in (0..length).step_by(PAGE_BYTES) {
        let page = |of: &[u8]| of.get(at..of.len().min(at + PAGE_BYTES)).unwrap_or_default().to_vec();
        let (old, new) = (page(durable), page(latest));
        let chosen = if old == new || rng.below(2) == 0 { new } else { old.clone() };
        lost.pages += u64::from(old != page(latest) && chosen == old);
        for (slot, byte) in bytes.iter_mut().skip(at).zip(chosen) {
            *slot = byte;
        }
    }
    lost.pages += (latest.len().saturating_sub(length)).div_ceil(PAGE_BYTES) as u64;
    bytes
}

/// Returns the key by which the preload library identifies a file: its inode number and creation time.
fn key(path: &Path) -> io::Result<String> {
    let metadata = fs::symlink_metadata(path)?;
    let created = metadata.created()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(format!("{}-{}-{}", metadata.ino(), created.as_secs(), created.subsec_nanos()))
}

/// Calls `visit` for every file under `directory`, recursively.
fn walk(directory: &Path, visit: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => walk(&entry.path(), visit)?,
            kind if kind.is_file() => visit(&entry.path())?,
            _ => {}
        }
    }
    Ok(())
}

fn read_or_empty(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn power_cut_keeps_synced_data_and_may_lose_unsynced_data() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let library =
            PowerControl::build(directory.path()).expect("a C compiler is installed, because RocksDB needs one");
        let control = PowerControl::of(directory.path(), 0);
        let environment = control.environment().expect("writable");
        let sh = |script: &str| {
            let mut command = Command::new("sh");
            command.arg("-c").arg(script).current_dir(&control.data);
            let output = command.env("LD_PRELOAD", &library).envs(environment.iter().cloned()).output();
            assert!(output.expect("run sh").status.success(), "{script}");
        };
        // `sync FILE` calls fsync once. `dd conv=fsync` syncs the file that it writes.
        sh("dd if=/dev/zero of=kept bs=4096 count=3 conv=fsync 2>/dev/null; sync .");
        sh("dd if=/dev/zero of=unnamed bs=4096 count=3 conv=fsync 2>/dev/null");
        sh("printf later | dd of=kept bs=5 seek=0 conv=notrunc 2>/dev/null");
        let (mut kept_old, mut kept_new) = (false, false);
        for seed in 0..16 {
            let before = fs::read(control.data.join("kept")).expect("the file exists");
            let lost = control.cut(&SharedRng::new(seed)).expect("writable");
            let after = fs::read(control.data.join("kept")).expect("the file's directory entry was synced");
            assert!(!control.data.join("unnamed").exists());
            assert_eq!(after.len(), 4096 * 3);
            kept_old |= before != after;
            kept_new |= before == after;
            assert_eq!(lost.pages > 0, before != after);
            // Data that survives a power cut is durable. Write again, so that the next cut has unsynced data to lose.
            sh("printf later | dd of=kept bs=5 seek=0 conv=notrunc 2>/dev/null");
            if before != after {
                continue;
            }
            sh("dd if=/dev/zero of=kept bs=4096 count=1 conv=notrunc,fsync 2>/dev/null; printf later | dd of=kept \
                 bs=5 conv=notrunc 2>/dev/null");
        }
        assert!(kept_old && kept_new, "the unsynced write should be kept for some seeds and lost for others");
    }
}
