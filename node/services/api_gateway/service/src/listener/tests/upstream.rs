use super::*;
use http_body_util::BodyExt;
use stator_oidc::Fetcher;

fn client(hosts: &str, own_ports: Vec<u16>, tls: Option<ClientConfig>) -> Upstream {
    let allowed_hosts = AllowedHosts(hosts.split_whitespace().map(|host| host.parse().unwrap()).collect());
    let load_tls = Arc::new(move || tls.clone().ok_or_else(|| "the test has no roots".to_owned()));
    Upstream::new(Environment::system(), UpstreamSettings { allowed_hosts, own_ports, connections_max: 1, load_tls })
}

#[tokio::test]
async fn send_to_an_unlisted_link_local_or_own_address_is_refused() {
    for (hosts, url) in [
        ("", "http://127.0.0.1:1"),
        ("*", "http://localhost:1"),
        ("127.0.0.1", "http://user@127.0.0.1:1"),
        ("127.0.0.1", "ftp://127.0.0.1:1"),
        ("0.0.0.0/0", "http://0.0.0.0:1"),
        ("0.0.0.0/0", "http://169.254.0.1"),
        ("0.0.0.0/0", "http://[::ffff:127.0.0.2]:2"),
        ("::/0", "http://[fe80::1]"),
        ("localhost 127.0.0.1", "http://localhost:2"),
    ] {
        let error = client(hosts, vec![2], None).send(get(url), MINUTE).await.err();
        assert!(matches!(error, Some(UpstreamError::NotAllowed(_))), "{url}: {error:?}");
    }
}

#[tokio::test]
async fn send_streams_in_both_directions_and_holds_its_connection() {
    let (fixture, upstream) = (Fixture::start(settings()).await, client("127.0.0.1", Vec::new(), None));
    let url = format!("http://{}/echo", fixture.address);
    let (sender, chunks) = futures::channel::mpsc::unbounded();
    let request = http::Request::post(&url).body(Body::from_stream(chunks)).unwrap();
    let mut body = upstream.send(request, MINUTE).await.unwrap().into_body();
    for text in ["a", "b"] {
        sender.unbounded_send(Ok(Bytes::from(text))).unwrap();
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), text);
    }
    assert_eq!(upstream.send(get(&url), MINUTE).await.err(), Some(UpstreamError::Overloaded));
    drop(sender);
    assert!(body.frame().await.is_none());
}

#[tokio::test]
async fn request_on_a_reused_connection_that_closes_is_not_repeated() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let serving = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        for response in ["HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx", ""] {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            assert!(head.starts_with(b"GET / HTTP/1.1"));
            stream.write_all(response.as_bytes()).await.unwrap();
        }
        listener.into_std().unwrap()
    });
    let upstream = client("127.0.0.1", Vec::new(), None);
    upstream.send(get(&url), MINUTE).await.unwrap().into_body().collect().await.unwrap();
    tokio::task::yield_now().await;
    assert!(matches!(upstream.send(get(&url), MINUTE).await, Err(UpstreamError::Failed(_))));
    assert!(serving.await.unwrap().accept().is_err());
}

#[tokio::test]
async fn send_over_https_verifies_the_name_and_times_out_without_a_response() {
    let (tls, config) = certificate();
    let fixture = Fixture::start(Settings { tls: Some(Arc::new(tls.acceptor())), ..settings() }).await;
    let (upstream, port) = (client("localhost 127.0.0.1", Vec::new(), Some(config)), fixture.address.port());
    let response = upstream.send(get(&format!("https://localhost:{port}?a=b")), MINUTE).await.unwrap();
    assert!(response.into_body().collect().await.unwrap().to_bytes().starts_with(b"/?a=b "));
    let wrong_name = upstream.send(get(&format!("https://127.0.0.1:{port}")), MINUTE).await;
    assert!(matches!(wrong_name, Err(UpstreamError::Failed(_))));
    let late = upstream.send(get(&format!("https://localhost:{port}/wait")), Duration::ZERO).await;
    assert_eq!(late.err(), Some(UpstreamError::Timeout));
}

#[tokio::test]
async fn key_fetch_over_plain_http_is_refused() {
    let upstream = client("127.0.0.1", Vec::new(), None);
    assert!(upstream.get("http://127.0.0.1:1".parse().unwrap(), 1).await.unwrap_err().contains("https://"));
}
