//! Keeps the most recently read files. Unlike in moka, a load outlives the request that started it: an attempt of a
//! command lasts only a second, and with a slow store every retry would otherwise start over.

use futures::{FutureExt, future::Shared};
use parking_lot::Mutex;
use stator_backup_service::ArchiveError;
use stator_environment::{BoxFuture, Environment};
use std::{collections::VecDeque, sync::Arc};

type Load<T> = Shared<BoxFuture<'static, Result<Arc<T>, ArchiveError>>>;

pub(crate) struct Cache<T> {
    /// The maximum number of files, including those that are being loaded.
    files_max: usize,
    /// By SHA-256, with the most recently used last.
    files: Mutex<VecDeque<([u8; 32], Load<T>)>>,
}

impl<T: Send + Sync + 'static> Cache<T> {
    pub fn new(files_max: usize) -> Cache<T> {
        Cache { files_max, files: Mutex::default() }
    }

    /// Returns a file's content. Runs `load` unless the file is cached or being loaded.
    ///
    /// # Errors
    /// Those of `load`, which are not cached, or `NotYet` while all files are being loaded.
    pub async fn get(
        &self,
        environment: &Environment,
        sha256: [u8; 32],
        load: impl Future<Output = Result<T, ArchiveError>> + Send + 'static,
    ) -> Result<Arc<T>, ArchiveError> {
        let shared = {
            let mut files = self.files.lock();
            files.retain(|(_, load)| !matches!(load.peek(), Some(Err(_))));
            let known = files.iter().position(|(known, _)| *known == sha256).and_then(|at| files.remove(at));
            if files.len() >= self.files_max {
                let loaded = files.iter().position(|(_, load)| load.peek().is_some());
                files.remove(loaded.ok_or(ArchiveError::NotYet("too many files of stream records are being read"))?);
            }
            let shared = known.map(|(_, load)| load).unwrap_or_else(|| {
                let shared = load.map(|content| content.map(Arc::new)).boxed().shared();
                environment.tasks.spawn("read stream records", Box::pin(shared.clone().map(drop)));
                shared
            });
            files.push_back((sha256, shared.clone()));
            shared
        };
        shared.await
    }
}
