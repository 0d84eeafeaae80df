use super::*;
use crate::lane::Lane;
use futures::future::join_all;

#[tokio::test(flavor = "multi_thread")]
async fn calls_succeed_in_both_directions_and_to_self() {
    let (one, two) = pair(Spec::node(1), Spec::node(2)).await;
    for service in [Service::Raft, Service::Forward, Service::Snapshot] {
        for (from, to) in [(&one, 2), (&two, 1), (&one, 1)] {
            for body in [Bytes::new(), Bytes::from_static(b"hello"), Bytes::from(vec![7; 5 << 20])] {
                let answer = from.network.call(NodeId(to), service, body.clone(), LONG_TIMEOUT).await;
                assert!(answer == Ok(body), "the {service:?} call to node {to} should echo the body");
            }
        }
    }
}

/// Runs on one thread, so that nothing is sent while the calls are started and batching does not depend on the
/// machine's load.
#[tokio::test]
async fn concurrent_calls_are_batched() {
    let (one, two) = pair(Spec::node(1), Spec::node(2)).await;
    let calls = (0..10_000).map(|number| {
        let (one, body) = (&one, format!("message {number}"));
        async move { one.call(2, &body).await == Ok(Bytes::from(body)) }
    });
    assert!(join_all(calls).await.into_iter().all(|right| right));
    let metrics = one.network.local.metrics.lane(Lane::Forward);
    assert_eq!((metrics.sent_frames.get(), metrics.received_frames.get(), metrics.calls.get()), (10_000, 10_000, 0));
    assert!(metrics.sent_batches.get() < 200, "too many batches: {}", metrics.sent_batches.get());
    assert_eq!(two.network.local.metrics.lane(Lane::Forward).sent_frames.get(), 10_000);
}

/// Runs on one thread, so that the three requests arrive in one batch.
#[tokio::test]
async fn request_is_answered_although_others_of_its_batch_panic_or_wait() {
    struct FaultyHandler;
    impl Handler for FaultyHandler {
        fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
            Box::pin(async move {
                assert_ne!(body, "panic", "deliberate panic to test that it is contained");
                if body == "wait" {
                    std::future::pending::<()>().await;
                }
                Ok(body)
            })
        }
    }
    let (one, two) = pair(Spec::node(1), Spec::node(2)).await;
    two.network.serve(Service::Forward, Arc::new(FaultyHandler));
    tokio::select! {
        biased;
        answer = one.call(2, "panic") => panic!("the panicking handler should not respond: {answer:?}"),
        answer = one.call(2, "wait") => panic!("the waiting handler should not respond: {answer:?}"),
        answer = one.call(2, "echo") => assert_eq!(answer, Ok(Bytes::from("echo"))),
    }
}

/// Runs on one thread, so that the requests arrive in one batch.
#[tokio::test]
async fn batch_with_more_requests_than_the_handler_limit_is_answered() {
    let limits = Limits { handlers_max: 3, ..Limits::default() };
    let (one, _two) = pair(Spec::node(1), Spec { limits, ..Spec::node(2) }).await;
    let answers = join_all((0..10).map(|_| one.call(2, "hello"))).await;
    assert_eq!(answers, vec![Ok(Bytes::from("hello")); 10]);
}

#[tokio::test(flavor = "multi_thread")]
async fn call_fails_on_missing_handler_handler_error_oversized_body_or_unknown_address() {
    struct RefusingHandler;
    impl Handler for RefusingHandler {
        fn handle(&self, from: NodeId, _body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
            Box::pin(async move { Err(format!("not for node {from}")) })
        }
    }
    let limits = Limits { body_bytes_max: 1000, ..Limits::default() };
    let (one, two) = pair(Spec { limits, ..Spec::node(1) }, Spec::node(2)).await;
    let check = async |from: &Node, to: u64, service, bytes, reason: &str| {
        let answer = from.network.call(NodeId(to), service, Bytes::from(vec![0; bytes]), LONG_TIMEOUT).await;
        assert_eq!(answer, Err(NetworkError::Refused(NodeId(to), reason.to_owned())));
    };
    check(&one, 2, Service::Catalog, 1, "no handler is registered for the Catalog service yet").await;
    check(&one, 1, Service::Catalog, 1, "no handler is registered for the Catalog service yet").await;
    two.network.serve(Service::Catalog, Arc::new(RefusingHandler));
    check(&one, 2, Service::Catalog, 1, "not for node 1").await;
    check(&one, 2, Service::Forward, 1001, "the message has 1001 bytes, which exceeds the limit of 1000").await;
    check(&two, 1, Service::Forward, 1001, "the response has 1001 bytes, which exceeds the limit of 1000").await;
    assert_eq!(one.unreachable(9).await, "the node's address is unknown");
}

#[tokio::test(flavor = "multi_thread")]
async fn call_beyond_the_pending_call_limit_fails_as_overloaded() {
    let limits = Limits { calls_max: 4, ..Limits::default() };
    let (one, two) = pair(Spec { limits, ..Spec::node(1) }, Spec::node(2)).await;
    let gate = Gate::closed();
    two.network.serve(Service::Forward, gate.clone());
    let waiting = join_all((0..4).map(|_| one.call(2, "wait")));
    let beyond = async {
        eventually("all four handlers to start", async || gate.started() == 4).await;
        assert_eq!(one.call(2, "one more").await, Err(NetworkError::Overloaded(NodeId(2))));
        let raft = one.network.call(NodeId(2), Service::Raft, Bytes::new(), LONG_TIMEOUT).await;
        assert_eq!(raft, Ok(Bytes::new()), "each lane should have its own limit");
        gate.open();
    };
    let (answers, ()) = tokio::join!(waiting, beyond);
    assert!(answers.into_iter().all(|answer| answer.is_ok()));
    assert!(one.call(2, "room again").await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn call_beyond_the_queue_byte_limit_fails_as_overloaded() {
    let limits = Limits { queue_bytes_max: 1000, ..Limits::default() };
    let one = Spec { limits, ..Spec::node(1) }.start().await;
    // This listener never responds, so all requests stay in the send queue.
    let mute = TcpListener::bind("127.0.0.1:0").await.expect("a local port should be free");
    one.network
        .register_peer(NodeId(2), &mute.local_addr().expect("the listener should have a local address").to_string());
    let large = "x".repeat(1001);
    let first = one.call_for(2, &large, SHORT_TIMEOUT);
    let second = async { one.call_for(2, "y", SHORT_TIMEOUT).await };
    let (first, second) = tokio::join!(biased; first, second);
    assert_eq!(
        first,
        Err(NetworkError::TimedOut(NodeId(2))),
        "an empty queue should accept a body above the byte limit"
    );
    assert_eq!(second, Err(NetworkError::Overloaded(NodeId(2))));
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_expires_in_the_queue_is_not_handled() {
    let limits = Limits { handlers_max: 1, ..Limits::default() };
    let (one, two) = pair(Spec::node(1), Spec { limits, ..Spec::node(2) }).await;
    let gate = Gate::closed();
    two.network.serve(Service::Forward, gate.clone());
    let first = one.call(2, "first");
    let others = async {
        eventually("the first handler to start", async || gate.started() == 1).await;
        assert_eq!(one.call_for(2, "second", SHORT_TIMEOUT).await, Err(NetworkError::TimedOut(NodeId(2))));
        // The receiver measures the timeout from the request's arrival, so its deadline is slightly later than the
        // caller's.
        let over = std::time::Instant::now() + SHORT_TIMEOUT;
        eventually("the receiver's deadline to pass", async || std::time::Instant::now() > over).await;
        gate.open();
    };
    let (first, ()) = tokio::join!(first, others);
    assert!(first.is_ok());
    assert!(one.call(2, "third").await.is_ok());
    assert_eq!(gate.started(), 2, "the second request should not be handled after its caller timed out");
    assert_eq!(one.network.local.metrics.lane(Lane::Forward).timeouts.get(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn call_to_self_times_out_without_cancelling_the_handler() {
    let one = Spec::node(1).start().await;
    let gate = Gate::closed();
    one.network.serve(Service::Forward, gate.clone());
    assert_eq!(one.call_for(1, "wait", SHORT_TIMEOUT).await, Err(NetworkError::TimedOut(NodeId(1))));
    assert_eq!(gate.started(), 1);
    gate.open();
    assert!(one.call(1, "again").await.is_ok());
}
