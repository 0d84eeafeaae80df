//! Import progress: printed to stderr, and saved to a checkpoint file so that an interrupted import can resume.

use super::{ImportArgs, files::File, items_were, table::Table};
use crate::commands::meter::Meter;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use stator_cluster::admin::text;
use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

/// A position in the input. All records before it have been written to the table or reported as errors.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Number of completed files, which is also the index of the current file. `records` counts the records completed
    /// in that file.
    pub file: usize,
    pub records: u64,
    pub items: u64,
    /// How many of `items` came from the current file.
    #[serde(default)]
    pub file_items: u64,
    pub errors: u64,
}

pub struct Progress {
    pub checkpoint: Checkpoint,
    /// Path of the checkpoint file, or `None` if checkpoints cannot be saved.
    checkpoint_path: Option<PathBuf>,
    total_bytes: u64,
    /// Total size of the completed files, in bytes.
    done_bytes: u64,
    meter: Meter,
}

impl Progress {
    /// Starts tracking progress. Resumes from the checkpoint of an interrupted import if the files, table and format
    /// options are unchanged.
    pub fn start(arguments: &ImportArgs, table: &Table, files: &[File]) -> Progress {
        let ImportArgs { format, compression, delimiter, no_quoting, header, .. } = arguments;
        let mut name =
            Sha256::new_with_prefix(format!("{:?}", (&table.id, format, compression, delimiter, no_quoting, header)));
        files.iter().for_each(|file| name.update(format!("{:?}", (text::path(&file.path), file.bytes, file.modified))));
        let checkpoint_path =
            state_folder().map(|folder| folder.join("stator/imports").join(hex::encode(name.finalize())));
        let saved = checkpoint_path.as_ref().filter(|_| !arguments.restart).and_then(|path| fs::read(path).ok());
        let saved: Option<Checkpoint> = saved.and_then(|saved| serde_json::from_slice(&saved).ok());
        let checkpoint = saved.unwrap_or_default();
        let mut progress = Progress {
            checkpoint,
            checkpoint_path,
            total_bytes: files.iter().map(|file| file.bytes).sum(),
            done_bytes: files.iter().take(checkpoint.file).map(|file| file.bytes).sum(),
            meter: Meter::default(),
        };
        if saved.is_some() {
            let items = text::counted(checkpoint.items, "items");
            progress.meter.line(&format!("resuming after {items} of an earlier attempt; --restart starts over"));
        }
        progress
    }

    pub fn error(&mut self, text: &str) {
        self.checkpoint.errors += 1;
        // The text may quote file contents, so remove control characters that could manipulate the terminal.
        self.meter.line(&text.replace(char::is_control, " "));
    }

    pub fn next_file(&mut self, done: &File) {
        self.checkpoint = Checkpoint { file: self.checkpoint.file + 1, records: 0, file_items: 0, ..self.checkpoint };
        self.done_bytes += done.bytes;
        self.advance(0);
    }

    /// Saves the checkpoint and updates the display. `file_bytes` is the number of bytes read from the current file.
    pub fn advance(&mut self, file_bytes: u64) {
        if let Some(Err(error)) = self.checkpoint_path.as_deref().map(|path| save_checkpoint(path, &self.checkpoint)) {
            self.meter.line(&format!(
                "cannot save progress ({error}): if interrupted, the import will restart from the beginning"
            ));
            self.checkpoint_path = None;
        }
        let (items, bytes, bytes_expected) = (self.checkpoint.items, self.done_bytes + file_bytes, self.total_bytes);
        self.meter.update("items", stator_proto::backups::Progress { items, bytes, bytes_expected }, "");
    }

    pub fn interrupted(&mut self) {
        if self.checkpoint_path.is_some() && self.checkpoint.items > 0 {
            self.meter.line(&format!(
                "{} written so far; run the same command again to resume",
                items_were(self.checkpoint.items)
            ));
        }
    }

    pub fn delete_checkpoint(&self) {
        // Ignore errors: a leftover checkpoint only makes the next import finish early and suggest `--restart`.
        self.checkpoint_path.iter().for_each(|path| drop(fs::remove_file(path)));
    }

    pub fn finish(self) -> Checkpoint {
        self.delete_checkpoint();
        self.checkpoint
    }
}

/// Returns the directory in which programs keep their state, according to the XDG Base Directory Specification.
pub fn state_folder() -> Option<PathBuf> {
    let chosen = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    chosen.or_else(|| env::home_dir().map(|home| home.join(".local/state")))
}

/// Saves the checkpoint without fsync, because a lost or stale checkpoint only causes work to be repeated.
fn save_checkpoint(path: &Path, checkpoint: &Checkpoint) -> io::Result<()> {
    let new = path.with_extension("new");
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(&new, serde_json::to_vec(checkpoint)?)?;
    fs::rename(new, path)
}
