//! Creates, changes and deletes tables.

use super::{capacity::Resource, global_indexes, global_tables, streams, strong_tables, table_update};
use crate::{
    AcceleratorView, Billing, BillingSpec, Catalog, CatalogRefusal, ContributorInsights, InsightsMode, KeySpan,
    LocalIndex, LocalIndexSpec, ON_DEMAND_WARM, Outcome, Stamp, StreamLabel, SystemTable, TABLES_BUSY_MAX, TABLES_MAX,
    TableDescription, TableSpec, TableStatus, TableUpdate, Throughput, TimeToLive, TimeToLiveStatus, placement,
    section::Event,
};
use stator_item::{IndexNumber, NodeId, TableId};
use std::{collections::BTreeMap, sync::Arc};

pub(crate) const TOO_MANY_TAGS: &str = "Number of Tags exceed the current limit for the provided ResourceArn";

impl Catalog {
    pub(crate) fn create_table(
        &mut self,
        spec: TableSpec,
        partitions: Option<u64>,
        tables_max: Option<u64>,
        avoid: &[NodeId],
        at: &Stamp,
    ) -> Result<Arc<TableDescription>, CatalogRefusal> {
        let tables_max = tables_max.map_or(TABLES_MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
        if self.derived.table_ids.contains_key(&spec.name) {
            return Err(CatalogRefusal::TableExists(spec.name));
        }
        debug_assert!(!SystemTable::is_name(&spec.name), "request validation rejects system table names");
        if self.derived.table_ids.len() >= tables_max {
            return Err(CatalogRefusal::LimitExceeded(format!(
                "Subscriber limit exceeded: There is a limit of {tables_max} tables per subscriber"
            )));
        }
        self.check_busy_tables()?;
        self.check_quotas(&spec)?;
        let policy = spec.resource_policy.clone();
        self.per_table.resource_policies.check_bytes(policy.as_deref().map_or(0, str::len))?;
        let table = self.add_table(spec, partitions, avoid, at)?;
        if let Some(policy) = policy {
            self.per_table.resource_policies.put((table.id, None), policy, &mut self.last_ids.resource_policy, at);
        }
        Arc::make_mut(&mut self.derived.table_ids).insert(table.name.clone(), table.id);
        Ok(table)
    }

    pub(super) fn create_system_table(
        &mut self,
        table: SystemTable,
        avoid: &[NodeId],
        at: &Stamp,
    ) -> Result<Outcome, CatalogRefusal> {
        if self.system_table(table).is_some() {
            return Ok(Outcome::Unchanged);
        }
        if !SystemTable::is_name(table.name()) {
            return Err(CatalogRefusal::Invalid("The name of a system table must start with `stator:`".to_owned()));
        }
        let expires = table.expires();
        let count = placement::partitions_of_system_table(self, table);
        let mut table = self.add_table(table.spec(), Some(count), avoid, at)?;
        if expires {
            // No partition has the table's description yet, so time to live can be enabled without incrementing the
            // description's version.
            let mut described = TableDescription::clone(&table);
            let (attribute, status) = (SystemTable::EXPIRES.to_owned(), TimeToLiveStatus::Enabling);
            described.time_to_live = Some(TimeToLive { attribute, status, changed_ms: at.now_ms });
            table = self.put_table(described);
        }
        self.derived.system_table_ids.insert(table.name.clone(), table.id);
        Ok(Outcome::Table(table))
    }

    fn add_table(
        &mut self,
        spec: TableSpec,
        partitions: Option<u64>,
        avoid: &[NodeId],
        at: &Stamp,
    ) -> Result<Arc<TableDescription>, CatalogRefusal> {
        let global_indexes = spec.global_indexes.clone();
        let stream = spec.stream;
        let index_requests = global_indexes.iter().map(|index| index.capacity.warm_throughput());
        let warm_requests: Vec<Throughput> = [spec.warm_throughput].into_iter().chain(index_requests).collect();
        let mut table = description(TableId(self.last_ids.table.0 + 1), spec, at);
        if let Some(view) = stream {
            self.enable_stream(&mut table, view, at)?;
        }
        for index in global_indexes {
            // The indexes get the ids directly after the table's id.
            let id = TableId(table.id.0 + 1 + table.global_indexes.len() as u64);
            global_indexes::add(&mut table, id, index, self.quotas())?;
        }
        self.last_ids.table = table.global_indexes.last().map_or(table.id, |index| index.id);
        let mut placer = placement::ReplicaPlacer::of(self, avoid);
        let indexes = table.global_indexes.iter().map(|index| (index.id, &index.billing, index.warm_throughput));
        let all = [(table.id, &table.billing, table.warm_throughput)].into_iter().chain(indexes);
        for ((id, billing, warm), request) in all.zip(warm_requests) {
            // A warm throughput that the request names counts even if it equals the default.
            let peak = if request == Throughput::default() {
                placement::requested_throughput(billing, warm)
            } else {
                billing.peak(warm)
            };
            self.place_partitions(id, peak, partitions, &mut placer);
        }
        Ok(self.put_table(table))
    }

    fn check_quotas(&self, spec: &TableSpec) -> Result<(), CatalogRefusal> {
        let quotas = self.quotas();
        match spec.billing {
            BillingSpec::Provisioned { throughput } => {
                quotas.check_provisioned(Resource::Table, throughput)?;
            }
            BillingSpec::OnDemand { throughput } => {
                quotas.check_on_demand(Resource::Table, throughput.unwrap_or_default().to_throughput())?;
            }
        }
        quotas.check_warm(Resource::Table, spec.warm_throughput)
    }

    /// Creates the partitions of a new table or index. If `count_override` is given, it overrides the computed number
    /// of partitions.
    pub(crate) fn place_partitions(
        &mut self,
        table: TableId,
        warm: Throughput,
        count_override: Option<u64>,
        placer: &mut placement::ReplicaPlacer,
    ) {
        let count =
            placement::partitions_of_new_table(warm, AcceleratorView(self).storage_nodes().count(), count_override);
        for number in 0..count {
            placer.add_partition(self, table, KeySpan::slice(number, count), number);
        }
    }

    /// Removes the partitions of a deleted table or index.
    pub(crate) fn remove_partitions(&mut self, table: TableId) {
        let closed: Vec<_> = self.derived.routing.partitions(table).cloned().collect();
        for partition in closed {
            self.derived.routing.remove(&partition);
            self.placement.remove_partition(partition.id);
        }
        crate::resize::remove_table(self, table);
    }

    pub(super) fn check_busy_tables(&self) -> Result<(), CatalogRefusal> {
        if self.tables.values().filter(|table| table.status != TableStatus::Active).count() >= TABLES_BUSY_MAX {
            return Err(CatalogRefusal::LimitExceeded(format!(
                "Subscriber limit exceeded: Only {TABLES_BUSY_MAX} tables can be created, updated, or deleted \
                 simultaneously"
            )));
        }
        Ok(())
    }

    pub(super) fn put_table(&mut self, table: TableDescription) -> Arc<TableDescription> {
        let table = Arc::new(table);
        self.derived.index_owners.retain(|_, owner| *owner != table.id);
        self.derived.index_owners.extend(table.global_indexes.iter().map(|index| (index.id, table.id)));
        self.per_table.remove_without_stream(&table);
        self.tables.insert(table.id, table.clone());
        table
    }

    pub(super) fn table_named(&self, name: &str) -> Result<&Arc<TableDescription>, CatalogRefusal> {
        self.table(name).ok_or_else(|| CatalogRefusal::NoSuchTable(name.to_owned()))
    }

    pub(super) fn update_table(
        &mut self,
        name: &str,
        update: &TableUpdate,
        partitions: Option<u64>,
        avoid: &[NodeId],
        at: &Stamp,
    ) -> Result<Outcome, CatalogRefusal> {
        let table = self.table_named(name)?;
        if table.status != TableStatus::Active {
            return Err(CatalogRefusal::TableBusy { name: name.to_owned(), status: table.status });
        }
        global_tables::check_update(self, table.id, update)?;
        strong_tables::check_update(self, table.id)?;
        self.check_busy_tables()?;
        let quotas = self.quotas();
        quotas.check_update(Resource::Table, &update.capacity())?;
        let was_provisioned = matches!(table.billing, Billing::Provisioned { .. });
        let mut table = TableDescription::clone(table);
        table_update::apply(&mut table, update, at)?;
        let is_switched = was_provisioned && matches!(table.billing, Billing::OnDemand { .. });
        if is_switched {
            let before = self.per_table.on_demand_switches.get(&table.id).map(Vec::as_slice).unwrap_or_default();
            quotas.check_switch(before, at)?;
        }
        if let Some(stream) = update.stream {
            self.update_stream(&mut table, stream, at)?;
        }
        let next = TableId(self.last_ids.table.0 + 1);
        let new_index = global_indexes::update(&mut table, update, next, quotas, at)?;
        if is_switched {
            self.record_on_demand_switch(table.id, at);
        }
        table.status = TableStatus::Updating;
        table.version += 1;
        if let Some((id, warm)) = new_index {
            self.last_ids.table = id;
            let mut placer = placement::ReplicaPlacer::of(self, avoid);
            self.place_partitions(id, warm, partitions, &mut placer);
        }
        Ok(Outcome::Table(self.put_table(table)))
    }

    pub(super) fn delete_table(&mut self, name: &str) -> Result<Outcome, CatalogRefusal> {
        let table = self.table_named(name)?;
        match table.status {
            // "If table is already in the DELETING state, no error is returned" (AWS API reference, DeleteTable).
            TableStatus::Deleting => return Ok(Outcome::Table(table.clone())),
            TableStatus::Creating | TableStatus::Updating => {
                return Err(CatalogRefusal::TableBusy { name: name.to_owned(), status: table.status });
            }
            TableStatus::Active => {}
        }
        if table.deletion_protection {
            return Err(CatalogRefusal::DeletionProtected(name.to_owned()));
        }
        // "During the backfilling phase, you can't delete its parent table" (Developer Guide, Managing GSIs).
        if table.global_indexes.iter().any(|index| !index.is_queryable()) {
            return Err(CatalogRefusal::TableBusy { name: name.to_owned(), status: TableStatus::Updating });
        }
        strong_tables::check_deletion(self, table.id)?;
        let table = TableDescription::clone(table);
        if global_tables::start_replica_deletion(self, table.id)? {
            return Ok(Outcome::Table(Arc::new(TableDescription { status: TableStatus::Deleting, ..table })));
        }
        Ok(begin_deletion(self, table))
    }

    pub(super) fn table_ready(&mut self, id: TableId, version: u64, at: &Stamp) -> Outcome {
        let Some(table) = self.tables.get(&id).filter(|_| !self.per_table.loading.contains(&id)) else {
            return Outcome::Unchanged;
        };
        if table.version != version || !matches!(table.status, TableStatus::Creating | TableStatus::Updating) {
            return Outcome::Unchanged;
        }
        let mut table = TableDescription::clone(table);
        let is_new = table.status == TableStatus::Creating;
        table.status = TableStatus::Active;
        for index in &mut table.global_indexes {
            global_indexes::ready(index, is_new);
        }
        streams::ready(&mut table, at);
        Outcome::Table(self.put_table(table))
    }

    pub(super) fn table_deleted(&mut self, id: TableId, at: &Stamp) -> Outcome {
        if self.tables.get(&id).is_none_or(|table| table.status != TableStatus::Deleting) {
            return Outcome::Unchanged;
        }
        if let Some(table) = self.tables.remove(&id) {
            Arc::make_mut(&mut self.derived.table_ids).remove(&table.name);
            self.derived.system_table_ids.remove(&table.name);
            self.per_table.insights.remove(&id);
            self.per_table.accelerations.remove(&id);
            self.per_table.five_replicas.remove(&id);
            // The table's resource policy stays until the table's backups are deleted.
            self.per_table.on_demand_switches.remove(&id);
            global_tables::on_table_deleted(self, id);
            strong_tables::forget(self, id);
            self.per_table.scalable_targets.retain(|dimension, _| dimension.table != id);
            for index in &table.global_indexes {
                self.per_table.insights.remove(&index.id);
                self.derived.index_owners.remove(&index.id);
                self.remove_partitions(index.id);
            }
            self.notify(Event::TableDeleted(id));
            if !table.streams.is_empty() {
                self.keep_streams_of(table, at);
                return Outcome::Done;
            }
        }
        self.remove_partitions(id);
        Outcome::Done
    }

    /// Adds and removes tags. The table's version is not incremented, because partitions do not use tags.
    pub(super) fn change_tags(
        &mut self,
        name: &str,
        stream: Option<StreamLabel>,
        set: BTreeMap<String, String>,
        remove: &[String],
        at: &Stamp,
    ) -> Result<Outcome, CatalogRefusal> {
        if let Some(stream) = stream {
            return crate::stream_tags::change(self, (name, stream), set, remove, at);
        }
        let table = self.table_named(name)?;
        if table.status == TableStatus::Deleting {
            return Err(CatalogRefusal::TableBusy { name: name.to_owned(), status: table.status });
        }
        let mut changed = TableDescription::clone(table);
        stator_aws::tags::apply(&mut changed.tags, set, remove, CatalogRefusal::Invalid(TOO_MANY_TAGS.to_owned()))?;
        if changed == **table {
            return Ok(Outcome::Unchanged);
        }
        Ok(Outcome::Table(self.put_table(changed)))
    }

    pub(super) fn change_insights(
        &mut self,
        name: &str,
        index: Option<&str>,
        mode: Option<InsightsMode>,
        at: &Stamp,
    ) -> Result<Outcome, CatalogRefusal> {
        let table = self.table_named(name)?;
        if table.status == TableStatus::Deleting {
            return Err(CatalogRefusal::NoSuchTable(name.to_owned()));
        }
        let id = match index {
            None => table.id,
            Some(index) => {
                let found = table.global_index(index).filter(|index| index.is_maintained());
                found.ok_or_else(|| CatalogRefusal::NoSuchIndex(index.to_owned()))?.id
            }
        };
        if self.insights(id).and_then(|insights| insights.mode) == mode {
            return Ok(Outcome::Unchanged);
        }
        self.per_table.insights.insert(id, ContributorInsights { mode, changed_ms: at.now_ms });
        Ok(Outcome::Done)
    }
}

fn description(id: TableId, spec: TableSpec, at: &Stamp) -> TableDescription {
    let capacity = match spec.billing {
        BillingSpec::OnDemand { .. } => ON_DEMAND_WARM,
        BillingSpec::Provisioned { throughput } => throughput,
    };
    let billing = match spec.billing {
        BillingSpec::OnDemand { throughput } => Billing::OnDemand { throughput },
        BillingSpec::Provisioned { throughput } => {
            Billing::Provisioned { throughput, last_increase_ms: None, last_decrease_ms: None, decreases_today: 0 }
        }
    };
    TableDescription {
        id,
        name: spec.name,
        version: 1,
        status: TableStatus::Creating,
        created_ms: at.now_ms,
        key: spec.key,
        local_indexes: spec.local_indexes.into_iter().enumerate().map(numbered).collect(),
        on_demand_since_ms: matches!(billing, Billing::OnDemand { .. }).then_some(at.now_ms),
        billing,
        warm_throughput: table_update::initial_warm(spec.warm_throughput, capacity),
        class: spec.class,
        class_changed_ms: None,
        deletion_protection: spec.deletion_protection,
        sse: spec.sse,
        tags: spec.tags,
        streams: Vec::new(),
        global_indexes: Vec::new(),
        time_to_live: None,
        settings_replication: spec.settings_replication,
    }
}

fn numbered((position, index): (usize, LocalIndexSpec)) -> LocalIndex {
    let number = u16::try_from(position + 1).unwrap_or(u16::MAX);
    LocalIndex { number: IndexNumber(number), name: index.name, range: index.range, projection: index.projection }
}

/// Marks a table as DELETING and disables its stream. The table is removed once its partitions are closed.
pub(crate) fn begin_deletion(catalog: &mut Catalog, mut table: TableDescription) -> Outcome {
    table.status = TableStatus::Deleting;
    table.version += 1;
    streams::disable(&mut table);
    Outcome::Table(catalog.put_table(table))
}
