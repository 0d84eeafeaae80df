//! A region tells another what it knows of a global table, and learns what that one knows: both ends.

use crate::messages::{Answer, Message, SharedTable};
use futures::future::try_join_all;
use stator_catalog::{Catalog, Change, GlobalTable, GlobalTableChange, TableDescription, TableStatus, global_table};
use stator_cluster::Node;
use stator_item::{RegionId, TableId};
use std::{collections::BTreeSet, time::Duration};

/// How long a region may take for an answer. It may have to make a table first.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Timeout for a change of the catalog. Twice this, [`REFRESH_MAX`] and [`READY_MAX`] together fit in [`ANSWER_MAX`],
/// so that a refusal arrives.
const CHANGE_MAX: Duration = Duration::from_secs(3);
/// Timeout for bringing this node's copy of the catalog up to date.
pub(crate) const REFRESH_MAX: Duration = Duration::from_secs(2);

/// How long a table may take until it is ACTIVE again, so that a region's news can be taken at last.
const READY_MAX: Duration = Duration::from_secs(2);

/// Why another region did not take what it was told. It is to be told again.
#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    #[error(transparent)]
    Region(#[from] stator_environment::RegionError),
    #[error("the region refused: {0}")]
    Refused(String),
    #[error("the region's answer cannot be read: {0}")]
    Answer(#[from] stator_format::FormatError),
    #[error("the catalog did not take the answer: {0}")]
    Change(#[from] stator_cluster::ChangeError),
}

/// Tells a region what is known here of a table, and has the catalog take what the region answers.
pub async fn share(
    node: &Node,
    to: RegionId,
    description: &TableDescription,
    global: GlobalTable,
) -> Result<(), ShareError> {
    let message = Message::Share(Box::new(SharedTable { description: description.clone(), global }));
    match call(node, to, &message).await? {
        Answer::Shared(Some(known)) => Ok(learn(node, known, description.clone()).await?),
        Answer::Shared(None) => Err(ShareError::Refused("it has no such table".to_owned())),
        other => Err(unexpected(other)),
    }
}

/// Shares a table with every region that receives its writes, including regions that the answers bring up.
///
/// After `Ok`, this node's catalog has every change of the table's replicas and settings that any of these regions
/// acknowledged before the call. Fails as soon as one region fails.
pub async fn share_with_all(node: &Node, table: TableId) -> Result<(), ShareError> {
    let mut asked = BTreeSet::new();
    loop {
        let catalog = node.catalog();
        let regions = catalog.regions();
        let (Some(own), Some(global), Some(description)) =
            (regions.own(), regions.table(table), catalog.table_by_id(table))
        else {
            return Ok(());
        };
        let unasked: Vec<RegionId> = global.receivers(own).filter(|region| asked.insert(*region)).collect();
        if unasked.is_empty() {
            return Ok(());
        }
        try_join_all(unasked.into_iter().map(|to| share(node, to, description, GlobalTable::clone(global)))).await?;
    }
}

pub(crate) async fn call(node: &Node, to: RegionId, message: &Message) -> Result<Answer, ShareError> {
    let body = stator_format::encode(message, 1_024).into();
    Ok(stator_format::decode(&node.regions().call(to, body, ANSWER_MAX).await?)?)
}

/// The error for a refusal, or for an answer that does not fit the message.
pub(crate) fn unexpected(answer: Answer) -> ShareError {
    match answer {
        Answer::Refused(reason) => ShareError::Refused(reason),
        other => ShareError::Refused(format!("it answered another question: {other:?}")),
    }
}

pub(crate) fn catalog_unavailable() -> Answer {
    Answer::Refused("its catalog does not answer".to_owned())
}

/// Answers a region that tells what it knows.
pub(crate) async fn answer(node: &Node, SharedTable { description, global }: SharedTable) -> Answer {
    // The sender deletes data because of this answer, so it must not come from an outdated copy of the catalog.
    if node.fresh_catalog(node.deadline(REFRESH_MAX)).await.is_none() {
        return catalog_unavailable();
    }
    let group = global.group;
    if let Err(error) = learn(node, global.clone(), description.clone()).await {
        return Answer::Refused(error.to_string());
    }
    // A replica that has everything gets its stream before it serves. Otherwise the other region would have to say it again.
    if global_table::is_news(&node.catalog(), &global) {
        let is_ready = |catalog: &Catalog| {
            let table = global_table::table_of(catalog, group).and_then(|(table, _)| catalog.table_by_id(table));
            table.is_none_or(|table| table.status == TableStatus::Active)
        };
        if node.catalog_becomes(is_ready, node.deadline(READY_MAX)).await
            && let Err(error) = learn(node, global, description).await
        {
            return Answer::Refused(error.to_string());
        }
    }
    Answer::Shared(global_table::known_group(&node.catalog(), group))
}

/// Has the catalog take what is known of a table elsewhere. It is asked only where that is news: regions repeat themselves.
pub async fn learn(
    node: &Node,
    known: GlobalTable,
    description: TableDescription,
) -> Result<(), stator_cluster::ChangeError> {
    if !global_table::is_news(&node.catalog(), &known) {
        return Ok(());
    }
    let description = Box::new(description);
    let change = GlobalTableChange::MergeReplicas { known, description, partitions: None, avoid: Vec::new() };
    node.change(Change::GlobalTable(Box::new(change)), node.deadline(CHANGE_MAX)).await.map(|_| ())
}
