//! Stale reads. Before a write, the node reads the item with strong consistency and keeps it for the rule's delay,
//! counted from the start of that read. So a stale value was really stored, at most that long ago.

use super::FaultyClient;
use bytes::Bytes;
use stator_aws::render;
use stator_catalog::TableDescription;
use stator_cluster::{Consistency, Deadline};
use stator_commands::{
    Command, Refusal, Reply,
    admission::AdmittedRead,
    items::{Get, GetReply, ItemsAs, Page, PageReply, projected},
};
use stator_environment::BoxFuture;
use stator_faults_service::Kind;
use stator_item::{IndexNumber, Key, TableId, row::decode_item_shallow, size::item_size_encoded};
use stator_rows::items::key_of_item;

/// Keeps the current value of an item that is about to be written, if a rule for stale reads selects its table.
pub(super) async fn remember(client: &FaultyClient, id: TableId, key: &Key, deadline: Deadline) {
    let faults = &client.faults;
    let Some(delay) = client.table_with(id).and_then(|it| faults.delay(Kind::StaleRead, &it.name, None)) else {
        return;
    };
    let (until, get) = (faults.environment.clock.elapsed() + delay, Get { key: key.clone(), projection: None });
    if let Ok(item) = client.inner.ask((id, key.position()), get, Consistency::Strong, deadline).await {
        faults.previous_items.lock().insert((id, key.clone()), item, until);
    }
}

fn previous(client: &FaultyClient, id: TableId, key: &Key) -> Option<GetReply> {
    client.faults.previous_items.lock().get(id, key, client.faults.environment.clock.elapsed()).cloned()
}

/// Returns whether a rule makes the request's reads of this table stale, and records the hit.
fn inject(client: &FaultyClient, id: TableId) -> bool {
    client.choose_for(Kind::StaleRead, id).inspect(|choice| client.record(choice)).is_some()
}

/// Returns the command's page if it reads the table's own items. A count of one item is left out, because PartiQL uses
/// it to find out whether anything follows.
fn page_of(command: &mut Command) -> Option<&mut Page> {
    let page = match command {
        Command::Page(page) => page,
        Command::AdmittedRead(read) => match &mut **read {
            AdmittedRead::Page { page, .. } => &mut **page,
            AdmittedRead::TransactGet(_) => return None,
        },
        _ => return None,
    };
    let is_probe = page.items_as == ItemsAs::Count && page.items_max == Some(1);
    (page.index == IndexNumber::ITEMS && !is_probe).then_some(page)
}

/// Runs an eventually consistent read with `send`, and replaces the items that were just written if a rule says so.
pub(super) async fn read<'a>(
    client: &FaultyClient,
    id: TableId,
    mut command: Command,
    send: impl FnOnce(Command) -> BoxFuture<'a, Result<Reply, Refusal>>,
) -> Result<Reply, Refusal> {
    let Some(table) = client.table_with(id).filter(|_| client.faults.previous_items.lock().has_table(id)) else {
        return send(command).await;
    };
    if let Command::Get(Get { key, projection }) = &command {
        let (key, projection) = (key.clone(), projection.clone());
        let current = send(command).await?;
        let stale = previous(client, id, &key).and_then(|item| item.project(projection.as_ref()).ok()).map(Reply::Get);
        return Ok(stale.filter(|stale| *stale != current && inject(client, id)).unwrap_or(current));
    }
    let Some(page) = page_of(&mut command) else { return send(command).await };
    // Read whole items, because the filter and the projection must apply to the stale values.
    let whole = Page { filter: None, projection: None, items_as: ItemsAs::Encoded, ..page.clone() };
    let requested = std::mem::replace(page, whole);
    match send(command).await? {
        Reply::Page(reply) => stale_page(client, table, &requested, reply)
            .map(Reply::Page)
            .ok_or_else(|| Refusal::Unavailable("an item cannot be decoded".to_owned())),
        other => Ok(other),
    }
}

/// Turns a page of whole items into the reply to `requested`. An item that was just deleted stays absent, and one
/// whose stale value would take the page beyond its size limit stays current.
fn stale_page(
    client: &FaultyClient,
    table: &TableDescription,
    requested: &Page,
    reply: PageReply,
) -> Option<PageReply> {
    let mut page = PageReply { items: Vec::new(), count: 0, scanned_count: 0, ..reply };
    for current in reply.items {
        let stale = key_of_item(table, &current).ok()?.and_then(|key| previous(client, table.id, &key));
        let mut item = Some(current.clone());
        if let Some(stale) = stale.filter(|stale| stale.item != item) {
            let bytes = page.read_bytes.saturating_sub(item_size_encoded(&current).ok()? as u64) + stale.read_bytes;
            if (bytes < requested.bytes_max || bytes <= page.read_bytes) && inject(client, table.id) {
                (item, page.read_bytes) = (stale.item, bytes);
            }
        }
        let Some(item) = item else { continue };
        page.scanned_count += 1;
        if let Some(filter) = &requested.filter
            && !filter.evaluate(&decode_item_shallow(&item).ok()?)
        {
            continue;
        }
        page.count += 1;
        let item = requested.projection.as_ref().map_or(Ok(item.clone()), |it| projected(it, &item)).ok()?;
        match requested.items_as {
            ItemsAs::Encoded => page.items.push(item),
            ItemsAs::Json => {
                let mut json = vec![b','];
                render::item(&item, &mut json).ok()?;
                page.items.push(Bytes::from(json));
            }
            ItemsAs::Count => {}
        }
    }
    Some(page)
}
