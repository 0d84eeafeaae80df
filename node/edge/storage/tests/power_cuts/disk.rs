//! A model of a file system that knows what is synced, and what a power cut may make of the rest.
//!
//! A sync of a file covers its bytes and its length, not its name; a sync of a directory covers the names in it. Of what is not
//! synced, each sector, each change of a length and each change of a name is kept or lost by itself. A rename is atomic.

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
    /// Takes a name away, gives one, or both at once.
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
    /// What processes see.
    cached: Content,
    synced: Content,
    /// What lies between the two, each with the number of its call.
    unsynced: Vec<(usize, Change)>,
}

impl Node {
    /// What is left if `keeps` decides about each unsynced piece. `in_order`: nothing is kept behind a piece that is lost.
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
                    // The new length may reach the disk without the bytes.
                    false if keeps() => left.grow(end),
                    false => {}
                }
            }
        }
        left
    }
}

/// What a power cut takes of all that is not synced.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    Nothing,
    Everything,
    Seeded(u64),
}

/// RocksDB needs more than POSIX promises, namely what ext4 does by default. It renames `CURRENT` to point to a manifest whose name
/// it has not synced, and takes a manifest for damaged whose unsynced end is anything but a prefix of what was appended.
fn is_kept_in_order(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name == "rows" || name.starts_with("MANIFEST-")
}

/// All that lies under one path.
#[derive(Clone)]
pub struct Disk {
    root: PathBuf,
    nodes: Vec<Node>,
    /// What each descriptor under the root stands for, and where it writes next.
    descriptors: BTreeMap<usize, (Inode, usize)>,
    calls: usize,
}

impl Disk {
    /// A disk on which all of `folder` is synced.
    pub fn holding(folder: &Folder) -> Disk {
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

    /// The disk as a new process has it, under `root`. What the one before has not synced is still at risk.
    pub fn mounted_at(self, root: &Path) -> Disk {
        Disk { root: root.to_owned(), descriptors: BTreeMap::new(), ..self }
    }

    /// Says whether the call changed anything here.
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
                assert_eq!(from.parent(), to.parent(), "the model knows no rename between directories");
                self.take_name(from, Some(name(to)))?;
            }
            Syscall::Unlink(path) => self.take_name(path, None)?,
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

    fn take_name(&mut self, path: &Path, to: Option<String>) -> Option<()> {
        let path = path.strip_prefix(&self.root).ok()?;
        let (inode, parent) = (self.find(path).unwrap(), self.find(path.parent().unwrap()).unwrap());
        self.change(parent, Change::Name { inode, from: Some(name(path)), to });
        Some(())
    }

    fn change(&mut self, inode: Inode, change: Change) {
        self.nodes[inode].cached.apply(&change);
        self.nodes[inode].unsynced.push((self.calls, change));
    }

    /// What is there after a power cut now.
    pub fn cut(&self, loss: Loss) -> Folder {
        let mut random = Rng::with_seed(if let Loss::Seeded(seed) = loss { seed } else { 0 });
        let mut folder = Folder::default();
        let mut waiting = vec![(PathBuf::new(), ROOT)];
        while let Some((path, inode)) = waiting.pop() {
            // Each file has its own luck: else a long one would never be whole beside one that is lost.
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
