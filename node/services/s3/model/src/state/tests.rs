use super::{backup::BucketResources, *};
use stator_catalog::{
    section::Resources,
    testing::{self, done, refused},
};

fn create(name: &str, id: u128) -> Change {
    BucketChange::Create(Box::new(Bucket::new(name, id, 2))).into()
}

fn set_policy(id: u128, document: &str) -> Change {
    BucketChange::Update(id, BucketUpdate::Policy(Some(document.into()))).into()
}

#[test]
fn change_for_a_deleted_bucket_leaves_the_next_one_with_its_name_alone() {
    let mut catalog = testing::cluster(1);
    done(&mut catalog, create("a", 1));
    assert_eq!(refused(&mut catalog, create("a", 2)), BucketRefusal::Exists.into());
    done(&mut catalog, BucketChange::Delete(1).into());
    done(&mut catalog, create("a", 2));
    for change in [set_policy(1, "p"), BucketChange::Delete(1).into()] {
        assert_eq!(refused(&mut catalog, change), BucketRefusal::NotFound.into());
    }
}

#[test]
fn policy_that_is_unchanged_or_too_large_has_no_effect() {
    let mut catalog = testing::cluster(1);
    done(&mut catalog, create("a", 1));
    done(&mut catalog, set_policy(1, "p"));
    assert_eq!(done(&mut catalog, set_policy(1, "p")), Outcome::Unchanged);
    assert_eq!(
        refused(&mut catalog, set_policy(1, &"x".repeat(BUCKETS_BYTES_MAX + 1))),
        BucketRefusal::TooLarge.into()
    );
}

#[test]
fn restore_from_json_keeps_the_id_and_skips_a_name_in_use() {
    let (mut old, mut new) = (testing::cluster(1), testing::cluster(1));
    done(&mut old, create("a", u128::MAX));
    done(&mut old, create("b", 2));
    done(&mut new, create("b", 3));
    let json = serde_json::to_value(BucketResources::capture(&old)).unwrap();
    let mut steps = serde_json::from_value::<BucketResources>(json).unwrap().steps(&new);
    assert!(steps[1].change.is_none());
    done(&mut new, steps.remove(0).change.unwrap());
    assert_eq!(new.section::<Buckets>().get("a"), old.section::<Buckets>().get("a"));
}

#[test]
fn encodings_are_stable() {
    let bucket = [&[1, b'a', 32][..], &[b'0'; 31], &[b'1', 2, 0, 0, 0, 1, 1, 1, 1, 1]].concat();
    let section = Buckets::from(vec![Arc::new(Bucket::new("a", 1, 2))]);
    assert_eq!(stator_format::encode(&section, 0), [&[1, 1], &*bucket].concat());
    testing::check_change(set_policy(1, "p"), &[37, 200, 6, 1, 1, 0, 1, 1, b'p'], true);
    testing::check_encoding(BucketChange::Create(Box::new(Bucket::new("a", 1, 2))), &[&[0], &*bucket].concat());
    testing::check_encoding(BucketChange::Delete(1), &[2, 1]);
    let ([origins, methods, headers, exposed_headers], id) = (["o", "m", "h", "e"].map(|it| vec![it.into()]), None);
    let rule = CorsRule { id, origins, methods, headers, exposed_headers, max_age_s: Some(9) };
    testing::check_encoding(BucketUpdate::Cors(vec![rule]), b"\x01\x01\0\x01\x01o\x01\x01m\x01\x01h\x01\x01e\x01\x09");
    testing::check_encoding(BucketUpdate::Tags(Tags::new()), &[2, 0]);
    testing::check_encoding(BucketUpdate::SomeTags(vec!["k".into()], Tags::new()), &[3, 1, 1, b'k', 0]);
    let block =
        PublicAccessBlock { blocks_acls: true, ignores_acls: false, blocks_policy: true, restricts_bucket: false };
    testing::check_encoding(BucketUpdate::PublicAccessBlock(Some(block)), &[4, 1, 1, 0, 1, 0]);
    use BucketRefusal::*;
    testing::check_encoding([Exists, NotFound, TooMany, TooLarge, TooManyTags], &[0, 1, 2, 3, 4]);
}
