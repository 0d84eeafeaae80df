//! Piggybacks a new commit position on the next log entry to a follower, if an entry is expected soon.
//!
//! openraft sends each new commit position immediately, in a separate message if there is no entry to carry it. Under
//! load these commit-only messages are half of the traffic between replicas, and each costs as much as a message with
//! an entry. This module therefore delays a commit-only message, for a time based on the interval between the last two
//! entries. If entries are rare, there is no delay.
//!
//! Guarantees: a commit position is delayed by at most [`WAIT_MAX`], no other message is delayed, and order is
//! preserved. A dropped request is covered by the response to the request that replaced it.

use futures::{Stream, StreamExt, stream};
use stator_environment::Environment;
use std::{sync::Arc, time::Duration};

/// Maximum time that a commit-only message is delayed while it waits for the next entry.
const WAIT_MAX: Duration = Duration::from_millis(20);

/// An append request from the leader to a follower.
pub(crate) trait Append {
    fn has_entries(&self) -> bool;
}

struct Coalescer<S> {
    requests: S,
    environment: Arc<Environment>,
    /// Send time of the last request with entries, and the interval since the one before it.
    last: Option<(Duration, Duration)>,
}

/// Filters a stream of append requests: drops each request that carries only a commit index if the next request makes
/// it redundant.
pub(crate) fn coalesce<S>(requests: S, environment: Arc<Environment>) -> impl Stream<Item = S::Item> + Send + 'static
where
    S: Stream<Item: Append + Send> + Unpin + Send + 'static,
{
    // Fuse the stream, because it may end while a commit position is delayed and is polled again afterwards.
    let coalescer = Coalescer { requests: requests.fuse(), environment, last: None };
    stream::unfold(coalescer, |mut coalescer| async move { Some((coalescer.next().await?, coalescer)) })
}

impl<S: Stream<Item: Append> + Unpin> Coalescer<S> {
    async fn next(&mut self) -> Option<S::Item> {
        let mut request = self.requests.next().await?;
        if !request.has_entries()
            && let Some(wait) = self.wait()
            && let Some(Some(later)) = self.environment.timeout(wait, self.requests.next()).await
        {
            request = later;
        }
        if request.has_entries() {
            let now = self.environment.clock.elapsed();
            let interval = self.last.map_or(Duration::MAX, |(last, _)| now.saturating_sub(last));
            self.last = Some((now, interval));
        }
        Some(request)
    }

    /// Returns how long to wait for a log entry on which to piggyback the commit index, or `None` if the commit index
    /// should be sent immediately.
    fn wait(&self) -> Option<Duration> {
        let (_, interval) = self.last?;
        (interval <= WAIT_MAX / 2).then(|| 2 * interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_testkit::{TestClock, environment};
    use tokio::{sync::mpsc, time::Instant};

    const MS: Duration = Duration::from_millis(1);

    #[derive(Debug, PartialEq, Eq)]
    enum TestRequest {
        Entry,
        Commit(u32),
    }

    impl Append for TestRequest {
        fn has_entries(&self) -> bool {
            *self == TestRequest::Entry
        }
    }

    /// Feeds timed requests through `coalesce` and returns the requests that come out, with their send times. Times are
    /// in milliseconds.
    async fn sent(input: Vec<(u64, TestRequest)>) -> Vec<(u64, TestRequest)> {
        let start = Instant::now();
        let (sender, receiver) = mpsc::channel(1);
        let requests = Box::pin(stream::unfold(receiver, |mut requests: mpsc::Receiver<TestRequest>| async move {
            Some((requests.recv().await?, requests))
        }));
        let source = tokio::spawn(async move {
            for (at, request) in input {
                tokio::time::sleep_until(start + MS * at as u32).await;
                sender.send(request).await.expect("the receiver should be alive");
            }
        });
        let environment = environment(TestClock::starting_at(0, Duration::ZERO));
        let output = Box::pin(coalesce(requests, Arc::new(environment)));
        let collected = output.map(|request| (start.elapsed().as_millis() as u64, request)).collect().await;
        source.await.expect("the sender task should finish");
        collected
    }

    fn entry(at: u64) -> (u64, TestRequest) {
        (at, TestRequest::Entry)
    }

    fn commit(at: u64, number: u32) -> (u64, TestRequest) {
        (at, TestRequest::Commit(number))
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_piggybacked_on_a_log_entry_that_follows_soon() {
        let input = vec![entry(0), entry(5), entry(10), commit(11, 1), entry(14), commit(15, 2), entry(19)];
        assert_eq!(sent(input).await, [entry(0), entry(5), entry(10), entry(14), entry(19)]);
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_sent_alone_when_no_log_entry_follows() {
        let late = vec![entry(0), entry(5), commit(6, 1), entry(90)];
        assert_eq!(sent(late).await, [entry(0), entry(5), commit(16, 1), entry(90)]);
        let none = vec![entry(0), entry(5), commit(6, 1)];
        assert_eq!(
            sent(none).await,
            [entry(0), entry(5), commit(6, 1)],
            "the commit should be sent immediately when the stream ends"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn newer_commit_index_replaces_the_delayed_one_and_is_sent_immediately() {
        let input = vec![entry(0), entry(5), commit(6, 1), commit(8, 2)];
        assert_eq!(sent(input).await, [entry(0), entry(5), commit(8, 2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn leader_sends_the_commit_index_immediately_if_writes_are_infrequent() {
        let input = vec![commit(0, 1), entry(1), commit(2, 2), entry(50), commit(51, 3)];
        assert_eq!(sent(input).await, [commit(0, 1), entry(1), commit(2, 2), entry(50), commit(51, 3)]);
    }
}
