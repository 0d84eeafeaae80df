//! Tests of the quotas on the lists of attribute names that DAX clients register, and of clearing these lists.

use super::*;
use stator_catalog::{AcceleratorChange, Secret, SystemTable};

/// Registers a DAX attribute list that holds a single attribute name. On failure, returns the error reply as text.
async fn define(client: &mut Client, name: &str) -> Result<(), String> {
    let mut request = b"\x01\x3a\x49\x59\x27\xbb\x81".to_vec();
    write_text(name, &mut request);
    let reply = client.ask(&request).await;
    assert!(reply.starts_with(b"\x80") || reply.starts_with(NOT_VALID), "{reply:02x?}");
    if reply.starts_with(b"\x80") { Ok(()) } else { Err(String::from_utf8_lossy(&reply).into_owned()) }
}

async fn is_stored(client: &mut Client, name: &str) -> bool {
    let mut request = b"\x01\x1a\x27\xf9\xbd\x71".to_vec();
    write_head(Head::Unsigned(attribute_list_id(&[name], 0)), &mut request);
    client.ask(&request).await.starts_with(b"\x80")
}

#[track_caller]
fn assert_refused(outcome: Result<(), String>, expected: &str) {
    assert!(outcome.as_ref().is_err_and(|text| text.contains(expected)), "{outcome:?}");
}

/// Creates a non-root access key and connects with it.
async fn user(accelerator: &DaxServer, id: &str) -> Client {
    let secret = Secret(SECRET.into());
    let key = Change::CreateAccessKey { id: id.into(), secret, description: String::new(), is_root: false };
    change(&accelerator.edge, key).await;
    let mut client = accelerator.connect().await;
    client.send(&authorization(id, SECRET, SystemClock.wall_ms())).await;
    client
}

#[tokio::test]
async fn dax_attribute_name_list_over_64_kib_is_rejected_and_not_stored() {
    let accelerator = DaxServer::start(no_auth()).await;
    let mut client = accelerator.connect().await;
    let name = "a".repeat(65_530);
    assert_refused(define(&mut client, &name).await, "the accelerator allows 65536");
    assert!(!is_stored(&mut client, &name).await);
    assert_eq!(define(&mut client, &name[..65_000]).await, Ok(()));
}

#[tokio::test]
async fn new_dax_attribute_name_list_is_rejected_when_the_cluster_quota_is_exhausted() {
    let few_lists = ListLimits { lists_max: 2, ..ListLimits::default() };
    for limits in [few_lists, ListLimits { bytes_max: 2_500, ..ListLimits::default() }] {
        let accelerator = DaxServer::with_limits(no_auth(), limits).await;
        let mut client = accelerator.connect().await;
        let [a, b, c] = ["a", "b", "c"].map(|letter| letter.repeat(1_000));
        assert_eq!([define(&mut client, &a).await, define(&mut client, &b).await], [Ok(()), Ok(())]);
        assert_refused(define(&mut client, &c).await, "The cluster has reached its limit");
        assert_eq!(define(&mut client, &a).await, Ok(()));
    }
}

#[tokio::test]
async fn exhausted_quota_of_one_access_key_does_not_affect_other_keys() {
    let few_lists = ListLimits { lists_max: 11, ..ListLimits::default() };
    for limits in [few_lists, ListLimits { bytes_max: 10_000, ..ListLimits::default() }] {
        let accelerator = DaxServer::with_limits(Settings::default(), limits).await;
        let (mut first, mut second) = (user(&accelerator, "AKIDFIRST").await, user(&accelerator, "AKIDSECOND").await);
        let [a, b, c, d, e, f] = ["a", "b", "c", "d", "e", "f"].map(|letter| letter.repeat(1_000));
        assert_eq!([define(&mut first, &a).await, define(&mut first, &b).await], [Ok(()), Ok(())]);
        assert_refused(define(&mut first, &c).await, "user/AKIDFIRST has reached its limit");
        assert_eq!(define(&mut second, &c).await, Ok(()));
        assert_eq!(define(&mut first, &c).await, Ok(()), "an existing list should not count towards the quota");
        let mut root = accelerator.connect().await;
        root.send(&signed()).await;
        for name in [d, e, f] {
            assert_eq!(define(&mut root, &name).await, Ok(()), "the root key should have no per-caller quota");
        }
    }
}

#[tokio::test]
async fn clearing_dax_attribute_name_lists_deletes_all_of_them_and_resets_the_quotas() {
    let accelerator =
        DaxServer::with_limits(Settings::default(), ListLimits { lists_max: 4, ..ListLimits::default() }).await;
    let mut client = user(&accelerator, "AKIDFIRST").await;
    assert_eq!(define(&mut client, "a").await, Ok(()));
    assert_refused(define(&mut client, "b").await, "clear-attribute-lists");
    let table = accelerator
        .edge
        .cluster
        .catalog()
        .system_table(SystemTable::AttributeLists)
        .expect("the attribute list table should exist")
        .id;
    change(&accelerator.edge, Change::Accelerator(AcceleratorChange::ClearAttributeLists(table))).await;
    assert!(!is_stored(&mut client, "a").await);
    assert_eq!(define(&mut client, "b").await, Ok(()));
    assert!(is_stored(&mut client, "b").await);
}
