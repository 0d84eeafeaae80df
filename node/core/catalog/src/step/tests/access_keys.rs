//! Tests creating access keys, copying them from another region, and the limit on their number.

use super::*;

fn key(id: &str, secret: &str) -> AccessKey {
    let (id, secret, description) = (id.into(), Secret(secret.into()), "a test's".into());
    AccessKey { id, secret, created_ms: 1_000, disabled: false, description, is_root: false }
}

fn copy(keys: &[AccessKey]) -> Change {
    Change::Region(Box::new(RegionChange::CopyAccessKeys(keys.to_vec())))
}

#[test]
fn creating_or_copying_an_existing_access_key_leaves_it_unchanged() {
    let mut catalog = cluster(1);
    done(&mut catalog, new_key("a", "s"));
    let set = |disabled| Change::SetAccessKeyDisabled { id: "a".into(), disabled };
    done(&mut catalog, set(true));
    assert_eq!(done(&mut catalog, new_key("a", "s")), Outcome::Unchanged);
    let theirs = [key("a", "other"), AccessKey { disabled: true, ..key("b", "s") }, key("c", "s")];
    assert_eq!([0; 2].map(|_| done(&mut catalog, copy(&theirs))), [Outcome::Done, Outcome::Unchanged]);
    assert_eq!(done(&mut catalog, set(false)), Outcome::Done);
    assert!(catalog.access_keys().iter().eq([&key("a", "s"), &theirs[1], &theirs[2]]));
    let delete = Change::DeleteAccessKey { id: "b".into() };
    done(&mut catalog, delete.clone());
    assert_eq!(refused(&mut catalog, delete), CatalogRefusal::NoSuchAccessKey("b".into()));
    assert_eq!(catalog.access_keys().iter().len(), 2);
}

#[test]
fn adding_an_access_key_that_already_exists_does_not_count_against_the_key_limit() {
    let mut catalog = cluster(1);
    let keys: Vec<_> = (0..=ACCESS_KEYS_MAX).map(|number| key(&number.to_string(), "s")).collect();
    done(&mut catalog, copy(&keys[2..]));
    assert_eq!(refused(&mut catalog, copy(&keys)), RegionRefusal::AccessKeysMax { max: ACCESS_KEYS_MAX }.into());
    done(&mut catalog.clone(), new_key("1", "s"));
    done(&mut catalog, copy(&keys[1..]));
    assert_eq!(refused(&mut catalog, new_key("0", "s")), CatalogRefusal::AccessKeysMax { max: ACCESS_KEYS_MAX });
    assert_eq!(done(&mut catalog, new_key("1", "s")), Outcome::Unchanged);
}
