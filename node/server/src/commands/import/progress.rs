//! How far an import has come: told on the standard error output, and kept in a file for the next attempt.

use super::{ImportArgs, files::File, items_were, table::Table};
use crate::{commands::meter::Meter, show};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

/// All before this is in the table.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Place {
    /// So many files are done, and so many records of the next.
    pub file: usize,
    pub records: u64,
    pub items: u64,
    /// The part of `items` that came from the next file.
    #[serde(default)]
    pub file_items: u64,
    pub errors: u64,
}

pub struct Progress {
    pub place: Place,
    /// `None`: it cannot be kept.
    kept_in: Option<PathBuf>,
    total_bytes: u64,
    /// Of the files that are done.
    done_bytes: u64,
    meter: Meter,
}

impl Progress {
    /// Goes on where an import of the same files, unchanged, into the same table was interrupted.
    pub fn begin(arguments: &ImportArgs, table: &Table, files: &[File]) -> Progress {
        let ImportArgs { format, compression, delimiter, no_quoting, header, .. } = arguments;
        let mut name =
            Sha256::new_with_prefix(format!("{:?}", (&table.id, format, compression, delimiter, no_quoting, header)));
        files.iter().for_each(|file| name.update(format!("{:?}", (show::path(&file.path), file.bytes, file.modified))));
        let kept_in = state_folder().map(|folder| folder.join("stator/imports").join(hex::encode(name.finalize())));
        let kept = kept_in.as_ref().filter(|_| !arguments.restart).and_then(|path| fs::read(path).ok());
        let kept: Option<Place> = kept.and_then(|kept| serde_json::from_slice(&kept).ok());
        let place = kept.unwrap_or_default();
        let mut progress = Progress {
            place,
            kept_in,
            total_bytes: files.iter().map(|file| file.bytes).sum(),
            done_bytes: files.iter().take(place.file).map(|file| file.bytes).sum(),
            meter: Meter::default(),
        };
        if kept.is_some() {
            let items = show::counted(place.items, "items");
            progress.meter.line(&format!("resuming after {items} of an earlier attempt; --restart starts over"));
        }
        progress
    }

    pub fn error(&mut self, text: &str) {
        self.place.errors += 1;
        // It may quote a file, which shall not steer the terminal.
        self.meter.line(&text.replace(char::is_control, " "));
    }

    pub fn next_file(&mut self, done: &File) {
        self.place = Place { file: self.place.file + 1, records: 0, file_items: 0, ..self.place };
        self.done_bytes += done.bytes;
        self.advance(0);
    }

    /// `file_bytes` of the present file are read.
    pub fn advance(&mut self, file_bytes: u64) {
        if let Some(Err(error)) = self.kept_in.as_deref().map(|path| keep(path, &self.place)) {
            self.meter
                .line(&format!("progress cannot be kept ({error}): after an interruption the import begins anew"));
            self.kept_in = None;
        }
        let (items, bytes, bytes_expected) = (self.place.items, self.done_bytes + file_bytes, self.total_bytes);
        self.meter.show("items", stator_proto::backups::Progress { items, bytes, bytes_expected }, "");
    }

    pub fn interrupted(&mut self) {
        if self.kept_in.is_some() && self.place.items > 0 {
            self.meter
                .line(&format!("{} put so far; run the same command again to resume", items_were(self.place.items)));
        }
    }

    pub fn forget(&self) {
        // One that stays behind only ends the next attempt early, and `--restart` is told then.
        self.kept_in.iter().for_each(|path| drop(fs::remove_file(path)));
    }

    pub fn end(self) -> Place {
        self.forget();
        self.place
    }
}

fn state_folder() -> Option<PathBuf> {
    let chosen = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    chosen.or_else(|| env::home_dir().map(|home| home.join(".local/state")))
}

/// Not synced: a file that is lost or old costs only time.
fn keep(path: &Path, place: &Place) -> io::Result<()> {
    let new = path.with_extension("new");
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(&new, serde_json::to_vec(place)?)?;
    fs::rename(new, path)
}
