//! Tests on real nodes in paused time, with a toy service. Its *outboxes* push each delivery to the queue or function
//! that the delivery's target names.

mod failures;
mod jobs;
mod logs;
mod receivers;
mod resizes;

use crate::*;
use bytes::Bytes;
use parking_lot::Mutex;
use stator_catalog::{Catalog, SystemTable};
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_item::{Lineage, Token};
use stator_messages::{
    Action, Append, Appended, DueTime, EntityId, Mode, NewDelivery, NewMessage, Refusal, Settlement, Stored,
};
use stator_testkit::simulate;
use stator_testkit_nodes::{TIMEOUT, TestNodes, wait_until};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const VISIBILITY: Duration = Duration::from_secs(30);
const KIND: u8 = 200;
/// The target of deliveries that go to `QUEUE`. Every other target is a function.
const TO_QUEUE: &str = "queue";
const QUEUE: EntityId = entity(1, 1 << 60);
const OUTBOX: EntityId = entity(2, 15 << 60);

const fn entity(number: u128, token: u64) -> EntityId {
    EntityId { token: Token(token), id: (KIND as u128) << 120 | number }
}

fn settings() -> stator_messages::Settings {
    let (retention_ms, delay_max_ms) = (3_600_000, 600_000);
    stator_messages::Settings { version: 1, retention_ms, bytes_max: 1 << 30, delay_max_ms, dead_letter: None }
}

/// The state of the toy service, which all nodes share.
#[derive(Default)]
struct World {
    /// The bodies that functions were called with, and the times of the calls.
    calls: Mutex<Vec<(Bytes, Instant)>>,
    /// The settings that replace the default ones in the catalog. `None` removes the entity from it.
    definitions: Mutex<BTreeMap<EntityId, Option<stator_messages::Settings>>>,
    /// The number of further pushes to the queue that hang after the queue has stored their messages.
    hangs: Mutex<u32>,
}

struct Toy {
    messages: Messages,
    world: Arc<World>,
}

impl Toy {
    async fn push_to_queue(&self, batch: &Batch) -> Vec<Settlement> {
        let forwarded =
            |stored: &Stored| NewMessage { origin: batch.origin(stored), ..pulled(stored.message.body.clone()) };
        let append = append_of(batch.deliveries.iter().map(forwarded));
        if self.messages.append(QUEUE, append, self.messages.deadline(5 * SECOND)).await.is_err() {
            return batch.retry_all();
        }
        let hangs = {
            let mut hangs = self.world.hangs.lock();
            hangs.checked_sub(1).map(|left| *hangs = left).is_some()
        };
        if hangs {
            std::future::pending::<()>().await;
        }
        batch.settle_all(&Action::Delete)
    }
}

impl EntityHandler for Toy {
    fn kind(&self) -> Kind {
        Kind {
            number: KIND,
            name: "toy",
            is_in_catalog: true,
            concurrency: 8,
            batch_count_max: 10,
            batch_bytes_max: 1 << 20,
        }
    }

    fn definition(&self, _: &Catalog, entity: EntityId) -> Option<Definition> {
        let settings = self.world.definitions.lock().get(&entity).cloned().unwrap_or(Some(settings()))?;
        Some(Definition { name: format!("n{}", entity.id as u64), settings })
    }

    /// A function runs for as many seconds as its target says.
    fn push<'a>(&'a self, batch: &'a Batch, _: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(async move {
            let first = &batch.deliveries[0];
            let Ok(seconds) = String::from_utf8_lossy(&first.delivery.target).parse() else {
                return self.push_to_queue(batch).await;
            };
            self.world.calls.lock().push((first.message.body.clone(), Instant::now()));
            sleep(Duration::from_secs(seconds)).await;
            batch.settle_all(&Action::Delete)
        })
    }
}

struct Cluster {
    nodes: TestNodes<Messages>,
    world: Arc<World>,
}

fn run(test: impl AsyncFnOnce(&mut Cluster)) {
    run_with(3, Settings::default(), test);
}

fn run_with(count: u64, settings: Settings, test: impl AsyncFnOnce(&mut Cluster)) {
    simulate(1, async {
        let world = Arc::<World>::default();
        let shared = world.clone();
        let nodes = TestNodes::start(count, move |jobs, registry| {
            let mut messaging = Messaging::new(jobs, &settings, registry);
            let messages = messaging.messages.clone();
            messaging.add_handler(Arc::new(Toy { messages: messages.clone(), world: shared.clone() }));
            messaging.start(jobs, registry);
            messages
        });
        Box::pin(test(&mut Cluster { nodes: nodes.await, world })).await;
    });
}

fn message(body: impl Into<Bytes>, mode: Mode, target: &'static str, group: Option<&'static str>) -> NewMessage {
    let delivery = NewDelivery { mode, target: target.into(), group: group.map(Bytes::from), due: DueTime::After(0) };
    NewMessage {
        body: body.into(),
        lineage: Lineage::NONE,
        deduplication_id: None,
        origin: None,
        deliveries: vec![delivery],
    }
}

fn pulled(body: impl Into<Bytes>) -> NewMessage {
    message(body, Mode::Pull, "", None)
}

/// Returns an event for a function that runs for `seconds`.
fn event(body: impl Into<Bytes>, seconds: &'static str) -> NewMessage {
    message(body, Mode::Push, seconds, None)
}

fn after(delay: Duration, mut message: NewMessage) -> NewMessage {
    message.deliveries[0].due = DueTime::After(delay.as_millis() as u64);
    message
}

fn append_of(messages: impl IntoIterator<Item = NewMessage>) -> Append {
    Append { settings: Some(settings()), settings_version: None, messages: Vec::from_iter(messages) }
}

fn options(count_max: u32, wait: Duration) -> ReceiveOptions {
    ReceiveOptions { count_max, bytes_max: 1 << 20, visibility_timeout: VISIBILITY, wait, request_timeout: TIMEOUT }
}

fn bodies(deliveries: &[Stored]) -> Vec<Bytes> {
    deliveries.iter().map(|stored| stored.message.body.clone()).collect()
}

impl Cluster {
    /// Returns the client of the first running node.
    fn client(&self) -> &Messages {
        self.nodes.services(self.nodes.running()[0])
    }

    fn deadline(&self) -> Deadline {
        self.client().deadline(TIMEOUT)
    }

    async fn append(&self, entity: EntityId, messages: impl IntoIterator<Item = NewMessage>) -> Vec<Appended> {
        self.client().append(entity, append_of(messages), self.deadline()).await.unwrap()
    }

    async fn receive(&self, count_max: u32, wait: Duration) -> Vec<Stored> {
        self.client().receive(QUEUE, options(count_max, wait)).await.unwrap()
    }

    /// Returns whether the receipt was valid.
    async fn settle(&self, stored: &Stored, action: Action) -> bool {
        let settlement = Settlement { receipt: stored.receipt(), action };
        self.client().settle(QUEUE, vec![settlement], self.deadline()).await.unwrap()[0]
    }

    async fn bytes(&self, entity: EntityId) -> u64 {
        self.client().inspect(entity, Mode::Pull, 0, self.deadline()).await.unwrap().bytes
    }

    fn leader(&self, entity: EntityId) -> u64 {
        let leads = |id: &u64| {
            let node = self.nodes.node(*id);
            node.leads(node.catalog().system_table(SystemTable::MESSAGES).unwrap().id, entity.token)
        };
        self.nodes.running().into_iter().find(leads).expect("the partition should have a leader")
    }

    fn calls(&self) -> Vec<Bytes> {
        self.world.calls.lock().iter().map(|(body, _)| body.clone()).collect()
    }
}
