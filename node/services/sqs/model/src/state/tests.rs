use super::*;
use stator_catalog::testing::{self, check_change, done, refused};

fn catalog() -> Catalog {
    testing::cluster(1)
}

fn create(queue: Queue) -> Change {
    QueueChange::Create(Box::new(queue)).into()
}

fn update(queue: Queue) -> Change {
    QueueChange::Update(Box::new(queue)).into()
}

fn get(catalog: &Catalog, name: &str) -> Queue {
    Queue::clone(catalog.section::<Queues>().get(name).expect("the queue should exist"))
}

fn policy(document: &str) -> Option<ResourcePolicy> {
    Some(ResourcePolicy::with_revision(document.into(), 0))
}

fn with_dead_letters(name: &str, random: u128) -> Queue {
    let policy = RedrivePolicy { target: "dead".to_owned(), receives_max: 3, document: "{}".to_owned() };
    Queue { redrive_policy: Some(policy), ..Queue::new(name, random, 0) }
}

#[test]
fn create_with_a_used_name_or_entity_is_refused() {
    let mut catalog = catalog();
    done(&mut catalog, create(Queue::new("a", 1, 0)));
    for queue in [Queue::new("a", 2, 0), Queue::new("b", 1, 0)] {
        assert_eq!(refused(&mut catalog, create(queue)), QueueRefusal::Exists.into());
    }
}

#[test]
fn update_from_an_old_version_or_an_earlier_queue_is_refused() {
    let mut catalog = catalog();
    let first = Queue::new("a", 1, 0);
    done(&mut catalog, create(first.clone()));
    assert_eq!(done(&mut catalog, update(first.clone())), Outcome::Unchanged);
    done(&mut catalog, update(Queue { delay_s: 5, ..first.clone() }));
    assert_eq!(refused(&mut catalog, update(first.clone())), QueueRefusal::Conflict.into());
    done(&mut catalog, QueueChange::Delete(first.entity).into());
    done(&mut catalog, create(Queue::new("a", 2, 0)));
    assert_eq!(refused(&mut catalog, update(first.clone())), QueueRefusal::Conflict.into());
    assert_eq!(refused(&mut catalog, QueueChange::Delete(first.entity).into()), QueueRefusal::Conflict.into());
}

#[test]
fn policy_gets_a_new_revision_only_when_its_document_changes() {
    let mut catalog = catalog();
    done(&mut catalog, create(Queue { policy: policy("one"), ..Queue::new("a", 1, 0) }));
    let first = get(&catalog, "a");
    assert_eq!(done(&mut catalog, update(Queue { policy: policy("one"), ..first.clone() })), Outcome::Unchanged);
    done(&mut catalog, update(Queue { policy: policy("two"), ..first.clone() }));
    assert!(get(&catalog, "a").policy.unwrap().revision > first.policy.unwrap().revision);
}

#[test]
fn settings_name_the_dead_letter_queue_only_while_it_exists() {
    let mut catalog = catalog();
    let settings = |catalog: &Catalog| {
        let settings = catalog.section::<Queues>().settings(&get(catalog, "a"));
        (settings.version, settings.dead_letter.map(|policy| policy.claims_max))
    };
    let dead = Queue::new("dead", 2, 0);
    done(&mut catalog, create(with_dead_letters("a", 1)));
    assert_eq!(settings(&catalog), (1, None));
    done(&mut catalog, create(dead.clone()));
    assert_eq!(settings(&catalog), (2, Some(3)));
    done(&mut catalog, QueueChange::Delete(dead.entity).into());
    assert_eq!(settings(&catalog), (3, None));
}

#[test]
fn queue_restored_from_json_has_its_definition_and_a_new_entity() {
    let (mut catalog, old) = (catalog(), Queue { policy: policy("p"), ..with_dead_letters("a", u128::MAX) });
    let stored: Queue = serde_json::from_value(serde_json::to_value(&old).unwrap()).unwrap();
    assert_eq!(stored, old);
    done(&mut catalog, QueueChange::restore(stored, 5).into());
    let restored = get(&catalog, "a");
    assert!(restored.entity != old.entity && restored.policy.as_ref().is_some_and(|policy| policy.revision > 0));
    assert_eq!(Queue { entity: old.entity, policy: policy("p"), ..restored }, old);
}

#[test]
fn create_beyond_the_total_size_is_refused() {
    let large = Queue { policy: policy(&"x".repeat(QUEUES_BYTES_MAX + 1)), ..Queue::new("a", 1, 0) };
    assert_eq!(refused(&mut catalog(), create(large)), QueueRefusal::TooLarge.into());
}

#[test]
fn encodings_are_stable() {
    let queue = Queue::new("a", 1, 2);
    let entity = [1, 128, 128, 128, 128, 128, 128, 128, 128, 3, 1];
    let bytes = [&[1, b'a'][..], &entity, &[1, 2, 2, 30, 0, 128, 140, 21, 0, 128, 128, 64], &[0; 9]].concat();
    assert_eq!(stator_format::encode(&Queues::from(vec![Arc::new(queue.clone())]), 0), [&[1, 1], &*bytes].concat());
    let change = [&[37, 130, bytes.len() as u8 + 1, 0], &*bytes].concat();
    check_change(create(queue), &change, true);
    let dead_letter = Some(DeadLetterInfo { source: "a".to_owned(), receives: 3 });
    assert_eq!(
        Route { destination: "d".to_owned(), dead_letter, entity: None }.encode(),
        [1, 1, b'd', 1, 1, b'a', 3, 0]
    );
}
