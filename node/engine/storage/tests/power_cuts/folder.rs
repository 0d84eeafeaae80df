//! An in-memory copy of a directory tree.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// Maps each relative path to the file's contents, or to `None` for a directory. A directory sorts before its children.
#[derive(Default, PartialEq, Hash)]
pub struct Folder(pub BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Folder {
    pub fn read(root: &Path) -> Folder {
        let mut folder = Folder::default();
        let mut directories = vec![root.to_owned()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                let bytes = path.is_file().then(|| fs::read(&path).unwrap());
                directories.extend(bytes.is_none().then(|| path.clone()));
                folder.0.insert(path.strip_prefix(root).unwrap().to_owned(), bytes);
            }
        }
        folder
    }

    /// Writes the tree to `root`, replacing any existing contents.
    pub fn write(&self, root: &Path) {
        if root.exists() {
            fs::remove_dir_all(root).unwrap();
        }
        fs::create_dir(root).unwrap();
        for (path, bytes) in &self.0 {
            match bytes {
                Some(bytes) => fs::write(root.join(path), bytes).unwrap(),
                None => fs::create_dir(root.join(path)).unwrap(),
            }
        }
    }
}
