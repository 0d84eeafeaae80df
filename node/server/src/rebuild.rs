//! Replaces the damaged rows and Raft log of a node by empty ones, which the other nodes then fill. See "Rebuilding a
//! node" in `docs/design/disks.md`.
//!
//! The process restarts itself before and after it asks the cluster, so that nothing can still use the old files.

use crate::{
    assembly::{self, RunningNode},
    error::ServerError,
    identity::IdentityFile,
    membership::MembershipState,
    node_settings::NodeSettings,
    runtimes,
    shutdown::Signals,
};
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use stator_cluster::disk::rebuild;
use stator_storage::{DataDirectory, FileLog, LogMetrics, RocksRows};
use std::{env, fs, io, os::unix::process::CommandExt, path::Path, process::Command, sync::Arc};

/// Passes the error to the restarted process. It is not stored, so that any other start tries the data again.
const DAMAGE_VARIABLE: &str = "STATOR_DAMAGE";
/// Exists from the cluster's confirmation until the new rows have recorded it.
const FILE: &str = "rebuild";

#[derive(Serialize, Deserialize)]
struct Confirmation {
    /// A catalog revision in which all of the node's replicas are lost.
    revision: u64,
}

/// Runs a node like [`assembly::run`], and rebuilds it if its data is damaged.
pub async fn run(node_settings: NodeSettings, on_started: impl FnOnce(&RunningNode)) -> Result<(), ServerError> {
    let Ok(damage) = env::var(DAMAGE_VARIABLE) else {
        let ended = assembly::run(node_settings, on_started).await;
        if let Err(ServerError::Damaged(error)) = &ended {
            let damage = error.explain().trim_start_matches("error: ").replace("\n  caused by", "");
            tracing::error!(damage, "this node cannot use its data; asking the cluster to rebuild it");
            tracing::error!("{}", restart(Some(&damage)).explain());
        }
        return ended;
    };
    let mut signals = Signals::listen()?.without_hangup();
    tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        confirmed = request(node_settings, damage) => Err(confirmed.map_or_else(|error| error, |()| restart(None))),
    }
}

/// Marks the error of a node that is not meant to stop, if its cause is damaged data.
pub(crate) fn classify(error: ServerError) -> ServerError {
    let is_from_storage = matches!(error, ServerError::Storage(_) | ServerError::Cluster(_) | ServerError::Stopped(_));
    if is_from_storage && rebuild::is_damage(&error.explain()) { ServerError::Damaged(Box::new(error)) } else { error }
}

/// Runs this program again in the same process, which needs no supervisor. Returns only if that fails.
fn restart(damage: Option<&str>) -> ServerError {
    let error = env::current_exe().map_or_else(
        |error| error,
        |program| {
            let (mut command, mut arguments) = (Command::new(program), env::args_os());
            command.arg0(arguments.next().unwrap_or_default()).args(arguments).env_remove(DAMAGE_VARIABLE);
            command.envs(damage.map(|damage| (DAMAGE_VARIABLE, damage))).exec()
        },
    );
    ServerError::io("cannot restart this program: start the node again")(error)
}

/// Waits until the cluster has confirmed that it needs none of this node's replicas, and stores that.
async fn request(mut node_settings: NodeSettings, damage: String) -> Result<(), ServerError> {
    let (_, sockets, directory) = assembly::open_directory(&mut node_settings).await?;
    let (environment, addresses) = (runtimes::node_environment(), sockets.addresses(&node_settings)?);
    // Clients and other nodes must take this node as down.
    drop(sockets);
    let membership = MembershipState::establish(&node_settings, &directory, &addresses, &environment).await?;
    let (network, rollback_guard) = membership.network(&node_settings, &environment, &mut Registry::default())?;
    let contacts: Vec<_> = membership.member.contacts().map(|(node, _)| node).collect();
    let start = membership.node_start(addresses, &node_settings);
    let confirmed = async {
        tokio::select! {
            biased;
            reason = network.wait_for_fatal_refusal() => Err(ServerError::Stopped(reason)),
            confirmed = rebuild::request(&environment, &*network, &contacts, start) => {
                confirmed.map_err(|reason| ServerError::NotRebuilt { damage, reason })
            }
        }
    };
    let revision = rollback_guard.admit(&node_settings.seeds(), confirmed).await?;
    Ok(IdentityFile::at(directory.path().join(FILE)).save(&Confirmation { revision })?)
}

/// Opens the Raft log and the rows. Empties them first if the cluster has confirmed a rebuild.
pub(crate) fn open_storage(
    directory: &DataDirectory,
    settings: &stator_storage::Settings,
    log_metrics: LogMetrics,
) -> Result<(Arc<FileLog>, Arc<RocksRows>), ServerError> {
    let path = directory.path().join(FILE);
    let confirmation: Option<Confirmation> = IdentityFile::at(path.clone()).load()?;
    if confirmation.is_some() {
        tracing::warn!("deleting this node's damaged data; the other nodes will rebuild its replicas");
        // The rows go first, because a directory that has only rows is refused.
        let deleted = delete_files(&directory.rows_path()).and_then(|()| delete_files(&directory.log_path()));
        deleted.map_err(ServerError::io("cannot delete the damaged data"))?;
    }
    let settings = settings.clone().for_disk(directory.path());
    let log = Arc::new(FileLog::open(&directory.log_path(), &settings, log_metrics)?);
    let rows = Arc::new(RocksRows::open(&directory.rows_path(), &settings)?);
    if let Some(Confirmation { revision }) = confirmation {
        rebuild::record(rows.clone(), revision)?;
        // If a power cut brought the file back, the node would delete its new replicas, which are not marked as lost.
        let removed = fs::remove_file(path).and_then(|()| fs::File::open(directory.path())?.sync_all());
        removed.map_err(ServerError::io("cannot finish deleting the damaged data"))?;
    }
    Ok((log, rows))
}

/// Durably deletes the files in a folder. The folder stays, because it may be a mount point.
fn delete_files(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            fs::remove_file(entry.path())?;
        }
    }
    fs::File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_environment::{DiskError, Family, Rows, WriteBatch};

    #[test]
    fn only_errors_about_damaged_data_lead_to_a_rebuild() {
        let (damaged, file) = (DiskError::Damaged("a".to_owned()), DiskError::DamagedFile("b".to_owned()));
        for (error, is_damage) in [
            (ServerError::Storage(damaged.clone()), true),
            (ServerError::Cluster(file.into()), true),
            (ServerError::Stopped(format!("replica 3 has failed: when Read Logs: {damaged}")), true),
            (ServerError::Storage(DiskError::Full { action: "write" }), false),
            (ServerError::NotRebuilt { damage: damaged.to_string(), reason: String::new() }, false),
        ] {
            let (text, classified) = (error.explain(), classify(error));
            assert_eq!((matches!(classified, ServerError::Damaged(_)), classified.explain()), (is_damage, text));
        }
    }

    #[test]
    fn opening_deletes_the_data_only_with_a_confirmation_and_only_once() {
        let folder = tempfile::tempdir().expect("create a temporary directory");
        let directory = DataDirectory::open(folder.path()).expect("a new directory");
        let open = || open_storage(&directory, &Default::default(), LogMetrics::new(&mut Registry::default()));
        let had_row = || {
            let ((_log, rows), mut batch) = (open().expect("opened"), WriteBatch::default());
            let found = rows.get(Family::Items, b"key").expect("read");
            batch.put(Family::Items, b"key".to_vec(), b"value".to_vec());
            rows.write(batch).and_then(|()| rows.flush()).expect("written");
            found.is_some()
        };
        assert_eq!([had_row(), had_row()], [false, true]);
        fs::write(directory.rows_path().join("CURRENT"), "garbage").expect("written");
        assert!(matches!(open().map(drop).map_err(classify), Err(ServerError::Damaged(_))));
        IdentityFile::at(folder.path().join(FILE)).save(&Confirmation { revision: 7 }).expect("saved");
        assert_eq!([had_row(), had_row()], [false, true]);
    }
}
