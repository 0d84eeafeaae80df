use super::*;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, timeout},
};

const WAIT: Duration = Duration::from_secs(20);
const SHORT: Duration = Duration::from_millis(150);

/// Starts a TCP echo server and returns its address.
async fn echo() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = stream.split();
                let _ = tokio::io::copy(&mut from, &mut to).await;
            });
        }
    });
    address
}

async fn connect_through_proxy() -> (Links, Proxy, TcpStream) {
    let links = Links::new(1);
    let proxy = links.listen(Callers::Clients, 0, echo().await).await.expect("loopback");
    let stream = TcpStream::connect(proxy.address).await.expect("the proxy accepts connections");
    (links, proxy, stream)
}

async fn round_trip(stream: &mut TcpStream) {
    stream.write_all(b"x").await.expect("connected");
    timeout(WAIT, stream.read_exact(&mut [0]))
        .await
        .expect("the echo arrives before the timeout")
        .expect("the echo can be read");
}

fn rule(pair: Pair, rule: Rule) -> BTreeMap<Pair, Rule> {
    BTreeMap::from([(pair, rule)])
}

const TO_NODE: Pair = (Endpoint::Clients, Endpoint::Node(0));
const TO_CLIENTS: Pair = (Endpoint::Node(0), Endpoint::Clients);

#[tokio::test]
async fn proxy_buffers_bytes_while_either_direction_is_blocked_and_then_delivers_them() {
    let (links, _proxy, mut stream) = connect_through_proxy().await;
    for pair in [TO_NODE, TO_CLIENTS] {
        round_trip(&mut stream).await;
        links.set_rules(rule(pair, Rule { blocked: true, ..Rule::default() }));
        stream.write_all(b"y").await.expect("connected");
        assert!(
            timeout(SHORT, stream.read_exact(&mut [0])).await.is_err(),
            "no echo should arrive while traffic is blocked"
        );
        links.heal();
        timeout(WAIT, stream.read_exact(&mut [0]))
            .await
            .expect("the echo arrives before the timeout")
            .expect("blocked bytes are delivered after healing");
        assert_eq!(links.take_stats().held_bytes, 1);
    }
}

#[tokio::test]
async fn proxy_forwards_while_the_runtime_of_its_caller_is_blocked() {
    use std::io::{Read, Write};
    let target = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback");
    let address = target.local_addr().expect("bound").to_string();
    let proxy = Links::new(1).listen(Callers::Clients, 0, address).await.expect("loopback");
    std::thread::spawn(move || target.accept().and_then(|(mut stream, _)| stream.write_all(b"x")));
    let mut stream = std::net::TcpStream::connect(proxy.address).expect("the proxy listens");
    stream.set_read_timeout(Some(WAIT)).expect("the timeout is not zero");
    stream.read_exact(&mut [0]).expect("the byte arrives without an await");
}

#[tokio::test]
async fn proxy_applies_the_rules_for_external_traffic_to_a_connection_from_an_unknown_process() {
    let links = Links::new(1);
    let proxy = links.listen(Callers::Nodes, 0, echo().await).await.expect("loopback");
    let mut stream = TcpStream::connect(proxy.address).await.expect("the proxy accepts connections");
    round_trip(&mut stream).await;
    links.set_rules(rule((Endpoint::External, Endpoint::Node(0)), Rule { blocked: true, ..Rule::default() }));
    stream.write_all(b"y").await.expect("connected");
    assert!(
        timeout(SHORT, stream.read_exact(&mut [0])).await.is_err(),
        "no echo should arrive while traffic is blocked"
    );
}

#[tokio::test]
async fn connection_opened_during_a_network_partition_works_after_healing() {
    let (links, proxy, mut early) = connect_through_proxy().await;
    // Establish the first connection before blocking traffic, so that only the second one counts as blocked.
    round_trip(&mut early).await;
    links.set_rules(rule(TO_CLIENTS, Rule { blocked: true, ..Rule::default() }));
    let mut late = TcpStream::connect(proxy.address).await.expect("the proxy accepts connections");
    late.write_all(b"z").await.expect("accepted");
    assert!(timeout(SHORT, late.read_exact(&mut [0])).await.is_err(), "no echo should arrive while traffic is blocked");
    links.heal();
    timeout(WAIT, late.read_exact(&mut [0]))
        .await
        .expect("the echo arrives before the timeout")
        .expect("the echo can be read");
    assert_eq!(links.take_stats().blocked_connections, 1);
}

#[tokio::test]
async fn delay_and_loss_rules_slow_down_traffic() {
    let (links, _proxy, mut stream) = connect_through_proxy().await;
    let cases =
        [Rule { delay: Duration::from_millis(80), ..Rule::default() }, Rule { lost_per_mille: 900, ..Rule::default() }];
    for case in cases {
        links.set_rules(rule(TO_NODE, case));
        let start = Instant::now();
        for _ in 0..3 {
            links.set_rules(rule(TO_NODE, case));
            stream.write_all(b"x").await.expect("connected");
            if case.lost_per_mille == 0 {
                timeout(WAIT, stream.read_exact(&mut [0]))
                    .await
                    .expect("the echo arrives before the timeout")
                    .expect("the echo can be read");
            }
        }
        assert!(case.lost_per_mille > 0 || start.elapsed() >= Duration::from_millis(240));
    }
    tokio::time::sleep(SHORT).await;
    let effect = links.take_stats();
    assert!(effect.delayed_chunks >= 3 && effect.lost_chunks >= 1, "{effect:?}");
}

#[tokio::test]
async fn connections_of_one_link_share_its_bandwidth() {
    let (links, proxy, first) = connect_through_proxy().await;
    let second = TcpStream::connect(proxy.address).await.expect("the proxy accepts connections");
    let bandwidth = Some(Bandwidth { link: 0, bits_per_second: 800_000 });
    links.set_rules(rule(TO_NODE, Rule { bandwidth, ..Rule::default() }));
    let (start, mut streams, mut bytes) = (Instant::now(), [first, second], [0; 10_000]);
    for stream in &mut streams {
        stream.write_all(&bytes).await.expect("connected");
    }
    for stream in &mut streams {
        timeout(WAIT, stream.read_exact(&mut bytes)).await.expect("the echo arrives").expect("connected");
    }
    assert!(start.elapsed() >= Duration::from_millis(200));
}

#[tokio::test]
async fn close_of_a_connection_reaches_the_peer_only_after_healing() {
    let (links, _proxy, mut stream) = connect_through_proxy().await;
    round_trip(&mut stream).await;
    links.set_rules(rule(TO_NODE, Rule { blocked: true, ..Rule::default() }));
    stream.shutdown().await.expect("connected");
    assert!(timeout(SHORT, stream.read(&mut [0])).await.is_err(), "the connection should stay open");
    links.heal();
    assert_eq!(timeout(WAIT, stream.read(&mut [0])).await.expect("the proxy closes it").ok(), Some(0));
}
