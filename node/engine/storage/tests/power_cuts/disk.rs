//! A file system model that tracks which changes are synced, and computes the states that a power cut can leave.
//!
//! Syncing a file covers its contents and length, but not its name. Syncing a directory covers the names in it. Each
//! unsynced sector, length change and name change survives or is lost independently. A rename is atomic.

use crate::{folder::Folder, trace::Syscall};
use fastrand::Rng;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const SECTOR_BYTES: usize = 512;
const ROOT: Inode = 0;

type Inode = usize;

#[derive(Clone, Default)]
struct Content {
    bytes: Vec<u8>,
    names: BTreeMap<String, Inode>,
}

#[derive(Clone)]
enum Change {
    Write {
        at: usize,
        bytes: Vec<u8>,
    },
    Resize(usize),
    /// Removes a directory entry (`from`), adds one (`to`), or does both atomically for a rename.
    Name {
        inode: Inode,
        from: Option<String>,
        to: Option<String>,
    },
}

impl Content {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Write { at, bytes } => self.write(*at, bytes),
            Change::Resize(length) => self.bytes.resize(*length, 0),
            Change::Name { inode, from, to } => {
                self.names.retain(|name, named| Some(name) != from.as_ref() || named != inode);
                self.names.extend(to.clone().map(|name| (name, *inode)));
            }
        }
    }

    fn write(&mut self, at: usize, bytes: &[u8]) {
        self.grow(at + bytes.len());
        self.bytes[at..at + bytes.len()].copy_from_slice(bytes);
    }

    fn grow(&mut self, length: usize) {
        self.bytes.resize(length.max(self.bytes.len()), 0);
    }
}

/// A file or a directory.
#[derive(Clone, Default)]
struct Node {
    is_directory: bool,
    /// The contents that processes see, including unsynced changes.
    cached: Content,
    synced: Content,
    /// The changes since the last sync, each with the sequence number of its system call.
    unsynced: Vec<(usize, Change)>,
}

impl Node {
    /// Returns the contents after a power cut. `keeps` decides whether each unsynced change or sector survives. If
    /// `in_order` is set, nothing after the first loss survives.
    fn after_cut(&self, in_order: bool, mut keeps: impl FnMut() -> bool) -> Content {
        let (mut left, mut cached) = (self.synced.clone(), self.synced.clone());
        for (_, change) in &self.unsynced {
            cached.apply(change);
            let Change::Write { at, bytes } = change else {
                match keeps() {
                    true => left.apply(change),
                    false if in_order => return left,
                    false => {}
                }
                continue;
            };
            for start in (at - at % SECTOR_BYTES..at + bytes.len()).step_by(SECTOR_BYTES) {
                let end = cached.bytes.len().min(start + SECTOR_BYTES);
                match keeps() {
                    true => left.write(start, &cached.bytes[start..end]),
                    false if in_order => return left,
                    // The file's new length may reach the disk even though its data does not.
                    false if keeps() => left.grow(end),
                    false => {}
                }
            }
        }
        left
    }
}

/// Selects the unsynced changes that a power cut loses.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    Nothing,
    Everything,
    Seeded(u64),
}

/// Returns whether changes to `path` must reach the disk in order. RocksDB relies on this default behavior of ext4,
/// which POSIX does not guarantee. It points `CURRENT` at a manifest whose name it has not synced, and it treats a
/// manifest as corrupt unless its unsynced tail is a prefix of the appended data.
fn is_kept_in_order(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name == "rows" || name.starts_with("MANIFEST-")
}

/// A model of the directory tree under one root path.
#[derive(Clone)]
pub struct Disk {
    root: PathBuf,
    nodes: Vec<Node>,
    /// The inode and write offset of each open file descriptor under the root.
    descriptors: BTreeMap<usize, (Inode, usize)>,
    calls: usize,
}

impl Disk {
    /// Creates a disk that contains `folder`, fully synced.
    pub fn from_folder(folder: &Folder) -> Disk {
        let nodes = vec![Node { is_directory: true, ..Node::default() }];
        let mut disk = Disk { root: PathBuf::new(), nodes, descriptors: BTreeMap::new(), calls: 0 };
        for (path, bytes) in &folder.0 {
            let inode = disk.create(path, bytes.is_none());
            disk.nodes[inode].cached.bytes = bytes.clone().unwrap_or_default();
        }
        for node in &mut disk.nodes {
            node.synced = node.cached.clone();
            node.unsynced.clear();
        }
        disk
    }

    /// Returns the disk as a new process sees it under `root`. Changes that the previous process did not sync can still
    /// be lost.
    pub fn mounted_at(self, root: &Path) -> Disk {
        Disk { root: root.to_owned(), descriptors: BTreeMap::new(), ..self }
    }

    /// Applies a system call to the model. Returns whether the call affected this disk.
    pub fn apply(&mut self, call: &Syscall) -> bool {
        self.calls += 1;
        self.try_apply(call).is_some()
    }

    fn try_apply(&mut self, call: &Syscall) -> Option<()> {
        match call {
            Syscall::Open { descriptor, path, truncate } => return self.open(*descriptor, path, *truncate),
            Syscall::Write { descriptor, at, bytes } => {
                let (inode, position) = *self.descriptors.get(descriptor)?;
                if at.is_none() {
                    self.descriptors.insert(*descriptor, (inode, position + bytes.len()));
                }
                self.change(inode, Change::Write { at: at.unwrap_or(position), bytes: bytes.clone() });
            }
            Syscall::Truncate { descriptor, length } => self.change(self.opened(*descriptor)?, Change::Resize(*length)),
            Syscall::Allocate { descriptor, length } => {
                let inode = self.opened(*descriptor)?;
                self.change(inode, Change::Resize(self.nodes[inode].cached.bytes.len().max(*length)));
            }
            Syscall::Sync { descriptor, overlapped } => {
                let (inode, began) = (self.opened(*descriptor)?, self.calls - overlapped);
                let Node { synced, unsynced, .. } = &mut self.nodes[inode];
                unsynced.extract_if(.., |(call, _)| *call < began).for_each(|(_, change)| synced.apply(&change));
            }
            Syscall::MakeDirectory(path) => {
                self.create(path.strip_prefix(&self.root).ok()?, true);
            }
            Syscall::Rename(from, to) => {
                assert_eq!(from.parent(), to.parent(), "the model does not support renames across directories");
                self.unlink_or_rename(from, Some(name(to)))?;
            }
            Syscall::Unlink(path) => self.unlink_or_rename(path, None)?,
        }
        Some(())
    }

    fn open(&mut self, descriptor: usize, path: &Path, truncate: bool) -> Option<()> {
        self.descriptors.remove(&descriptor);
        let path = path.strip_prefix(&self.root).ok()?;
        let found = self.find(path);
        let inode = found.unwrap_or_else(|| self.create(path, false));
        self.descriptors.insert(descriptor, (inode, 0));
        if truncate && found.is_some() {
            self.change(inode, Change::Resize(0));
        }
        (truncate || found.is_none()).then_some(())
    }

    fn opened(&self, descriptor: usize) -> Option<Inode> {
        self.descriptors.get(&descriptor).map(|(inode, _)| *inode)
    }

    fn find(&self, path: &Path) -> Option<Inode> {
        path.iter().try_fold(ROOT, |inode, name| self.nodes[inode].cached.names.get(name.to_str()?).copied())
    }

    fn create(&mut self, path: &Path, is_directory: bool) -> Inode {
        let (inode, parent) = (self.nodes.len(), self.find(path.parent().unwrap()).unwrap());
        self.nodes.push(Node { is_directory, ..Node::default() });
        self.change(parent, Change::Name { inode, from: None, to: Some(name(path)) });
        inode
    }

    fn unlink_or_rename(&mut self, path: &Path, to: Option<String>) -> Option<()> {
        let path = path.strip_prefix(&self.root).ok()?;
        let (inode, parent) = (self.find(path).unwrap(), self.find(path.parent().unwrap()).unwrap());
        self.change(parent, Change::Name { inode, from: Some(name(path)), to });
        Some(())
    }

    fn change(&mut self, inode: Inode, change: Change) {
        self.nodes[inode].cached.apply(&change);
        self.nodes[inode].unsynced.push((self.calls, change));
    }

    /// Returns the files that would remain after a power cut at this point.
    pub fn after_power_cut(&self, loss: Loss) -> Folder {
        let mut random = Rng::with_seed(if let Loss::Seeded(seed) = loss { seed } else { 0 });
        let mut folder = Folder::default();
        let mut waiting = vec![(PathBuf::new(), ROOT)];
        while let Some((path, inode)) = waiting.pop() {
            // Choose the share of unsynced changes that survive separately for each file. Otherwise a large file would
            // never survive intact while another file is lost.
            let percent_kept = match loss {
                Loss::Nothing => 100,
                Loss::Everything => 0,
                Loss::Seeded(_) => random.choice([0, 50, 50, 80, 100]).unwrap(),
            };
            let node = &self.nodes[inode];
            let Content { bytes, names } = node.after_cut(is_kept_in_order(&path), || random.u8(..100) < percent_kept);
            waiting.extend(names.into_iter().map(|(name, inode)| (path.join(name), inode)));
            if inode != ROOT {
                folder.0.insert(path, (!node.is_directory).then_some(bytes));
            }
        }
        folder
    }
}

fn name(path: &Path) -> String {
    path.file_name().unwrap().to_str().unwrap().to_owned()
}
