//! `stator clone`: creates the data directory of a new single-node cluster from the data directory of a node in another
//! cluster.
//!
//! The command copies the Raft log and the rows, and runs a node on the copy without a network and without background
//! jobs. It then rewrites the files that have the original's earlier catalog or its data keys. It writes the identity
//! file last, so `stator start` refuses the result of an interrupted run.

mod files;
mod summary;

use super::serving_runtime;
use crate::{args::cluster::CloneSettings, output};
use bytes::Bytes;
use prometheus_client::registry::Registry;
use rustix::{fs::Mode, process::umask};
use stator_assembly::AllSettings;
use stator_catalog::{Catalog, NodeInfo, clone::NewIdentity, encryption::DiskEncryption};
use stator_cluster::{Node, NodeDeps, admin::text, clone};
use stator_encryption::Encryption;
use stator_environment::{BoxFuture, Environment, Handler, Network, NetworkError, Rows, Service};
use stator_format::CLUSTER_FORMAT;
use stator_item::NodeId;
use stator_server::{
    credentials::CredentialFiles,
    encryption::{CatalogFiles, keys_for_clone, rewrite_clone, unlock},
    error::ServerError,
    identity::{Identity, IdentityFile, Membership, State},
    shutdown::failed,
};
use stator_storage::{DataDirectory, FileLog, LogMetrics, RocksRows};
use stator_transport::TonicNetwork;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::{oneshot, watch};

const THREADS: usize = 2;
/// How long the node may take to start once it is the only voter of every Raft group.
const START_TIMEOUT: Duration = Duration::from_secs(120);

pub fn run(CloneSettings { from, to, key }: &CloneSettings) -> Result<(), ServerError> {
    umask(Mode::RWXG | Mode::RWXO);
    let _source_lock = files::lock_source(from)?;
    let encryption = unlock(from, key)?;
    let Some(Identity { directory, starts, member: Some(original @ Membership { state: State::Joined, .. }) }) =
        IdentityFile::of(from, &encryption).load()?
    else {
        return Err(ServerError::Usage(format!("--from {}: not a node's data directory", from.display())));
    };
    let target = DataDirectory::open(to)?;
    if !target.is_new() {
        return Err(ServerError::Usage(format!(
            "--to {}: the directory already contains data. Specify an empty directory",
            to.display()
        )));
    }
    let cluster = Environment::system().random.next_u128();
    let member = Membership { cluster, contacts: BTreeMap::new(), ..original };
    let identity = Identity { directory, starts: starts + 1, member: Some(member.clone()) };

    output::line(&format!("copying {} to {}", text::path(from), text::path(to)));
    let key_file = serving_runtime(THREADS)?.block_on(keys_for_clone(&encryption, key))?;
    let cloned = files::copy_data(from, &target, key_file.as_deref()).and_then(|()| {
        output::line("giving the copy a new identity");
        serving_runtime(THREADS)?.block_on(convert(&target, &encryption, &identity, &member))
    });
    let original = cloned.inspect_err(|_| files::remove_data(&target))?;
    IdentityFile::of(to, &encryption).save(&identity)?;
    summary::print(&original, &member, to);
    Ok(())
}

/// Runs the copied node until it has become an independent cluster. Returns the original cluster's catalog.
async fn convert(
    target: &DataDirectory,
    encryption: &Encryption,
    identity: &Identity,
    member: &Membership,
) -> Result<Arc<Catalog>, ServerError> {
    let credentials = CredentialFiles::of(target.path(), encryption);
    credentials.bootstrap(&member.cluster_name(), member.node())?;
    let new_identity = NewIdentity { cluster_id: member.cluster, authority: credentials.read_ca()? };
    let mut registry = Registry::default();
    let (deps, files) = open(target, encryption, identity, member, &mut registry)?;
    let mut failure = deps.failure.subscribe();
    let work = async {
        let node = start_as_sole_voter(deps, &mut registry).await?;
        let original = clone::reset_identity(&node, new_identity).await?;
        // Otherwise the log could not be replaced, and the command would wait for ever.
        if files.rows.is_nearly_full() {
            return Err(not_erased("the disk is nearly full"));
        }
        files.erase_deleted_secrets(&node, Duration::ZERO).await.map_err(not_erased)?;
        node.close().await;
        Ok::<_, ServerError>(original)
    };
    let original = tokio::select! {
        biased;
        reason = failed(&mut failure) => return Err(ServerError::Stopped(reason)),
        original = work => original?,
    };
    // Flush the storage engine to disk, so that the clone's next start never sees the original cluster's catalog, even
    // before it has replayed its Raft log.
    tokio::task::block_in_place(|| Rows::flush(&*files.rows))?;
    tokio::task::block_in_place(|| rewrite_clone(target.path(), &files, encryption)).map_err(not_erased)?;
    credentials.remove_ca_key()?;
    Ok(original)
}

fn not_erased(reason: impl std::fmt::Display) -> ServerError {
    ServerError::Stopped(format!("cannot erase the original's secrets in the copy: {reason}"))
}

fn open(
    target: &DataDirectory,
    encryption: &Encryption,
    identity: &Identity,
    member: &Membership,
    registry: &mut Registry,
) -> Result<(NodeDeps, CatalogFiles), ServerError> {
    let storage = stator_storage::Settings { encryption: encryption.clone(), ..Default::default() };
    let (environment, storage) = (Environment::system(), storage.for_disk(target.path()));
    let log = FileLog::open(&target.log_path(), &storage, LogMetrics::new(registry))?;
    let rows = RocksRows::open(&target.rows_path(), &storage)?;
    let files = CatalogFiles { rows: Arc::new(rows), log: Arc::new(log), log_path: target.log_path() };
    let transport_identity = stator_transport::Identity {
        cluster: member.cluster_name(),
        node: member.node(),
        start: identity.starts,
        process: 0,
        history: Vec::new(),
        address: String::new(),
    };
    let credentials = CredentialFiles::of(target.path(), encryption).read()?;
    let network = Arc::new(TonicNetwork::new(transport_identity, environment.clone(), credentials, registry)?);
    let start = NodeInfo {
        directory: identity.directory,
        start_counter: identity.starts,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        format: CLUSTER_FORMAT,
        // The catalog still lists the original's other nodes, and would refuse a plain node if they are encrypted.
        encryption: DiskEncryption::new(encryption.is_on(), true),
        ..NodeInfo::default()
    };
    let settings = AllSettings::default();
    let deps = NodeDeps {
        node: member.node(),
        start,
        bootstrap_identity: None,
        contacts: Vec::new(),
        environment,
        network: Arc::new(IsolatedNetwork(network.clone())),
        regions: network,
        rows: files.rows.clone(),
        log: files.log.clone(),
        settings: settings.cluster,
        replica_settings: settings.replica,
        consensus_settings: settings.consensus,
        failure: Arc::new(watch::Sender::new(None)),
    };
    Ok((deps, files))
}

async fn start_as_sole_voter(deps: NodeDeps, registry: &mut Registry) -> Result<Arc<Node>, ServerError> {
    let (send_node, waiting_node) = oneshot::channel::<Arc<Node>>();
    let (send_done, done) = oneshot::channel();
    let take_over = async {
        // If startup fails before the `Node` is created, do nothing here, so that the startup error is the one
        // reported.
        if let Ok(node) = waiting_node.await {
            clone::take_over_groups(&node).await?;
            let late = ServerError::Stopped("the catalog of the copy did not elect a leader in time".to_owned());
            tokio::time::timeout(START_TIMEOUT, done).await.map(drop).map_err(|_| late)?;
        }
        Ok::<_, ServerError>(())
    };
    let start = async {
        let node = Node::start(deps, registry, |node| drop(send_node.send(node.clone()))).await?;
        let _ = send_done.send(());
        Ok::<_, ServerError>(node)
    };
    Ok(tokio::try_join!(start, take_over)?.0)
}

/// A network that ignores all peer addresses, so that the cloned node cannot connect to the nodes of the original
/// cluster.
struct IsolatedNetwork(Arc<TonicNetwork>);

impl Network for IsolatedNetwork {
    fn call(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, NetworkError>> {
        Network::call(&*self.0, to, service, body, deadline)
    }

    fn serve(&self, service: Service, handler: Arc<dyn Handler>) {
        Network::serve(&*self.0, service, handler);
    }

    fn register_peer(&self, _node: NodeId, _address: &str) {}
}
