//! A tree of files as a value.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The bytes of each file, and `None` for each directory, by relative path. A directory comes before what it holds.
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

    /// Replaces what is at `root`.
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
