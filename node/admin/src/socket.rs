//! The admin Unix socket. It has mode 0600 in a directory of mode 0700, and callers must also present the admin token.

use super::{
    Administration, audit, encryption::KeyRotationService, health::cluster_health, recovery::RecoveryService,
    token::Token,
};
use futures::{FutureExt, TryFutureExt, future, stream};
use http::{Request, Response};
use stator_audit::Audit;
use stator_backup_service::admin::Backups;
use stator_cluster::Node;
use stator_cluster_backup_service::ClusterBackups;
use stator_environment::BoxFuture;
use stator_global_tables_service::admin::anti_entropy::AntiEntropy;
use stator_proto::{
    admin::{
        admin_server::AdminServer,
        anti_entropy_server::{self, AntiEntropyServer},
        disaster_recovery_server::{self, DisasterRecoveryServer},
        key_rotation_server::{self, KeyRotationServer},
    },
    backups::{
        backups_server::{self, BackupsServer},
        cluster_backups_server::{self, ClusterBackupsServer},
    },
    faults::faults_server::{self, FaultsServer},
    usage::usage_server::{self, UsageServer},
};
use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::{net::UnixListener, task::JoinHandle};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};
use tower::service_fn;

/// File name of the admin socket in the data directory.
const SOCKET: &str = "admin.sock";
/// Maximum length of a Unix socket path on Linux (108 bytes including the terminating NUL).
const PATH_BYTES_MAX: usize = 107;

/// A failure to serve the admin socket or to connect to it.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// The path of the data directory is too long for a socket inside it.
    #[error("{0}")]
    PathTooLong(String),
    /// The node cannot be reached, or it rejected the call.
    #[error("{0}")]
    Call(String),
    #[error("{action}")]
    Io { action: String, source: io::Error },
}

impl SocketError {
    pub(crate) fn io(action: String) -> impl FnOnce(io::Error) -> SocketError {
        move |source| SocketError::Io { action, source }
    }
}

/// Returns the path of the admin socket in the data directory `data`. Fails if the path is too long for a socket.
pub fn socket_path(data: &Path) -> Result<PathBuf, SocketError> {
    let path = data.join(SOCKET);
    if path.as_os_str().len() > PATH_BYTES_MAX {
        return Err(SocketError::PathTooLong(format!(
            "the data directory path {} is too long for the admin socket inside it: pass a path of at most {} bytes to \
             --data",
            data.display(),
            PATH_BYTES_MAX - SOCKET.len() - 1
        )));
    }
    Ok(path)
}

pub(super) fn backups(admin: Arc<Administration>) -> Backups {
    let (node, archive) = (admin.node.clone(), admin.archive.clone());
    let archive_failures = move || {
        let admin = admin.clone();
        async move { cluster_health(&admin, false).await.archive_failures() }.boxed()
    };
    Backups { node, archive, archive_failures: Box::new(archive_failures) }
}

fn is_for(service: &str, call: &Request<Body>) -> bool {
    call.uri().path().split('/').nth(1) == Some(service)
}

/// The admin socket, which serves calls until it is closed.
pub struct Socket {
    path: PathBuf,
    stopping: CancellationToken,
    serving: JoinHandle<()>,
}

impl Socket {
    pub fn serve(path: PathBuf, administration: Arc<Administration>) -> Result<Socket, SocketError> {
        let token = Token::generate(&path, &*administration.environment.random)?;
        let stopping = administration.stopping.clone();
        let (node, audit) = (administration.node.clone(), administration.audit.clone());
        let backups = BackupsServer::new(backups(administration.clone()));
        let (archive, data) = (administration.archive.clone(), administration.data.clone());
        let objects = administration.objects.clone();
        let cluster = ClusterBackupsServer::new(ClusterBackups {
            node: node.clone(),
            archive,
            objects,
            data,
            stopping: stopping.clone(),
        });
        let anti_entropy = AntiEntropyServer::new(AntiEntropy(node.clone()));
        let rotation = KeyRotationServer::new(KeyRotationService(administration.encryption.clone()));
        let usage = UsageServer::from_arc(administration.usage.clone());
        let faults = FaultsServer::new(administration.faults.clone());
        let (admin, recovery) =
            (AdminServer::from_arc(administration), DisasterRecoveryServer::new(RecoveryService(node.clone())));
        Socket::listen(path, stopping, move |call| match token.check(call.headers()) {
            checked if is_for(disaster_recovery_server::SERVICE_NAME, &call) => {
                Box::pin(audit::serve_audited((node.clone(), audit.clone()), recovery.clone(), checked, call))
            }
            checked if is_for(backups_server::SERVICE_NAME, &call) => {
                Box::pin(audit::serve_audited((node.clone(), audit.clone()), backups.clone(), checked, call))
            }
            checked if is_for(cluster_backups_server::SERVICE_NAME, &call) => {
                Box::pin(audit::serve_audited((node.clone(), audit.clone()), cluster.clone(), checked, call))
            }
            checked if is_for(anti_entropy_server::SERVICE_NAME, &call) => {
                Box::pin(audit::serve_audited((node.clone(), audit.clone()), anti_entropy.clone(), checked, call))
            }
            checked if is_for(key_rotation_server::SERVICE_NAME, &call) => {
                Box::pin(audit::serve_audited((node.clone(), audit.clone()), rotation.clone(), checked, call))
            }
            checked if is_for(usage_server::SERVICE_NAME, &call) => {
                Box::pin(audit::serve_audited((node.clone(), audit.clone()), usage.clone(), checked, call))
            }
            checked if is_for(faults_server::SERVICE_NAME, &call) => {
                Box::pin(audit::serve_audited((node.clone(), audit.clone()), faults.clone(), checked, call))
            }
            checked => Box::pin(audit::serve_audited((node.clone(), audit.clone()), admin.clone(), checked, call)),
        })
    }

    /// Serves the admin socket during startup, until `started` is cancelled. Recovery calls work, and all other calls
    /// fail with the text from `reason`.
    pub fn serve_during_startup(
        path: PathBuf,
        (node, audit): (Arc<Node>, Arc<Audit>),
        started: CancellationToken,
        reason: impl Fn() -> String + Clone + Send + 'static,
    ) -> Result<(), SocketError> {
        let token = Token::generate(&path, &*node.environment().random)?;
        let recovery = DisasterRecoveryServer::new(RecoveryService(node.clone()));
        let socket = Socket::listen(path, started, move |call| match token.check(call.headers()) {
            Ok(()) if !is_for(disaster_recovery_server::SERVICE_NAME, &call) => {
                Box::pin(future::ready(Err(Status::unavailable(reason()))))
            }
            checked => Box::pin(audit::serve_audited((node.clone(), audit.clone()), recovery.clone(), checked, call)),
        });
        socket.map(drop)
    }

    /// Binds the socket and serves it. An existing socket file is safe to remove: this process holds the directory
    /// lock, so the file is left from a dead process or from this node's startup phase.
    fn listen(
        path: PathBuf,
        stopping: CancellationToken,
        answer: impl Fn(Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> + Clone + Send + 'static,
    ) -> Result<Socket, SocketError> {
        let failed = || SocketError::io(format!("cannot listen on the admin socket {}", path.display()));
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed()(error)),
            _ => {}
        }
        let listener = UnixListener::bind(&path).map_err(failed())?;
        fs::set_permissions(&path, Permissions::from_mode(0o600)).map_err(failed())?;
        let incoming = stream::unfold(listener, |listener| async {
            let accepted = listener.accept().await.map(|(stream, _)| stream);
            Some((accepted, listener))
        });
        let stopped = stopping.clone().cancelled_owned();
        let service = service_fn(move |call| answer(call).unwrap_or_else(Status::into_http).never_error());
        let serving = tokio::spawn(async move {
            let server = tonic::transport::Server::builder();
            if let Err(error) = server.serve_with_incoming_shutdown(service, incoming, stopped).await {
                tracing::error!(%error, "the admin server failed");
            }
        });
        Ok(Socket { path, stopping, serving })
    }

    /// Finishes the calls in progress, then removes the socket file.
    pub async fn close(self) {
        self.stopping.cancel();
        let _ = self.serving.await;
        // Ignore errors, because the next start removes a leftover socket file.
        let _ = fs::remove_file(&self.path);
    }
}
