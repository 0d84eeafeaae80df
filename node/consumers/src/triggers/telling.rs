//! Tells a mapping's destination about records that were discarded.

use super::{Triggers, function_name};
use bytes::Bytes;
use futures::future::join_all;
use stator_catalog::{Destination, Mapping, TableDescription};
use stator_changelog::{ChangedBy, HOPS_MAX};
use stator_cluster::{Consistency, Deadline};
use stator_invocation::{InvokeError, Invoked, denies_put_item};
use stator_item::{Item, Key, KeyPart, Uuid, Value, row};
use stator_partition::{
    Refusal,
    items::{Put, WriteOptions},
};
use stator_trigger::{Discard, Source, discard};
use std::time::Duration;

/// Items that are put at once.
const PUTS_AT_ONCE: usize = 25;
/// How long one put may take.
const PUT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub(super) enum TellError {
    #[error("{0}")]
    Invoke(#[from] InvokeError),
    #[error("the function failed")]
    Failed,
    #[error("there is no such table, or its key is not a string alone")]
    NoTable,
    #[error("the table's policy denies PutItem to the function's role")]
    Denied,
    #[error("{0}")]
    Refused(#[from] Refusal),
}

pub(super) struct Telling<'a> {
    pub triggers: &'a Triggers,
    pub mapping: &'a Mapping,
    pub source: &'a Source,
}

impl<'a> Telling<'a> {
    pub async fn tell<F: Future<Output = Result<Invoked, InvokeError>>>(
        &self,
        discard: &Discard,
        invoke: impl FnOnce(&'a str, Bytes, u8) -> F,
    ) -> Result<(), TellError> {
        let environment = self.triggers.node.environment();
        let request_id = Uuid::random(environment.random.next_u128()).to_string();
        let telling = discard::Telling {
            source: self.source,
            mapping: self.mapping.id,
            function: &self.mapping.settings.function,
            request_id: &request_id,
            now_ms: environment.clock.wall_ms(),
        };
        match &self.mapping.settings.on_failure {
            None => Ok(()),
            // The destination's own changes may have caused these records: telling it again would make an endless loop.
            Some(_) if discard.hops() > HOPS_MAX && !self.allows_recursion() => Err(InvokeError::Looped.into()),
            Some(Destination::Function(function)) => {
                match invoke(function, discard.event(telling), discard.hops().saturating_add(1)).await {
                    Ok(Invoked::Answered(_)) => Ok(()),
                    Ok(Invoked::Failed { .. }) => Err(TellError::Failed),
                    Err(error) => Err(error.into()),
                }
            }
            Some(Destination::Table(table)) => {
                let table = self.table(table).await?;
                if self.is_denied(&table) {
                    return Err(TellError::Denied);
                }
                let items = discard.items(&table.key.hash.name, telling);
                for some in items.chunks(PUTS_AT_ONCE) {
                    let puts = join_all(some.iter().map(|item| self.put(&table, item, discard))).await;
                    puts.into_iter().collect::<Result<(), _>>()?;
                }
                Ok(())
            }
        }
    }

    fn allows_recursion(&self) -> bool {
        let (catalog, name) = (self.triggers.node.catalog(), function_name(&self.mapping.settings.function));
        catalog.functions().get(name).is_some_and(|function| function.allows_recursion)
    }

    fn is_denied(&self, table: &TableDescription) -> bool {
        let (catalog, name) = (self.triggers.node.catalog(), function_name(&self.mapping.settings.function));
        // A deleted function has no role, so only statements for all principals apply to it.
        let role = catalog.functions().get(name).map_or("", |function| &function.latest.configuration.role);
        let now_ms = self.triggers.node.environment().clock.wall_ms();
        self.triggers.policies_are_enforced && denies_put_item(&catalog, table, name, role, now_ms)
    }

    fn deadline(&self) -> Deadline {
        Deadline(self.triggers.node.environment().clock.elapsed() + PUT_MAX)
    }

    async fn table(&self, name: &str) -> Result<std::sync::Arc<TableDescription>, TellError> {
        let table = self.triggers.door.table(name, self.deadline()).await?.ok_or(TellError::NoTable)?;
        if table.has_only_string_hash_key() { Ok(table) } else { Err(TellError::NoTable) }
    }

    async fn put(&self, table: &TableDescription, item: &Item, discard: &Discard) -> Result<(), TellError> {
        let Some(Value::String(hash)) = item.get(&table.key.hash.name) else { return Err(TellError::NoTable) };
        let key = Key { hash: KeyPart::String(hash.clone()), range: None };
        let place = (table.id, key.token());
        let item = row::item_encoding(item).into();
        let by = ChangedBy::at(discard.hops().saturating_add(1));
        let put = Put { key, item, options: WriteOptions { by, ..WriteOptions::default() } };
        self.triggers.door.ask(place, put, Consistency::Strong, self.deadline()).await?;
        Ok(())
    }
}
