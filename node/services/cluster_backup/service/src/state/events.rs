//! The definitions of the event services in a snapshot, and the catalog changes that restore them. Schedules are not in
//! the catalog: see [`schedules`](crate::state::schedules).

use crate::state::{
    ClusterBackupChange,
    kinesis::KinesisResources,
    mappings::{self, StoredMapping, StoredQueue, StoredStream},
};
use serde::{Deserialize, Serialize};
use stator_catalog::{Catalog, Change, Secret, section::Step};
use stator_eventbridge_model::state::{Bus, BusChange, Buses, DEFAULT_BUS, Rule};
use stator_firehose_service::state::{DeliveryStream, DeliveryStreams, FirehoseChange};
use stator_lambda_model::state::LambdaCatalog;
use stator_object_events_service::state::{BucketChange, BucketUpdate, Configuration, NotifyingBuckets};
use stator_s3_model::state::{Bucket, Buckets};
use stator_scheduler_service::state::{DEFAULT_GROUP, Group, GroupChange, Groups};
use stator_sns_model::state::{Confirmation, ConfirmationState, Subscription, Topic, TopicChange, Topics};
use stator_sqs_model::state::{Queue, QueueChange, Queues};
use std::{collections::BTreeMap, sync::Arc};

/// The state of a restored HTTP subscription that was confirmed. The endpoint has consented only to the messages of the
/// old cluster. The subscription does not expire, so that its attributes wait for its owner's next Subscribe.
const UNCONFIRMED: ConfirmationState = ConfirmationState::Pending { expiry_ms: u64::MAX };

/// The queues, topics, buses and schedule groups of a cluster, without their messages.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct EventResources {
    /// The queues.
    pub queues: Vec<Arc<Queue>>,
    /// The event source mappings of queues, without their last results.
    pub queue_mappings: Vec<StoredMapping<StoredQueue>>,
    /// The event source mappings of existing Kinesis streams, without their last results and their positions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinesis_mappings: Vec<StoredMapping<StoredStream>>,
    /// The Kinesis streams, and the destinations of tables.
    #[serde(default, skip_serializing_if = "KinesisResources::is_empty")]
    pub kinesis: KinesisResources,
    /// The Firehose streams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delivery_streams: Vec<Arc<DeliveryStream>>,
    /// The topics with their subscriptions.
    pub topics: Vec<Arc<Topic>>,
    /// The buses with their rules and targets, by name. The default bus is missing if it was never changed.
    pub buses: BTreeMap<String, Arc<Bus>>,
    /// The schedule groups by name, except those that are being deleted. The default group is missing if it never had
    /// tags.
    pub schedule_groups: BTreeMap<String, Arc<Group>>,
    /// The notification rules of outside buckets, by the bucket's name. A restore turns their sources off.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub bucket_rules: BTreeMap<String, Arc<Configuration>>,
    /// The ids and the notification rules of the cluster's own buckets, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub own_bucket_rules: BTreeMap<String, (u128, Arc<Configuration>)>,
}

impl EventResources {
    /// Captures the definitions in `catalog`, including secrets.
    pub fn capture(catalog: &Catalog) -> EventResources {
        let mut schedule_groups = catalog.section::<Groups>().stored.clone();
        schedule_groups.retain(|_, group| !group.is_deleting);
        EventResources {
            queues: catalog.section::<Queues>().iter().cloned().collect(),
            queue_mappings: mappings::of_queues(catalog),
            kinesis_mappings: mappings::of_streams(catalog),
            kinesis: KinesisResources::capture(catalog),
            delivery_streams: catalog.section::<DeliveryStreams>().iter().cloned().collect(),
            topics: catalog.section::<Topics>().iter().cloned().collect(),
            buses: catalog.section::<Buses>().stored.clone(),
            schedule_groups,
            bucket_rules: bucket_rules(catalog),
            own_bucket_rules: own_bucket_rules(catalog),
        }
    }

    /// Returns whether the cluster has never used these services.
    pub fn is_empty(&self) -> bool {
        *self == EventResources::default()
    }

    /// Removes the keys of receipt handles, and the tokens and URLs of HTTP subscriptions. The whole URL is removed,
    /// because its path is often a secret too.
    pub(crate) fn remove_secrets(&mut self) {
        let entity = Queue::new("", 0, 0).entity;
        self.queues.iter_mut().for_each(|queue| Arc::make_mut(queue).entity = entity);
        for topic in self.topics.iter_mut().filter(|topic| topic.webhooks().next().is_some()) {
            for webhook in webhooks_mut(Arc::make_mut(topic)) {
                webhook.endpoint = Secret::default();
                webhook.confirmation.iter_mut().for_each(|confirmation| confirmation.token = Secret::default());
            }
        }
    }

    /// Returns the HTTP subscriptions that have not expired at `at_ms`, each with its topic.
    pub fn webhooks(&self, at_ms: u64) -> impl Iterator<Item = (&Topic, &Subscription)> {
        let all = self.topics.iter().flat_map(|topic| topic.webhooks().map(move |webhook| (&**topic, &**webhook)));
        all.filter(move |(_, webhook)| !webhook.is_expired(at_ms))
    }

    /// Returns whether the group with this name and id existed, so that its schedules belong to the snapshot.
    pub fn has_group(&self, name: &str, id: u64) -> bool {
        name == DEFAULT_GROUP || self.schedule_groups.get(name).is_some_and(|group| group.id == id)
    }

    /// Returns whether a client has created a schedule group under the name of one in the snapshot.
    pub fn group_conflicts(&self, catalog: &Catalog, name: &str) -> bool {
        let both = catalog.section::<Groups>().group(name).zip(self.schedule_groups.get(name));
        both.is_some_and(|(known, group)| known.created_ms != group.created_ms)
    }

    /// Returns a step for each resource that the catalog lacks, so that an interrupted restore can continue. A resource
    /// counts as restored if it has the creation time or the id of the one in the snapshot.
    ///
    /// Nothing that the steps create runs by itself or calls an HTTP endpoint. Without `has_secrets`, HTTP
    /// subscriptions are left out. `random` must return random numbers.
    pub fn steps(&self, catalog: &Catalog, has_secrets: bool, random: impl Fn() -> u128) -> Vec<Step> {
        let mut steps = self.kinesis.steps(catalog);
        let mut add = |resource: String, change: Option<Change>| steps.push(Step { resource, change });
        for queue in &self.queues {
            let known = catalog.section::<Queues>().get(&queue.name);
            if known.is_none_or(|known| known.created_ms != queue.created_ms) {
                let change = known.is_none().then(|| QueueChange::restore(Queue::clone(queue), random()).into());
                add(format!("queue {}", queue.name), change);
            }
        }
        for step in self.queue_mappings.iter().filter_map(|mapping| mapping.step(catalog)) {
            add(step.resource, step.change);
        }
        for stream in &self.delivery_streams {
            let known = catalog.section::<DeliveryStreams>().get(&stream.name);
            if known.is_none_or(|known| known.created_ms != stream.created_ms) {
                let change = known.is_none().then(|| FirehoseChange::restore((**stream).clone(), random()).into());
                add(format!("Firehose stream {}", stream.name), change);
            }
        }
        for topic in &self.topics {
            let known = catalog.section::<Topics>().get(&topic.name);
            if known.is_none_or(|known| known.id != topic.id) {
                let change = known.is_none().then(|| topic_change(topic, has_secrets, &random));
                add(format!("topic {}", topic.name), change);
            }
        }
        for (name, group) in &self.schedule_groups {
            let (known, conflicts) = (catalog.section::<Groups>().group(name), self.group_conflicts(catalog, name));
            if conflicts || known.is_none_or(|known| lacks_tags(&known.tags, &group.tags)) {
                let change = GroupChange::Restore { name: name.clone(), group: group.clone() };
                add(format!("schedule group {name}"), (!conflicts).then(|| change.into()));
            }
        }
        for (name, bus) in &self.buses {
            steps.extend(bus_steps(catalog.section::<Buses>().bus(name), name, bus));
        }
        steps.extend(bucket_steps(catalog, &self.bucket_rules, &random));
        // These come last, because a mapping needs its stream.
        steps.extend(self.kinesis_mappings.iter().filter_map(|mapping| mapping.step(catalog)));
        steps
    }

    /// Returns the steps for those of `buckets` that have notification rules, and whose names and ids are free.
    pub fn own_bucket_steps(
        &self,
        catalog: &Catalog,
        buckets: Vec<Arc<Bucket>>,
        random: impl Fn() -> u128,
    ) -> Vec<Step> {
        let known = catalog.section::<Buckets>();
        let missing = buckets.into_iter().filter(|one| known.with_id(one.id).or(known.get(&one.name)).is_none());
        let step = |bucket: Arc<Bucket>| {
            let (id, rules) = self.own_bucket_rules.get(&bucket.name)?;
            let update = BucketUpdate::Own { id: *id, expected: None, new: rules.clone() };
            let rules = BucketChange { name: bucket.name.clone(), update, random: random() };
            let resource = bucket.restored_resource();
            Some(Step { resource, change: Some(ClusterBackupChange::RestoreBucket { bucket, rules }.into()) })
        };
        missing.filter_map(step).collect()
    }
}

/// Returns whether the catalog has a queue, a mapping of a queue, a topic, a rule, or a bus or schedule group other
/// than the default one.
pub(crate) fn has_resources(catalog: &Catalog) -> bool {
    catalog.section::<Queues>().iter().next().is_some()
        || catalog.queue_mappings().iter().next().is_some()
        || catalog.section::<stator_kinesis_model::state::Streams>().iter().next().is_some()
        || catalog.section::<DeliveryStreams>().iter().next().is_some()
        || catalog.section::<Topics>().iter().next().is_some()
        || !bucket_rules(catalog).is_empty()
        || catalog.section::<Buses>().stored.iter().any(|(name, bus)| name != DEFAULT_BUS || !bus.rules.is_empty())
        || catalog.section::<Groups>().stored.keys().any(|name| name != DEFAULT_GROUP)
}

fn bucket_rules(catalog: &Catalog) -> BTreeMap<String, Arc<Configuration>> {
    let buckets = catalog.section::<NotifyingBuckets>().0.iter().filter(|(_, one)| !one.configuration.is_empty());
    let outside = buckets.filter(|(name, one)| one.own_id().is_none() && !one.is_obsolete(name, catalog));
    outside.map(|(name, bucket)| (name.clone(), bucket.configuration.clone())).collect()
}

fn own_bucket_rules(catalog: &Catalog) -> BTreeMap<String, (u128, Arc<Configuration>)> {
    let buckets = catalog.section::<NotifyingBuckets>().0.iter().filter(|(name, one)| !one.is_obsolete(name, catalog));
    buckets.filter_map(|(name, one)| Some((name.clone(), (one.own_id()?, one.configuration.clone())))).collect()
}

fn bucket_steps(catalog: &Catalog, all: &BTreeMap<String, Arc<Configuration>>, random: impl Fn() -> u128) -> Vec<Step> {
    let known = bucket_rules(catalog);
    let step = |(name, rules): (&String, &Arc<Configuration>)| {
        let change =
            BucketChange { name: name.clone(), update: BucketUpdate::Restore(rules.clone()), random: random() };
        Step { resource: format!("rules of bucket {name}"), change: (!known.contains_key(name)).then(|| change.into()) }
    };
    all.iter().filter(|(name, rules)| known.get(*name) != Some(rules)).map(step).collect()
}

fn webhooks_mut(topic: &mut Topic) -> impl Iterator<Item = &mut Subscription> {
    topic.subscriptions.values_mut().filter(|subscription| subscription.protocol.is_http()).map(Arc::make_mut)
}

fn lacks_tags(known: &BTreeMap<String, String>, restored: &BTreeMap<String, String>) -> bool {
    restored.keys().any(|key| !known.contains_key(key))
}

fn topic_change(topic: &Topic, has_secrets: bool, random: impl Fn() -> u128) -> Change {
    let mut topic = topic.clone();
    topic.subscriptions.retain(|_, subscription| has_secrets || !subscription.protocol.is_http());
    for webhook in webhooks_mut(&mut topic) {
        // The token is new, so that the URLs in the old cluster's messages cannot confirm the subscription.
        let token = Secret(format!("{:032x}{:032x}", random(), random()));
        let state = if webhook.is_pending() { webhook.state() } else { UNCONFIRMED };
        webhook.confirmation = Some(Confirmation { token, state });
    }
    TopicChange::Create(Box::new(topic)).into()
}

/// Returns a step for the bus, and one for each of its rules, so that a rule that fails affects no other.
fn bus_steps(known: Option<&Arc<Bus>>, name: &str, bus: &Bus) -> Vec<Step> {
    let resource = format!("event bus {name}");
    if known.is_some_and(|known| known.created_ms != bus.created_ms) {
        return vec![Step { resource, change: None }];
    }
    let without_rules = Bus { rules: BTreeMap::new(), ..bus.clone() };
    let restore = |rules| {
        Change::from(BusChange::Restore { name: name.into(), bus: Bus { rules, ..without_rules.clone() }.into() })
    };
    let mut steps = Vec::new();
    if known.is_none_or(|known| lacks_tags(&known.tags, &bus.tags)) {
        steps.push(Step { resource, change: Some(restore(BTreeMap::new())) });
    }
    // `Restore` does not set the description of an existing bus, and the default bus always exists.
    if bus.description.is_some() && known.is_some_and(|known| known.description.is_none()) {
        let change = BusChange::SetDescription { name: name.into(), description: bus.description.clone() };
        steps.push(Step { resource: format!("description of event bus {name}"), change: Some(change.into()) });
    }
    for (rule_name, rule) in &bus.rules {
        let known = known.and_then(|known| known.rules.get(rule_name));
        if known.is_none_or(|known| !is_restored_rule(known, rule)) {
            let change = known.is_none().then(|| restore(BTreeMap::from([(rule_name.clone(), rule.clone())])));
            steps.push(Step { resource: format!("rule {rule_name} of event bus {name}"), change });
        }
    }
    steps
}

/// Compares the definitions, because a rule has no creation time. The operator may have enabled the restored rule.
fn is_restored_rule(known: &Rule, rule: &Rule) -> bool {
    let mut settings = rule.settings.clone();
    settings.is_enabled = known.settings.is_enabled;
    known.settings == settings && known.targets == rule.targets
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{RestoreOrigin, Snapshot, check_empty, tests::SNAPSHOT_2};
    use stator_catalog::testing;
    use stator_eventbridge_model::state::RuleChange;
    use stator_lambda_model::state::{MappingChange, ProcessingResult};
    use stator_sns_model::state::Id;
    use std::cell::Cell;

    fn sample() -> EventResources {
        Snapshot::decode(SNAPSHOT_2).expect("version 2 is readable").events
    }

    fn new_cluster() -> Catalog {
        testing::cluster(1)
    }

    /// Applies the first `count_max` steps, and returns the resources that conflict.
    fn restore(catalog: &mut Catalog, events: &EventResources, has_secrets: bool, count_max: usize) -> Vec<String> {
        let (counter, mut conflicts) = (Cell::new(u128::from(catalog.revision()) << 16), Vec::new());
        let steps = events.steps(catalog, has_secrets, || counter.replace(counter.get() + 1));
        for Step { resource, change } in steps.into_iter().take(count_max) {
            match change {
                Some(change) => drop(testing::step_at(catalog, change, 1_000).expect("the change is accepted")),
                None => conflicts.push(resource),
            }
        }
        conflicts
    }

    #[test]
    fn restore_that_is_interrupted_after_each_step_restores_everything_and_starts_nothing() {
        let (before, mut catalog) = (sample(), new_cluster());
        assert_eq!(check_empty(&catalog), Ok(()));
        for _ in 0..before.steps(&catalog, true, || 0).len() {
            assert!(restore(&mut catalog, &before, true, 1).is_empty());
        }
        assert!(before.steps(&catalog, true, || 0).is_empty() && check_empty(&catalog).is_err());

        let after = EventResources::capture(&catalog);
        let (old, new) = (&before.queues[0], &after.queues[0]);
        assert_ne!(old.entity, new.entity);
        assert_eq!((&old.tags, &old.redrive_policy), (&new.tags, &new.redrive_policy));
        assert_eq!(old.policy.as_ref().map(|one| &one.document), new.policy.as_ref().map(|one| &one.document));
        assert!(before.queue_mappings[0].enabled && !after.queue_mappings[0].enabled);
        assert_eq!(before.topics[0].subscriptions[&Id(2)], after.topics[0].subscriptions[&Id(2)]);
        let (old, new) = (&before.topics[0].subscriptions[&Id(3)], &after.topics[0].subscriptions[&Id(3)]);
        assert_eq!((&old.endpoint, new.state()), (&new.endpoint, UNCONFIRMED));
        assert_ne!(old.confirmation.as_ref().map(|one| &one.token), new.confirmation.as_ref().map(|one| &one.token));
        assert!(!after.buses[DEFAULT_BUS].rules["nightly"].settings.is_enabled);
        let (old, new) = (&before.buses["shop"].rules["large"], &after.buses["shop"].rules["large"]);
        assert_eq!((&old.settings, &old.targets), (&new.settings, &new.targets));
        assert_eq!(before.buses[DEFAULT_BUS].tags, after.buses[DEFAULT_BUS].tags);
        assert_eq!(before.schedule_groups["reminders"].tags, after.schedule_groups["reminders"].tags);
    }

    #[test]
    fn restore_reports_the_resources_of_clients_and_leaves_them_unchanged() {
        let (mut catalog, tags) = (new_cluster(), BTreeMap::new);
        let rule = RuleChange::Put(Default::default(), tags());
        let changes: [Change; 5] = [
            QueueChange::Create(Box::new(Queue::new("jobs", 9, 900))).into(),
            TopicChange::Create(Box::new(Topic::new(Id(9), "orders"))).into(),
            GroupChange::Create { name: "reminders".into(), client_token: None, tags: tags() }.into(),
            BusChange::Rule { bus: DEFAULT_BUS.into(), name: "nightly".into(), change: rule }.into(),
            BusChange::Create { name: "shop".into(), description: None, tags: tags() }.into(),
        ];
        for change in changes {
            testing::step_at(&mut catalog, change, 900).expect("the change is accepted");
        }
        let conflicts = restore(&mut catalog, &sample(), true, usize::MAX);
        let rule = "rule nightly of event bus default";
        assert_eq!(conflicts, ["queue jobs", "topic orders", "schedule group reminders", rule, "event bus shop"]);
        let after = EventResources::capture(&catalog);
        assert!(after.buses["shop"].rules.is_empty() && after.schedule_groups["reminders"].tags.is_empty());
    }

    #[test]
    fn snapshot_without_secrets_has_no_url_or_token_and_restores_no_http_subscription() {
        let (snapshot, mut catalog) = (Snapshot::decode(SNAPSHOT_2).expect("version 2 is readable"), new_cluster());
        let count = |snapshot: &Snapshot| String::from_utf8_lossy(&snapshot.encode()).matches("secret-").count();
        let plain = snapshot.clone().without_secrets();
        assert_eq!((count(&snapshot), count(&plain), plain.events.webhooks(0).count()), (3, 0, 1));
        assert_ne!(snapshot.events.queues[0].entity, plain.events.queues[0].entity);
        restore(&mut catalog, &plain.events, false, usize::MAX);
        assert_eq!(Vec::from_iter(EventResources::capture(&catalog).topics[0].subscriptions.keys()), [&Id(2)]);
    }

    #[test]
    fn restore_brings_back_the_rules_of_a_bucket_with_its_source_off() {
        let rules = Arc::new(Configuration { rules: Vec::new(), sends_to_eventbridge: true });
        let events = EventResources { bucket_rules: [("photos".to_owned(), rules)].into(), ..Default::default() };
        let mut catalog = new_cluster();
        assert!(restore(&mut catalog, &events, true, usize::MAX).is_empty());
        assert!(events.steps(&catalog, true, || 0).is_empty() && check_empty(&catalog).is_err());
        assert_eq!(EventResources::capture(&catalog), events);
        assert_eq!(
            catalog.section::<NotifyingBuckets>().0["photos"].source,
            stator_object_events_service::state::Source::Off
        );
    }

    #[test]
    fn own_bucket_is_restored_in_one_change_with_its_rules_or_not_at_all() {
        let rules = Arc::new(Configuration { rules: Vec::new(), sends_to_eventbridge: true });
        let buckets = [("photos", 1), ("without-rules", 2)].map(|(name, id)| Arc::new(Bucket::new(name, id, 5)));
        let mut catalog = new_cluster();
        let origin = RestoreOrigin { location: "archive".to_owned(), at_ms: 5 };
        testing::step_at(&mut catalog, ClusterBackupChange::StartRestore(origin), 1_000).unwrap();
        let changes = |catalog: &Catalog, id| {
            let own_bucket_rules = [("photos".to_owned(), (id, rules.clone()))].into();
            let events = EventResources { own_bucket_rules, ..Default::default() };
            let steps = events.own_bucket_steps(catalog, buckets.to_vec(), || 7);
            Vec::from_iter(steps.into_iter().filter_map(|step| step.change))
        };

        let with_rules_of_another_bucket = changes(&catalog, 3).remove(0);
        assert!(testing::step_at(&mut catalog, with_rules_of_another_bucket, 1_000).is_err());
        assert_eq!(catalog.section::<Buckets>().get("photos"), None);

        let [change] = changes(&catalog, 1).try_into().expect("only one bucket has rules");
        testing::step_at(&mut catalog, change, 1_000).expect("the change is accepted");
        assert_eq!(catalog.section::<Buckets>().get("photos"), Some(&buckets[0]));
        assert_eq!(NotifyingBuckets::configuration(&catalog, "photos"), rules);
        assert_eq!(changes(&catalog, 1), []);
    }

    #[test]
    fn firehose_stream_is_restored_paused() {
        let stream = DeliveryStream {
            name: "logs".to_owned(),
            id: 1,
            version: 3,
            created_ms: 5,
            updated_ms: None,
            is_paused: false,
            source: stator_firehose_service::state::Source::DirectPut { throughput_hint: None },
            destination: Default::default(),
            tags: BTreeMap::new(),
        };
        let events = EventResources { delivery_streams: vec![Arc::new(stream.clone())], ..Default::default() };
        let mut catalog = new_cluster();
        assert!(restore(&mut catalog, &events, true, usize::MAX).is_empty());
        assert!(events.steps(&catalog, true, || 0).is_empty() && check_empty(&catalog).is_err());
        let restored = EventResources::capture(&catalog).delivery_streams.remove(0);
        assert_eq!(*restored, DeliveryStream { id: restored.id, is_paused: true, ..stream });
    }

    #[test]
    fn mapping_of_a_kinesis_stream_is_restored_disabled_and_without_its_positions() {
        use stator_kinesis_model::state::{NewStream, StreamChange, StreamId, StreamMode};
        use stator_lambda_model::state::{EventSource, KinesisStart, MappingSettings};
        let (mut old, mut new, id, tags) = (new_cluster(), new_cluster(), StreamId(7), BTreeMap::new);
        let stream = NewStream { name: "s".into(), id, mode: StreamMode::OnDemand, shard_count: None, tags: tags() };
        testing::step_at(&mut old, StreamChange::Create(stream), 900).expect("the change is accepted");
        let arn = EventResources::capture(&old).kinesis.streams[0].arn.clone();
        let source = |ends| EventSource::kinesis(arn.clone(), id, KinesisStart::Latest(Arc::new(ends)));
        let (mapping, settings) = (stator_catalog::MappingId(u128::MAX), MappingSettings::new("f".to_owned()));
        let change = MappingChange::create(mapping, source([(0, 9)].into()), settings.clone());
        testing::step_at(&mut old, change, 900).expect("the change is accepted");
        let json = serde_json::to_vec(&EventResources::capture(&old)).expect("a snapshot is JSON");
        restore(&mut new, &serde_json::from_slice(&json).expect("the snapshot is readable"), true, usize::MAX);
        let restored = new.mappings().get(mapping).expect("the mapping is restored");
        assert_eq!((&restored.source, &restored.settings, restored.enabled), (&source([].into()), &settings, false));
    }

    #[test]
    fn result_of_a_mapping_does_not_change_the_snapshot() {
        let (events, mut catalog) = (sample(), new_cluster());
        restore(&mut catalog, &events, true, usize::MAX);
        let before = EventResources::capture(&catalog);
        let result = MappingChange::Result { id: events.queue_mappings[0].id, result: ProcessingResult::Problem };
        testing::step_at(&mut catalog, result, 2_000).expect("the change is accepted");
        assert_eq!(EventResources::capture(&catalog), before);
    }

    #[test]
    fn schedule_of_a_deleted_or_replaced_group_does_not_belong_to_the_snapshot() {
        let groups = [(DEFAULT_GROUP, 0), ("reminders", 7), ("reminders", 6), ("deleted", 5)];
        assert_eq!(groups.map(|(name, id)| sample().has_group(name, id)), [true, true, false, false]);
    }

    #[test]
    fn restore_sets_the_description_of_the_default_bus_unless_it_has_one() {
        let mut catalog = new_cluster();
        for description in ["first", "second"] {
            let bus = Arc::new(Bus { description: Some(description.to_owned()), ..Bus::default() });
            let events = EventResources { buses: [(DEFAULT_BUS.to_owned(), bus)].into(), ..Default::default() };
            assert!(restore(&mut catalog, &events, true, usize::MAX).is_empty());
            assert!(events.steps(&catalog, true, || 0).is_empty());
            let restored = catalog.section::<Buses>().bus(DEFAULT_BUS).and_then(|bus| bus.description.as_deref());
            assert_eq!(restored, Some("first"));
        }
    }
}
