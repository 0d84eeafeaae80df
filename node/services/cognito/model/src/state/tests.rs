use super::*;
use stator_catalog::{Catalog, Outcome, Stamp, section::Section};

fn apply(catalog: &mut Catalog, change: PoolChange) -> Option<Outcome> {
    UserPools::apply(change, catalog, &Stamp { now_ms: 5 }).ok()
}

fn create(id: &str) -> PoolChange {
    PoolChange::Create(Arc::new(UserPool { id: id.to_owned(), ..UserPool::default() }))
}

fn update(id: &str, update: PoolUpdate) -> PoolChange {
    PoolChange::Update(id.to_owned(), Box::new(update))
}

#[test]
fn group_that_is_created_again_gets_a_new_id() {
    let mut catalog = Catalog::default();
    let group = || update("a", PoolUpdate::CreateGroup("g".into(), GroupSettings::default()));
    for change in [create("a"), group(), update("a", PoolUpdate::DeleteGroup("g".into())), group()] {
        assert_eq!(apply(&mut catalog, change), Some(Outcome::Done));
    }
    assert_eq!(apply(&mut catalog, group()), None);
    assert_eq!(catalog.section::<UserPools>().get("a").unwrap().groups["g"].id, 6);
}

#[test]
fn domain_belongs_to_one_pool_and_prevents_its_deletion() {
    let mut catalog = Catalog::default();
    let domain = |id| update(id, PoolUpdate::CreateDomain("d".into()));
    let changes = [create("a"), create("b"), domain("a"), domain("b"), PoolChange::Delete("a".into())];
    assert_eq!(changes.map(|change| apply(&mut catalog, change).is_some()), [true, true, true, false, false]);
    assert_eq!(catalog.section::<UserPools>().with_domain("d").unwrap().id, "a");
}

#[test]
fn id_of_a_deleted_pool_is_refused_until_its_items_are_deleted() {
    let mut catalog = Catalog::default();
    let (delete, finish) = (PoolChange::Delete("a".into()), PoolChange::FinishDeletion("a".into()));
    let changes = [create("a"), delete, create("a"), finish, create("a")];
    assert_eq!(changes.map(|change| apply(&mut catalog, change).is_some()), [true, true, false, true, true]);
}
