use super::*;
use http_body_util::BodyExt;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};

const KEEP_ALIVE: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";

fn head(path: &str, headers: &str) -> String {
    format!("POST {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{headers}\r\n")
}

fn upload(declared: usize, sent: usize) -> String {
    head("/read", &format!("Content-Length: {declared}\r\n")) + "x".repeat(sent).as_str()
}

#[tokio::test]
async fn pipelined_request_keeps_the_spelling_of_its_header_names() {
    let input = format!("PUT /read HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nab{}", head("/", "x-API: 1\r\n"));
    Fixture::start(settings()).await.expect(&input, r#"["Host", "Connection", "x-API"]"#).await;
}

#[tokio::test]
async fn forwarded_headers_are_accepted_only_from_trusted_proxies() {
    let input = head("/", "X-Forwarded-For: forged, 192.0.2.1, 127.0.0.9\r\nX-Forwarded-Proto: https\r\n");
    Fixture::start(settings()).await.expect(&input, "127.0.0.1 false").await;
    let Ok(HostPattern::Range(range)) = "127.0.0.0/8".parse::<HostPattern>() else { panic!("expected a range") };
    let fixture = Fixture::start(Settings { trusted_proxies: vec![range], ..settings() }).await;
    fixture.expect(&input, "192.0.2.1 true").await;
    fixture.expect(&head("/", "X-Forwarded-For: unknown\r\n"), "HTTP/1.1 400").await;
}

#[tokio::test]
async fn bad_head_or_handler_panic_gets_an_error_status() {
    let fixture = Fixture::start(settings()).await;
    fixture.expect(&head("/", &format!("X: {}\r\n", "x".repeat(10_240))), "HTTP/1.1 431").await;
    fixture.expect(&head("/", "Host: b\r\n"), "HTTP/1.1 400").await;
    fixture.expect(&head("/panic", ""), "HTTP/1.1 500").await;
}

#[tokio::test]
async fn read_fails_if_the_body_is_too_large_or_late() {
    let fixture = Fixture::start(settings()).await;
    fixture.expect(&upload(200_000, 200_000), "TooLarge").await;
    let chunked = head("/read", "Transfer-Encoding: chunked\r\n");
    fixture.expect(&format!("{chunked}20000\r\n{}\r\n0\r\n\r\n", "x".repeat(0x20000)), "TooLarge").await;
    let fixture = Fixture::start(Settings { body_timeout: Duration::ZERO, ..settings() }).await;
    fixture.expect(&upload(2, 1), "Timeout").await;
}

#[tokio::test]
async fn budget_counts_received_bytes_and_not_declared_lengths() {
    let fixture = Fixture::start(Settings { body_bytes_max: 100_000, ..settings() }).await;
    let _declared = fixture.begin(&upload(100_000, 1)).await;
    fixture.expect(&upload(100_000, 100_000), "Ok(100000)").await;
    let _all = fixture.server.budget.reserve(100_000).unwrap();
    fixture.expect(&upload(50_000, 50_000), "OverBudget").await;
    fixture.expect(&head("/large", ""), "HTTP/1.1 503").await;
    fixture.expect(&upload(100, 100), "Ok(100)").await;
}

#[tokio::test]
async fn status_503_counts_as_rejected_only_if_the_request_lacked_memory() {
    let fixture = Fixture::start(Settings { body_bytes_max: 0, ..settings() }).await;
    let over_budget = upload(50_000, 50_000).replace("/read", "/unavailable");
    for (input, total) in [(over_budget, 1), (head("/unavailable", ""), 1), (head("/large", ""), 2)] {
        fixture.expect(&input, "HTTP/1.1 503").await;
        assert_eq!(fixture.server.metrics.rejected_requests.get(), total);
    }
}

#[tokio::test]
async fn connection_at_the_limit_evicts_the_longest_idle_one_and_no_busy_one() {
    for idle_input in [KEEP_ALIVE.to_owned(), upload(2, 0)] {
        let fixture = Fixture::start(Settings { connections_max: 3, ..settings() }).await;
        let busy = fixture.begin(&head("/wait", "")).await;
        let oldest = fixture.begin(&idle_input).await;
        let mut newer = fixture.begin(KEEP_ALIVE).await;
        fixture.expect(&head("/", ""), "HTTP/1.1 200").await;
        read_to_end(oldest).await;
        newer.write_all(upload(1, 1).as_bytes()).await.unwrap();
        assert!(read_to_end(newer).await.ends_with("Ok(1)"));
        fixture.handler.resume.notify_one();
        assert!(read_to_end(busy).await.ends_with("resumed"));
    }
}

#[tokio::test]
async fn deadlines_close_silent_and_idle_clients_and_slow_readers() {
    let fixture = Fixture::start(settings()).await;
    let _clients =
        [fixture.open("GE").await, fixture.begin(KEEP_ALIVE).await, fixture.begin(&head("/large", "")).await];
    let server = &fixture.server;
    assert_eq!(server.metrics.body_bytes.get(), LARGE_BYTES as i64);
    server.connections.lock().expire(server.now() + 2 * MINUTE, false);
    eventually(|| server.metrics.connections.get() == 0).await;
    assert_eq!(server.metrics.body_bytes.get(), 0);
}

#[tokio::test]
async fn shutdown_closes_idle_connections_and_finishes_requests() {
    let fixture = Fixture::start(settings()).await;
    let (idle, busy) = (fixture.begin(KEEP_ALIVE).await, fixture.begin(&head("/wait", "")).await);
    fixture.shutdown.cancel();
    read_to_end(idle).await;
    assert!(!fixture.serving.is_finished());
    fixture.handler.resume.notify_one();
    assert!(read_to_end(busy).await.ends_with("resumed"));
    fixture.serving.await.unwrap();
}

#[tokio::test]
async fn http2_request_has_a_host_and_one_cookie_header_and_counts_against_the_limit() {
    let (tls, mut config) = certificate();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let fixture =
        Fixture::start(Settings { tls: Some(Arc::new(tls.acceptor())), connections_max: 1, ..settings() }).await;
    let dialer = Dialer::new(Arc::new(move || Ok(config.clone())));
    let stream = TokioIo::new(dialer.handshake("localhost", fixture.open("").await).await.unwrap());
    let (mut sender, connection) = http2::handshake::<_, _, Body>(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::get("https://a/").header("cookie", "a=1").header("cookie", "b=2");
    let response = sender.send_request(request.body(Body::default()).unwrap()).await.unwrap();
    let text = String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap();
    for expected in ["[] 127.0.0.1 true", r#""host": "a""#, "a=1; b=2"] {
        assert!(text.contains(expected), "{text}");
    }
    let _busy = sender.send_request(get("https://a/wait"));
    eventually(|| fixture.server.metrics.requests.get() == 2).await;
    assert_eq!(sender.send_request(get("https://a/")).await.unwrap().status(), 503);
}

#[tokio::test]
async fn response_with_oversized_headers_becomes_502() {
    Fixture::start(settings()).await.expect(&head("/header", ""), "HTTP/1.1 502").await;
}
