//! Reloads the TLS certificate on SIGHUP, for nodes run with `stator start`.

use crate::error::ServerError;
use stator_gateway::Tls;
use tokio::signal::unix::{SignalKind, signal};

/// Handles SIGHUP for the rest of the process. Only the TLS certificate for clients can be reloaded: the log goes to
/// the standard error output, and the audit log rotates its own files.
pub fn on_hangup(tls: Option<Tls>) -> Result<(), ServerError> {
    let mut hangup = signal(SignalKind::hangup()).map_err(ServerError::io("cannot install the signal handlers"))?;
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            match &tls {
                Some(tls) => {
                    tokio::task::block_in_place(|| tls.reload());
                    tracing::info!("SIGHUP: re-read the TLS certificate and key; other settings need a restart");
                }
                None => tracing::info!("SIGHUP: no TLS certificate to reload; other settings need a restart"),
            }
        }
    });
    Ok(())
}
