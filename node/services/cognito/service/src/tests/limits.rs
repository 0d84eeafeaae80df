use super::{Source::*, *};
use futures::future::join_all;
use stator_testkit::simulate;
use stator_testkit_cluster::Fault;
use std::time::Duration;

const ADMITTED: &str = "UserNotFoundException";

/// Sends sign-ins, given as address and client, while the partitions do not respond. Returns which are admitted.
async fn admitted_at_once(fixture: &Fixture, requests: impl Iterator<Item = (String, &str)>) -> Vec<bool> {
    fixture.cluster.fault.send_replace(Fault::Wait);
    let calls = requests.enumerate().map(|(number, (address, client))| async move {
        tokio::time::sleep(Duration::from_millis(number as u64)).await;
        let error = fixture.call_from(Public(&address), "InitiateAuth", sign_in(client, "a")).await.unwrap_err();
        assert!(error.starts_with(ADMITTED) || error.starts_with("TooManyRequestsException"), "{error}");
        error.starts_with(ADMITTED)
    });
    let resume = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        fixture.cluster.fault.send_replace(Fault::None);
    };
    futures::join!(join_all(calls), resume).0
}

#[test]
fn flood_of_one_pool_from_many_addresses_leaves_room_for_other_pools() {
    simulate(1, async {
        let fixture = Fixture::new();
        fixture.add_pool("flooded");
        fixture.add_pool("other");
        let flood = (0..200).map(|number| (format!("192.0.2.{number}"), "flooded"));
        let others = (0..20).map(|_| ("198.51.100.1".to_owned(), "other"));
        let admitted = admitted_at_once(&fixture, flood.chain(others)).await;
        assert_eq!(admitted, [vec![true; 48], vec![false; 152], vec![true; 20]].concat());
        assert_eq!(fixture.cognito.unsigned_requests.used(), 0);
    });
}

#[test]
fn flood_from_one_address_leaves_room_in_its_pool() {
    simulate(1, async {
        let fixture = Fixture::new();
        fixture.add_pool("shop");
        let addresses = (0..100).map(|number| format!("2001:db8::{number}")).chain(["2001:db8:1::1".to_owned()]);
        let admitted = admitted_at_once(&fixture, addresses.map(|address| (address, "shop"))).await;
        assert_eq!(admitted, [vec![true; 24], vec![false; 76], vec![true]].concat());
    });
}

#[test]
fn burst_from_one_address_is_throttled_on_both_ports_and_spares_other_addresses() {
    simulate(1, async {
        let fixture = Fixture::new();
        let call = async |source| fixture.call_from(source, "GetUser", json!({"AccessToken": "wrong"})).await;
        for _ in 0..250 {
            assert_fails(call(Public("2001:db8::1")).await, "NotAuthorizedException");
            assert_fails(call(ApiPort("127.0.0.1")).await, "NotAuthorizedException");
        }
        for source in [Public("2001:db8::2"), ApiPort("2001:db8::3")] {
            assert_fails(call(source).await, "TooManyRequestsException");
            let keys = Request::get("/r_0123456789ab/.well-known/jwks.json").header("host", "localhost");
            assert_eq!(fixture.send(source, keys.body(String::new()).unwrap()).await.status(), 429);
        }
        for source in [Public("2001:db8:1::1"), ApiPort("127.0.0.1")] {
            assert_fails(call(source).await, "NotAuthorizedException");
        }
    });
}
