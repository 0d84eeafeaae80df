//! The Unix socket: served by the node, mode 0600 in a directory of mode 0700, to callers with the token.

use super::{Administration, Token, audit, backups::Backups, recovery::Rescue};
use crate::error::ServerError;
use futures::{FutureExt, TryFutureExt, future, stream};
use http::{Request, Response};
use stator_audit::Audit;
use stator_cluster::Node;
use stator_environment::BoxFuture;
use stator_proto::{
    admin::{
        admin_server::AdminServer,
        anti_entropy_server::{self, AntiEntropyServer},
        rescue_server::{self, RescueServer},
    },
    backups::backups_server::{self, BackupsServer},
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

/// Its name in the data directory.
const SOCKET: &str = "admin.sock";
/// Longest path that a Unix socket can have on Linux (108 bytes with the zero at its end).
const PATH_BYTES_MAX: usize = 107;

/// Where the socket of a data directory is.
pub fn socket_path(data: &Path) -> Result<PathBuf, ServerError> {
    let path = data.join(SOCKET);
    if path.as_os_str().len() > PATH_BYTES_MAX {
        return Err(ServerError::Usage(format!(
            "{} is too long for a data directory, as there is a socket in it: give a path of at most {} bytes with --data",
            data.display(),
            PATH_BYTES_MAX - SOCKET.len() - 1
        )));
    }
    Ok(path)
}

fn is_for(service: &str, call: &Request<Body>) -> bool {
    call.uri().path().split('/').nth(1) == Some(service)
}

/// Served until it is closed.
pub struct Socket {
    path: PathBuf,
    stopping: CancellationToken,
    serving: JoinHandle<()>,
}

impl Socket {
    pub fn serve(path: PathBuf, administration: Arc<Administration>) -> Result<Socket, ServerError> {
        let token = Token::make(&path, &*administration.environment.random)?;
        let stopping = administration.stopping.clone();
        let (node, audit) = (administration.node.clone(), administration.audit.clone());
        let backups = BackupsServer::new(Backups(administration.clone()));
        let anti_entropy = AntiEntropyServer::new(super::anti_entropy::AntiEntropy(administration.clone()));
        let (admin, rescue) = (AdminServer::from_arc(administration), RescueServer::new(Rescue(node.clone())));
        Socket::listen(path, stopping, move |call| match token.check(call.headers()) {
            checked if is_for(rescue_server::SERVICE_NAME, &call) => {
                Box::pin(audit::answer((node.clone(), audit.clone()), rescue.clone(), checked, call))
            }
            checked if is_for(backups_server::SERVICE_NAME, &call) => {
                Box::pin(audit::answer((node.clone(), audit.clone()), backups.clone(), checked, call))
            }
            checked if is_for(anti_entropy_server::SERVICE_NAME, &call) => {
                Box::pin(audit::answer((node.clone(), audit.clone()), anti_entropy.clone(), checked, call))
            }
            checked => Box::pin(audit::answer((node.clone(), audit.clone()), admin.clone(), checked, call)),
        })
    }

    /// Answers every call but a recovery with the reason why the node does not serve, until it has `started`.
    pub fn refuse(
        path: PathBuf,
        (node, audit): (Arc<Node>, Arc<Audit>),
        started: CancellationToken,
        reason: impl Fn() -> String + Clone + Send + 'static,
    ) -> Result<(), ServerError> {
        let token = Token::make(&path, &*node.environment().random)?;
        let rescue = RescueServer::new(Rescue(node.clone()));
        let socket = Socket::listen(path, started, move |call| match token.check(call.headers()) {
            Ok(()) if !is_for(rescue_server::SERVICE_NAME, &call) => {
                Box::pin(future::ready(Err(Status::unavailable(reason()))))
            }
            checked => Box::pin(audit::answer((node.clone(), audit.clone()), rescue.clone(), checked, call)),
        });
        socket.map(drop)
    }

    /// The directory's lock is held: a socket that lies there is left over from a process that is gone, or from the start.
    fn listen(
        path: PathBuf,
        stopping: CancellationToken,
        answer: impl Fn(Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> + Clone + Send + 'static,
    ) -> Result<Socket, ServerError> {
        let failed = || ServerError::io(format!("listen for administration on {}", path.display()));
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
                tracing::error!(%error, "administration ended");
            }
        });
        Ok(Socket { path, stopping, serving })
    }

    /// Answers what is under way, then goes.
    pub async fn close(self) {
        self.stopping.cancel();
        let _ = self.serving.await;
        // A left-over is removed by the next start.
        let _ = fs::remove_file(&self.path);
    }
}
