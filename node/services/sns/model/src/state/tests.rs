use crate::state::*;
use proptest::prelude::*;
use stator_aws::tags::TAGS_MAX;
use stator_catalog::{
    Catalog, Outcome, Secret, Stamp,
    section::{Event, Section},
    testing,
};

const TOPIC: Id = Id(1);

fn with_topic() -> Catalog {
    let mut catalog = testing::cluster(1);
    testing::done(&mut catalog, TopicChange::Create(Box::new(Topic::new(TOPIC, "t"))).into());
    catalog
}

fn subscription(id: u128, protocol: Protocol) -> Subscription {
    let state = ConfirmationState::Pending { expiry_ms: 5_000 };
    let confirmation = protocol.is_http().then(|| Confirmation { token: Secret("a token".into()), state });
    let (endpoint, attributes) = (Secret(format!("endpoint {id}")), Attributes::new());
    Subscription { id: Id(id), protocol, endpoint, principal: "p".into(), attributes, confirmation }
}

fn update_at(catalog: &mut Catalog, update: Update, now_ms: u64) -> Result<Outcome, TopicRefusal> {
    let outcome = testing::step_at(catalog, TopicChange::Update(TOPIC, update), now_ms);
    outcome.map_err(|refusal| *refusal.get::<Topics>().unwrap())
}

fn subscribe(catalog: &mut Catalog, subscription: Subscription) -> Result<Outcome, TopicRefusal> {
    update_at(catalog, Update::Subscribe(Box::new(subscription)), 1_000)
}

fn topic(catalog: &Catalog) -> &Topic {
    catalog.section::<Topics>().get("t").unwrap()
}

#[test]
fn change_and_snapshot_keep_their_encodings() {
    let id = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
    let encoded_topic = [&id[..], &[1, b't', 1, 0, 0, 0, 0]].concat();
    let create = TopicChange::Create(Box::new(Topic::new(TOPIC, "t")));
    testing::check_encoding(create, &[&[0], &encoded_topic[..]].concat());
    let subscribe = Update::Subscribe(Box::new(subscription(1, Protocol::Https)));
    let rest = b"\x03\x0aendpoint 1\x01p\x00\x01\x07a token\x00\x88\x27";
    testing::check_encoding(TopicChange::Update(TOPIC, subscribe), &[&[2], &id[..], &[4], &id, rest].concat());
    let mut catalog = Catalog::default();
    catalog.section_mut::<Topics>().insert(Topic::new(TOPIC, "t").into());
    testing::check_snapshot(&catalog, 131, &[&[1, 1], &encoded_topic[..]].concat());
}

#[test]
fn subscribe_with_a_subscribed_endpoint_conflicts_until_that_subscription_expires() {
    let mut catalog = with_topic();
    subscribe(&mut catalog, subscription(2, Protocol::Http)).unwrap();
    let again = Subscription { id: Id(3), ..subscription(2, Protocol::Http) };
    assert_eq!(subscribe(&mut catalog, again.clone()), Err(TopicRefusal::Conflict));
    update_at(&mut catalog, Update::Subscribe(Box::new(again)), 5_000).unwrap();
    let topics = catalog.section::<Topics>();
    assert_eq!((topics.with_id(Id(2)).is_some(), topics.with_id(Id(3)).is_some()), (false, true));
}

#[test]
fn renewal_after_the_confirmation_changes_nothing() {
    let mut catalog = with_topic();
    subscribe(&mut catalog, subscription(2, Protocol::Http)).unwrap();
    let confirmed = ConfirmationState::Confirmed { is_authenticated: false };
    update_at(&mut catalog, Update::SetConfirmation(Id(2), confirmed), 1_000).unwrap();
    let renewal = Update::SetConfirmation(Id(2), ConfirmationState::Pending { expiry_ms: 9_000 });
    assert_eq!(update_at(&mut catalog, renewal, 1_000), Ok(Outcome::Unchanged));
    assert_eq!(topic(&catalog).version, 3);
}

#[test]
fn set_policy_with_an_outdated_revision_conflicts() {
    let mut catalog = with_topic();
    let set = |text: &str, expected_revision| Update::SetPolicy { document: Some(text.into()), expected_revision };
    update_at(&mut catalog, set("a", Some(0)), 1_000).unwrap();
    assert_eq!(update_at(&mut catalog, set("b", Some(0)), 1_000), Err(TopicRefusal::Conflict));
    let first = topic(&catalog).policy.clone().unwrap().revision;
    update_at(&mut catalog, set("b", Some(first)), 1_000).unwrap();
    assert!(topic(&catalog).policy.as_ref().unwrap().revision > first);
}

#[test]
fn change_beyond_a_limit_is_refused() {
    let mut catalog = with_topic();
    let tags = Update::Tag(testing::numbered_tags(0..TAGS_MAX + 1, "v"));
    assert_eq!(update_at(&mut catalog, tags, 1_000), Err(TopicRefusal::TooManyTags));
    let large = Update::SetAttribute("a".into(), Some("x".repeat(TOPIC_BYTES_MAX)));
    assert_eq!(update_at(&mut catalog, large, 1_000), Err(TopicRefusal::TooLarge));
    let mut full = Topic::new(Id(5_000), "full");
    let ids = 0..=SUBSCRIPTIONS_MAX as u128;
    full.subscriptions = ids.map(|id| (Id(id), subscription(id, Protocol::Sqs).into())).collect();
    let refusal = testing::refused(&mut catalog, TopicChange::Create(Box::new(full)).into());
    assert_eq!(refusal, TopicRefusal::TooManySubscriptions.into());
}

#[test]
fn clone_removes_only_http_subscriptions() {
    let mut catalog = with_topic();
    subscribe(&mut catalog, subscription(2, Protocol::Https)).unwrap();
    subscribe(&mut catalog, subscription(3, Protocol::Sqs)).unwrap();
    Topics::on_event(&mut catalog, Event::Cloned(&Stamp { now_ms: 1_000 }));
    assert_eq!(topic(&catalog).subscriptions.keys().collect::<Vec<_>>(), [&Id(3)]);
    assert!(catalog.section::<Topics>().with_id(Id(2)).is_none());
}

#[test]
fn topic_restored_from_json_equals_the_original_and_a_second_restore_changes_nothing() {
    let mut catalog = with_topic();
    subscribe(&mut catalog, subscription(u128::MAX, Protocol::Https)).unwrap();
    let original = catalog.section::<Topics>().clone();
    let stored: Topic = serde_json::from_value(serde_json::to_value(topic(&catalog)).unwrap()).unwrap();
    assert!(!format!("{stored:?}").contains("a token"));
    testing::done(&mut catalog, TopicChange::Delete(TOPIC).into());
    assert_eq!(catalog.section::<Topics>(), &Topics::default());
    let restore = TopicChange::Create(Box::new(stored));
    testing::done(&mut catalog, restore.clone().into());
    assert_eq!(testing::done(&mut catalog, restore.into()), Outcome::Unchanged);
    assert_eq!(catalog.section::<Topics>(), &original);
}

proptest! {
    #[test]
    fn id_survives_its_text(bits: u128) {
        prop_assert_eq!(Id::parse(&Id(bits).to_string()), Some(Id(bits)));
    }
}
