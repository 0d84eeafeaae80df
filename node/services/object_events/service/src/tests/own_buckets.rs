//! The events of the cluster's own buckets while their backlogs are full, or a row is unreadable.

use super::*;
use crate::entity::SETTINGS;
use stator_cluster::system_tables::SystemItems;
use stator_item::{Item, Lineage};
use stator_messaging::Messages;
use stator_objects::MemoryObjects;
use stator_s3_store::{OBJECTS, ObjectStore, Precondition, StoreError};
use tokio::time::sleep;

/// Long enough for the remaining deliveries.
const PAUSE: Duration = Duration::from_secs(30);

/// A node with the buckets 1 and 2, whose keys under `in/` have events.
struct OwnBuckets {
    nodes: TestNodes<(Messages, Arc<ObjectStore>)>,
    external: Shared,
}

impl OwnBuckets {
    async fn start(quota_bytes: u64) -> OwnBuckets {
        crate::state::register();
        stator_s3_model::state::register();
        let external = Shared::default();
        let shared = Arc::new(external.clone());
        let nodes = TestNodes::start(1, move |jobs, registry| {
            let (node, objects) = (jobs.node.clone(), Arc::new(MemoryObjects::new("objects")));
            let items = SystemItems { partition_client: node.partition_client(), tables: node.clone() };
            let store = ObjectStore::new(items, node.environment().clone(), objects, Default::default(), registry);
            let mut messaging = Messaging::new(jobs, &Settings { quota_bytes, ..Settings::default() }, registry);
            messaging.add_target("sqs", shared.clone());
            crate::start_jobs(jobs, &mut messaging, (shared.clone(), Some(&*store)), registry);
            let messages = messaging.messages.clone();
            messaging.start(jobs, registry);
            (messages, store)
        });
        let own = OwnBuckets { nodes: nodes.await, external };
        let (messages, client) = (own.messages(), own.nodes.node(1).partition_client());
        crate::drain_changes(messages, &client).await.unwrap();
        let (events, prefix) = (vec!["s3:ObjectCreated:*".into(), "s3:ObjectRemoved:*".into()], Some("in/".into()));
        let rules = vec![Rule { destination: "arn:aws:sqs:::q".to_owned(), events, prefix, ..Rule::default() }];
        let new = Arc::new(Configuration { rules, sends_to_eventbridge: false });
        for id in [1, 2] {
            let (name, update) = (id.to_string(), BucketUpdate::Own { id, expected: None, new: new.clone() });
            let bucket = Box::new(stator_s3_model::state::Bucket::new(&name, id, 0));
            let create = stator_s3_model::state::BucketChange::Create(bucket);
            for change in [create.into(), BucketChange { name, update, random: id }.into()] {
                messages.tables.change(change, messages.deadline(TIMEOUT)).await.unwrap();
            }
        }
        own
    }

    fn messages(&self) -> &Messages {
        &self.nodes.services(1).0
    }

    async fn put(&self, bucket: u128, key: &str) -> Result<(), StoreError> {
        let store = &self.nodes.services(1).1;
        let written = store.write(bucket, 0, None, futures::stream::empty::<Result<Bytes, StoreError>>()).await?;
        store.commit(key, written, Default::default()).await.map(drop)
    }

    /// Fills the backlog of bucket 1 while its queue is unavailable, and checks that only its new events are refused.
    async fn check_full_backlog(&self) {
        self.external.0.lock().send_errors = vec![SendError::Unavailable("down".to_owned()); 100_000];
        let mut expected = Vec::new();
        loop {
            assert!(expected.len() < 1_000, "the backlog has no bound");
            let key = format!("in/{:0>900}", expected.len());
            match self.put(1, &key).await {
                Ok(()) => expected.push(format!("Put {key}")),
                Err(error) => break assert_eq!(error, StoreError::EventsWaiting),
            }
            sleep(Duration::from_millis(100)).await;
        }
        let deleted = self.nodes.services(1).1.delete(1, "in/a", Precondition::None, Lineage::NONE).await;
        assert_eq!(deleted, Err(StoreError::EventsWaiting));
        assert_eq!(self.nodes.metric("stator_object_events_refused_writes_total"), 2.0);
        assert_eq!((self.put(1, "out/a").await, self.put(2, "in/other").await), (Ok(()), Ok(())));
        let is_stored = async || self.external.0.lock().events.iter().any(|event| event == "Put in/other");
        wait_until("the event of the other bucket", is_stored).await;

        self.external.0.lock().send_errors.clear();
        wait_until("room in the backlog", async || self.put(1, "in/last").await.is_ok()).await;
        sleep(PAUSE).await;
        expected.push("Put in/last".to_owned());
        let mut events = self.external.0.lock().events.clone();
        events.retain(|event| event != "Put in/other");
        assert!(events == expected, "{} events for {} acknowledged writes", events.len(), expected.len());
    }
}

#[test]
fn write_is_refused_at_the_buckets_share_of_the_quota_and_no_acknowledged_write_loses_its_event() {
    simulate(12, async {
        OwnBuckets::start(200_000).await.check_full_backlog().await;
    });
}

#[test]
fn write_is_refused_at_half_of_the_buckets_limit_and_no_acknowledged_write_loses_its_event() {
    simulate(13, async {
        let own = OwnBuckets::start(Settings::default().quota_bytes).await;
        let (messages, settings) =
            (own.messages(), stator_messages::Settings { version: 2, bytes_max: 50_000, ..SETTINGS });
        let entity = messages.tables.catalog().section::<NotifyingBuckets>().0["1"].entity;
        messages.configure(entity, settings, messages.deadline(TIMEOUT)).await.unwrap();
        own.check_full_backlog().await;
    });
}

#[test]
fn write_of_a_row_that_cannot_be_decoded_causes_no_deletion_event() {
    simulate(14, async {
        let own = OwnBuckets::start(Settings::default().quota_bytes).await;
        own.put(1, "in/a").await.unwrap();
        let node = own.nodes.node(1);
        let items = SystemItems { partition_client: node.partition_client(), tables: node.clone() };
        let table = items.table(OBJECTS, node.deadline(TIMEOUT)).await.unwrap();
        let key = (&*format!("{:032x}", 1), "in/a");
        assert!(items.get(table, key, node.deadline(TIMEOUT)).await.unwrap().is_some());
        items.put_if(table, key, Item::new(), None, node.deadline(TIMEOUT)).await.unwrap();
        own.put(1, "in/b").await.unwrap();
        wait_until("the last event", async || own.external.0.lock().events.iter().any(|it| it == "Put in/b")).await;
        assert_eq!(own.external.0.lock().events, ["Put in/a", "Put in/b"]);
    });
}
