//! `SplitTable` and `MergeTable` on the client port. A request there must end within seconds, so the operation runs in
//! its own task, and the reply has the progress that it has made by then.

use crate::resize::Replies;
use futures::StreamExt;
use stator_cluster::admin::text;
use stator_environment::Environment;
use stator_proto::admin::ResizeProgress;
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::{Mutex, mpsc};
use tonic::Status;

/// No further step is started after this time, because an operation has no caller who could cancel it.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(4 * 3_600);

type Step = Result<ResizeProgress, Status>;

/// The operations that this node runs, by table name. An operation has ended once its channel has no sender.
#[derive(Default)]
pub(super) struct RunningResizes(Mutex<BTreeMap<String, mpsc::WeakSender<Step>>>);

impl RunningResizes {
    /// Runs the operation behind `steps`, and returns its progress when it ends, or at `until` on the monotonic clock.
    ///
    /// # Errors
    /// The operation's error if it fails before `until`, or `FAILED_PRECONDITION` if this node already runs one for the
    /// table. A split and a merge of the same table could otherwise undo each other's steps.
    pub async fn run(
        &self,
        environment: &Environment,
        table: String,
        steps: Replies,
        until: Duration,
    ) -> Result<Vec<ResizeProgress>, Status> {
        let (sender, mut receiver) = mpsc::channel(1);
        {
            let mut running = self.0.lock().await;
            running.retain(|_, sender| sender.upgrade().is_some());
            if running.contains_key(&table) {
                return Err(Status::failed_precondition(format!(
                    "an earlier split or merge of table {table} is still running: try again when it has finished"
                )));
            }
            running.insert(table.clone(), sender.downgrade());
        }
        tokio::spawn(drive(environment.clone(), table, steps, sender));
        let mut progress = Vec::new();
        loop {
            match environment.timeout(until.saturating_sub(environment.clock.elapsed()), receiver.recv()).await {
                Some(Some(step)) => progress.push(step?),
                Some(None) => return Ok(progress),
                None => break,
            }
        }
        let message =
            "the operation is still running: `stator status` shows its progress, and this node logs a failure"
                .to_owned();
        progress.push(ResizeProgress { message, is_running: true });
        Ok(progress)
    }
}

/// Runs an operation to its end. Logs a failure, because the caller may already have its reply.
async fn drive(environment: Environment, table: String, mut steps: Replies, caller: mpsc::Sender<Step>) {
    let forward = async {
        while let Some(step) = steps.next().await {
            if let Err(status) = &step {
                tracing::warn!(%table, error = status.message(), "a requested split or merge failed");
            }
            // Sending fails only if the caller no longer waits.
            let _ = caller.send(step).await;
        }
    };
    if environment.timeout(OPERATION_TIMEOUT, forward).await.is_none() {
        let timeout = text::duration(OPERATION_TIMEOUT.as_millis() as u64);
        tracing::warn!(%table, %timeout, "a requested split or merge timed out: request it again to continue");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{SinkExt, channel, stream};
    use tonic::Code;

    const LONG: Duration = Duration::from_secs(600);

    fn progress(message: &str) -> ResizeProgress {
        ResizeProgress { message: message.to_owned(), is_running: false }
    }

    #[tokio::test]
    async fn operation_that_ends_in_time_returns_its_progress_or_its_error() {
        let (running, environment) = (RunningResizes::default(), Environment::system());
        let until = environment.clock.elapsed() + LONG;
        let run = |steps: Vec<Step>| running.run(&environment, "t".to_owned(), stream::iter(steps).boxed(), until);
        let done = run(vec![Ok(progress("a")), Ok(progress("b"))]).await.expect("the operation succeeds");
        assert_eq!(done, [progress("a"), progress("b")]);
        let failed = run(vec![Ok(progress("a")), Err(Status::aborted("cancelled"))]).await;
        assert_eq!(failed.map_err(|status| status.code()), Err(Code::Aborted));
    }

    #[tokio::test]
    async fn operation_that_outlasts_the_request_continues_and_excludes_others_on_its_table() {
        let (running, environment) = (RunningResizes::default(), Environment::system());
        let (mut steps, replies) = channel::mpsc::channel::<Step>(0);
        let reply = running.run(&environment, "t".to_owned(), replies.boxed(), Duration::ZERO).await;
        assert!(reply.expect("the operation starts").last().is_some_and(|last| last.is_running));
        for message in ["a", "b", "c"] {
            steps.send(Ok(progress(message))).await.expect("the operation still runs");
        }
        let until = environment.clock.elapsed() + LONG;
        for (table, expected) in [("t", Some(Code::FailedPrecondition)), ("other", None)] {
            let outcome = running.run(&environment, table.to_owned(), stream::empty().boxed(), until).await;
            assert_eq!(outcome.err().map(|status| status.code()), expected);
        }
    }
}
