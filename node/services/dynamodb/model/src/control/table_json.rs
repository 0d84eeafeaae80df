//! Renders the table description that DescribeTable and the other table operations return.

use crate::{
    api::operation::{
        key_json::{key_elements, key_schema},
        streams::{label_text, view_name},
    },
    control::{class_name, global_tables},
};
use stator_aws::{
    arn::Owner,
    render::{self, List, Object, seconds},
};
use stator_catalog::{
    Billing, DistanceFunction, GlobalIndex, GlobalTable, IndexProjection, IndexStatus, KeyAttribute, LocalIndex,
    TableClass, TableDescription, TableSpec, TableStatus, Throughput, VectorSchema,
    archive::{Restore, RestoreSource},
    encryption::EncryptionStatus,
    strong_table::StrongTable,
};
use stator_commands::items::IndexCount;
use stator_item::{IndexNumber, TableId};
use std::collections::BTreeMap;

const DAY_MS: u64 = 86_400_000;

/// All the data needed to render a table description in a response.
#[derive(Clone, Copy, Debug)]
pub struct TableView<'a> {
    /// The table's catalog entry.
    pub table: &'a TableDescription,
    /// Overrides the table's own status. CreateTable always reports CREATING and DeleteTable always DELETING,
    /// regardless of progress. Both also omit the fields that DynamoDB omits in those responses.
    pub status: Option<TableStatus>,
    /// The request, in the response of CreateTable. That response has only the warm throughputs that were requested.
    pub requested: Option<&'a TableSpec>,
    /// Item and byte counts of the table and its local indexes, summed over the partitions. Missing counts are reported
    /// as 0.
    pub counts: &'a [IndexCount],
    /// Item and byte counts of each global index, by index id.
    pub global_counts: &'a BTreeMap<TableId, IndexCount>,
    /// Region and account, used to build ARNs.
    pub owner: &'a Owner,
    /// The global table that this table is a replica of, or `None` if the table exists only in this region.
    pub global: Option<&'a GlobalTable>,
    /// The table's state if that global table is strongly consistent.
    pub strong: Option<&'a StrongTable>,
    /// Whether this region's replica may leave the global table and continue as a standalone table (disassociation).
    pub may_disassociate: bool,
    /// The restore that is creating the table, if any.
    pub restore: Option<&'a Restore>,
    /// The cluster's encryption at rest, or `None` if no node encrypts anything.
    pub encryption: Option<EncryptionStatus>,
    /// Current time, in milliseconds since the Unix epoch.
    pub now_ms: u64,
}

/// Selects the response field that holds the table description.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The `Table` member, used by DescribeTable.
    Table,
    /// The `TableDescription` member, used by CreateTable, UpdateTable and DeleteTable.
    TableDescription,
}

impl TableView<'_> {
    /// Writes the response body to `out`.
    pub fn render(&self, reply: Reply, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        let name = match reply {
            Reply::Table => "Table",
            Reply::TableDescription => "TableDescription",
        };
        self.description(reply, body.member(name));
        body.end();
    }

    fn description(&self, reply: Reply, out: &mut Vec<u8>) {
        let table = self.table;
        let is_full_description = self.status != Some(TableStatus::Deleting);
        let mut object = Object::begin(out);
        render::string(&table.name, object.member("TableName"));
        if is_full_description {
            attribute_definitions(table, object.member("AttributeDefinitions"));
            key_schema(&table.key.hash, table.key.range.as_ref(), object.member("KeySchema"));
            seconds(table.created_ms, object.member("CreationDateTime"));
        }
        render::string(self.status().name(), object.member("TableStatus"));
        self.throughput(&table.billing, object.member("ProvisionedThroughput"));
        let count = self.count(IndexNumber::ITEMS);
        render::integer(count.bytes, object.member("TableSizeBytes"));
        render::integer(count.items, object.member("ItemCount"));
        render::string(&self.owner.table_arn(&table.name), object.member("TableArn"));
        render::string(&self.table_id(), object.member("TableId"));
        self.billing(&mut object);
        if is_full_description {
            self.indexes(&mut object);
        }
        self.stream(&mut object);
        self.class(&mut object);
        self.server_side_encryption(&mut object);
        if let Some(restore) = self.restore {
            restore_summary(restore, self.owner, object.member("RestoreSummary"));
        }
        if let Some(global) = self.global {
            self.replicas(global, reply, &mut object);
        } else if let Some(is_enabled) = table.settings_replication {
            let mode = if is_enabled { "ENABLED" } else { "DISABLED" };
            render::string(mode, object.member("GlobalTableSettingsReplicationMode"));
        }
        let protected = if table.deletion_protection { "true" } else { "false" };
        object.member("DeletionProtectionEnabled").extend_from_slice(protected.as_bytes());
        object.end();
    }

    /// Writes `SSEDescription`. As in DynamoDB, only a table that was given an `SSESpecification` has it. The key is
    /// always `alias/aws/dynamodb`, because the nodes' master keys have no ARN.
    fn server_side_encryption(&self, object: &mut Object<'_>) {
        if let Some(status) = self.encryption.filter(|_| self.table.sse) {
            let mut description = Object::begin(object.member("SSEDescription"));
            render::string(status.name(), description.member("Status"));
            render::string("KMS", description.member("SSEType"));
            render::string(&self.owner.dynamodb_key_arn(), description.member("KMSMasterKeyArn"));
            description.end();
        }
    }

    /// Writes the global table fields. As in AWS, the UpdateTable response omits replicas that are still being created.
    fn replicas(&self, global: &GlobalTable, reply: Reply, object: &mut Object<'_>) {
        const MODE: (&str, &str) = ("GlobalTableSettingsReplicationMode", "ENABLED_WITH_OVERRIDES");
        render::string("2019.11.21", object.member("GlobalTableVersion"));
        let mut list = List::begin(object.member("Replicas"));
        for (region, replica) in global_tables::others(global, self.owner) {
            let (status, reason) = global_tables::status(replica);
            if reply == Reply::TableDescription && status == "CREATING" {
                continue;
            }
            let mut object = Object::begin(list.element());
            render::string(&replica.region, object.member("RegionName"));
            render::string(status, object.member("ReplicaStatus"));
            if let Some(reason) = reason {
                render::string(reason, object.member("ReplicaStatusDescription"));
            }
            if let Some((_, settings)) = global.settings.replica(region) {
                global_tables::write_settings(settings, &mut object);
            }
            write_warm_throughput(self.table.warm_throughput, "ACTIVE", &mut object);
            render::string(MODE.1, object.member(MODE.0));
            object.end();
        }
        list.end();
        render::string(MODE.1, object.member(MODE.0));
        match self.strong {
            Some(strong) => global_tables::write_consistency(strong, object),
            None => render::flag(!self.may_disassociate, object.member("DisassociationProtectionEnabled")),
        }
    }

    fn indexes(&self, object: &mut Object<'_>) {
        let table = self.table;
        if !table.local_indexes.is_empty() {
            let mut list = List::begin(object.member("LocalSecondaryIndexes"));
            for index in &table.local_indexes {
                self.local_index(index, list.element());
            }
            list.end();
        }
        let mut global = table.global_indexes.iter().filter(|index| index.vector.is_none()).peekable();
        if global.peek().is_some() {
            let mut list = List::begin(object.member("GlobalSecondaryIndexes"));
            global.for_each(|index| self.global_index(index, list.element()));
            list.end();
        }
        let mut vector = table.vector_indexes().peekable();
        if vector.peek().is_some() {
            let mut list = List::begin(object.member("VectorIndexes"));
            vector.for_each(|(index, schema)| self.vector_index(index, schema, list.element()));
            list.end();
        }
    }

    fn status(&self) -> TableStatus {
        self.status.unwrap_or(self.table.status)
    }

    fn count(&self, index: IndexNumber) -> IndexCount {
        let of_index = self.counts.iter().filter(|count| count.index == index);
        of_index.fold(IndexCount { index, items: 0, bytes: 0 }, |sum, count| IndexCount {
            index,
            items: sum.items.saturating_add(count.items),
            bytes: sum.bytes.saturating_add(count.bytes),
        })
    }

    /// Returns the `TableId` member: a version 8 UUID (RFC 9562) that is derived from the numeric table id and never
    /// changes.
    fn table_id(&self) -> String {
        self.owner.table_uuid(&self.table.name, self.table.id, self.table.created_ms)
    }

    fn throughput(&self, billing: &Billing, out: &mut Vec<u8>) {
        let mut object = Object::begin(out);
        let (mut decreases, mut units) = (0, Default::default());
        if let Billing::Provisioned { throughput, last_increase_ms, last_decrease_ms, decreases_today } = billing {
            units = *throughput;
            for (name, at_ms) in
                [("LastIncreaseDateTime", last_increase_ms), ("LastDecreaseDateTime", last_decrease_ms)]
            {
                if let Some(at_ms) = at_ms {
                    seconds(*at_ms, object.member(name));
                }
            }
            if last_decrease_ms.is_some_and(|last_ms| last_ms / DAY_MS == self.now_ms / DAY_MS) {
                decreases = *decreases_today;
            }
        }
        render::integer(decreases, object.member("NumberOfDecreasesToday"));
        render::integer(units.read_units, object.member("ReadCapacityUnits"));
        render::integer(units.write_units, object.member("WriteCapacityUnits"));
        object.end();
    }

    /// Writes the billing members. As in DynamoDB, `BillingModeSummary` appears only if the table is or has been
    /// on-demand.
    fn billing(&self, object: &mut Object<'_>) {
        if let Some(since_ms) = self.table.on_demand_since_ms {
            let mut summary = Object::begin(object.member("BillingModeSummary"));
            render::string(billing_name(&self.table.billing), summary.member("BillingMode"));
            if self.status() != TableStatus::Creating {
                seconds(since_ms, summary.member("LastUpdateToPayPerRequestDateTime"));
            }
            summary.end();
        }
        let is_changing = matches!(self.status(), TableStatus::Creating | TableStatus::Updating);
        let status = self.warm_throughput_status(is_changing, self.requested.map(|spec| spec.warm_throughput));
        write_on_demand_and_warm_throughput(&self.table.billing, self.table.warm_throughput, status, object);
    }

    /// Returns the `Status` of `WarmThroughput`, or `None` if the response omits the member. Responses that create or
    /// delete a table omit it, unless the request has set it.
    fn warm_throughput_status(&self, is_changing: bool, requested: Option<Throughput>) -> Option<&'static str> {
        let is_omitted = matches!(self.status, Some(TableStatus::Creating | TableStatus::Deleting))
            && requested.is_none_or(|requested| requested == Throughput::default());
        (!is_omitted).then_some(if is_changing { "UPDATING" } else { "ACTIVE" })
    }

    fn local_index(&self, index: &LocalIndex, out: &mut Vec<u8>) {
        let mut object = Object::begin(out);
        render::string(&index.name, object.member("IndexName"));
        key_schema(&self.table.key.hash, Some(&index.range), object.member("KeySchema"));
        projection(&index.projection, object.member("Projection"));
        let count = self.count(index.number);
        self.index_size(&index.name, count, &mut object);
        object.end();
    }

    fn global_index(&self, index: &GlobalIndex, out: &mut Vec<u8>) {
        let mut object = Object::begin(out);
        render::string(&index.name, object.member("IndexName"));
        key_elements(&index.hash, &index.range, object.member("KeySchema"));
        projection(&index.projection, object.member("Projection"));
        let status = self.index_status(index, &mut object);
        self.throughput(&index.billing, object.member("ProvisionedThroughput"));
        self.index_size(&index.name, self.global_counts.get(&index.id).copied().unwrap_or_default(), &mut object);
        let spec = self.requested.and_then(|table| table.global_indexes.iter().find(|spec| spec.name == index.name));
        let requested = spec.map(|spec| spec.capacity.warm_throughput());
        let warm_status = self.warm_throughput_status(status != "ACTIVE" && status != "DELETING", requested);
        write_on_demand_and_warm_throughput(&index.billing, index.warm_throughput, warm_status, &mut object);
        object.end();
    }

    fn vector_index(&self, index: &GlobalIndex, schema: &VectorSchema, out: &mut Vec<u8>) {
        let mut object = Object::begin(out);
        vector_schema(index, schema, &mut object);
        self.index_status(index, &mut object);
        self.index_size(&index.name, self.global_counts.get(&index.id).copied().unwrap_or_default(), &mut object);
        object.end();
    }

    /// Writes the `IndexStatus` and `Backfilling` members, and returns the status.
    fn index_status(&self, index: &GlobalIndex, object: &mut Object<'_>) -> &'static str {
        let (status, backfilling) = index_status(self.status(), index.status);
        render::string(status, object.member("IndexStatus"));
        if let Some(backfilling) = backfilling {
            object.member("Backfilling").extend_from_slice(backfilling.as_bytes());
        }
        status
    }

    /// Writes the response's stream fields. The latest stream's ARN and label appear until that stream expires.
    /// `StreamSpecification` appears only while the stream is enabled.
    fn stream(&self, object: &mut Object<'_>) {
        stream_specification("StreamSpecification", self.table, object);
        if let Some(stream) = self.table.streams.last().filter(|stream| !stream.is_expired(self.now_ms)) {
            let label = label_text(stream.label);
            render::string(&label, object.member("LatestStreamLabel"));
            render::string(&self.owner.stream_arn(&self.table.name, &label), object.member("LatestStreamArn"));
        }
    }

    fn index_size(&self, name: &str, count: IndexCount, object: &mut Object<'_>) {
        render::integer(count.bytes, object.member("IndexSizeBytes"));
        render::integer(count.items, object.member("ItemCount"));
        render::string(&self.owner.index_arn(&self.table.name, name), object.member("IndexArn"));
    }

    /// Writes `TableClassSummary`, unless the table has the standard class and the class was never changed.
    fn class(&self, object: &mut Object<'_>) {
        let table = self.table;
        if table.class != TableClass::Standard || table.class_changed_ms.is_some() {
            let mut summary = Object::begin(object.member("TableClassSummary"));
            render::string(class_name(table.class), summary.member("TableClass"));
            if let Some(at_ms) = table.class_changed_ms {
                seconds(at_ms, summary.member("LastUpdateDateTime"));
            }
            summary.end();
        }
    }
}

/// Returns the API's `BillingMode` value for `billing`.
pub fn billing_name(billing: &Billing) -> &'static str {
    match billing {
        Billing::OnDemand { .. } => "PAY_PER_REQUEST",
        Billing::Provisioned { .. } => "PROVISIONED",
    }
}

/// Writes the settings that a vector index was created with.
pub fn vector_schema(index: &GlobalIndex, schema: &VectorSchema, object: &mut Object<'_>) {
    render::string(&index.name, object.member("IndexName"));
    let mut attribute = Object::begin(object.member("VectorAttribute"));
    render::string(&schema.attribute, attribute.member("AttributeName"));
    attribute.end();
    search_schema(&index.hash, &schema.filters, object);
    projection(&index.projection, object.member("Projection"));
    render::integer(schema.dimensions as u64, object.member("Dimensions"));
    let function = match schema.distance {
        DistanceFunction::Cosine => "COSINE",
        DistanceFunction::Euclidean => "EUCLIDEAN",
        DistanceFunction::DotProduct => "DOT_PRODUCT",
    };
    render::string(function, object.member("DistanceFunction"));
}

/// Writes the stream specification as the member `name`, if the table's stream is enabled.
pub fn stream_specification(name: &str, table: &TableDescription, object: &mut Object<'_>) {
    if let Some(stream) = table.stream() {
        let mut specification = Object::begin(object.member(name));
        specification.member("StreamEnabled").extend_from_slice(b"true");
        render::string(view_name(stream.view), specification.member("StreamViewType"));
        specification.end();
    }
}

/// Returns the `IndexStatus` and `Backfilling` values of a global index, given the statuses of the table and the index.
pub fn index_status(table: TableStatus, index: IndexStatus) -> (&'static str, Option<&'static str>) {
    match (table, index) {
        (TableStatus::Deleting, _) | (_, IndexStatus::Deleting) => ("DELETING", None),
        (TableStatus::Creating, _) => ("CREATING", None),
        (_, IndexStatus::Creating) => ("CREATING", Some("false")),
        (_, IndexStatus::Backfilling) => ("CREATING", Some("true")),
        (_, IndexStatus::Active) => ("ACTIVE", None),
        (_, IndexStatus::Updating) => ("UPDATING", None),
    }
}

/// Writes the value of an index's `Projection` member.
pub fn projection(projection: &IndexProjection, out: &mut Vec<u8>) {
    let mut object = Object::begin(out);
    let kind = match projection {
        IndexProjection::KeysOnly => "KEYS_ONLY",
        IndexProjection::Include(_) => "INCLUDE",
        IndexProjection::All => "ALL",
    };
    render::string(kind, object.member("ProjectionType"));
    if let IndexProjection::Include(names) = projection {
        let mut list = List::begin(object.member("NonKeyAttributes"));
        for name in names {
            render::string(name, list.element());
        }
        list.end();
    }
    object.end();
}

/// Writes `OnDemandThroughput` if the table or index has limits, and `WarmThroughput` if `status` is set.
fn write_on_demand_and_warm_throughput(
    billing: &Billing,
    warm: Throughput,
    status: Option<&str>,
    object: &mut Object<'_>,
) {
    write_on_demand_throughput(billing, object);
    if let Some(status) = status {
        write_warm_throughput(warm, status, object);
    }
}

/// Writes the `OnDemandThroughput` member, if the table or index has on-demand limits. As at AWS, a limit that was
/// removed with -1 is omitted.
pub fn write_on_demand_throughput(billing: &Billing, object: &mut Object<'_>) {
    if let Billing::OnDemand { throughput: Some(throughput) } = billing {
        let mut caps = Object::begin(object.member("OnDemandThroughput"));
        for (name, cap) in
            [("MaxReadRequestUnits", throughput.read_units_max), ("MaxWriteRequestUnits", throughput.write_units_max)]
        {
            if let Some(units) = cap {
                render::integer(units, caps.member(name));
            }
        }
        caps.end();
    }
}

fn write_warm_throughput(warm: Throughput, status: &str, object: &mut Object<'_>) {
    let mut member = Object::begin(object.member("WarmThroughput"));
    render::integer(warm.read_units, member.member("ReadUnitsPerSecond"));
    render::integer(warm.write_units, member.member("WriteUnitsPerSecond"));
    render::string(status, member.member("Status"));
    member.end();
}

/// Writes the table's attribute definitions, deduplicated and sorted by name.
fn attribute_definitions(table: &TableDescription, out: &mut Vec<u8>) {
    let attributes: BTreeMap<&str, &str> =
        table.defined_attributes().map(|attribute| (attribute.name.as_str(), attribute.key_type.name())).collect();
    let mut list = List::begin(out);
    for (name, key_type) in attributes {
        let mut definition = Object::begin(list.element());
        render::string(name, definition.member("AttributeName"));
        render::string(key_type, definition.member("AttributeType"));
        definition.end();
    }
    list.end();
}

/// Writes the `SearchSchema` member, unless it would be empty.
fn search_schema(hash: &[KeyAttribute], filters: &[KeyAttribute], object: &mut Object<'_>) {
    if hash.is_empty() && filters.is_empty() {
        return;
    }
    let elements = hash.iter().map(|attribute| (attribute, "HASH"));
    let elements = elements.chain(filters.iter().map(|attribute| (attribute, "INLINE_FILTER")));
    let mut list = List::begin(object.member("SearchSchema"));
    for (attribute, kind) in elements {
        let mut element = Object::begin(list.element());
        render::string(&attribute.name, element.member("AttributeName"));
        render::string(kind, element.member("SearchSchemaElementType"));
        element.end();
    }
    list.end();
}

/// Writes the `RestoreSummary` of a table that is being restored.
fn restore_summary(restore: &Restore, owner: &Owner, out: &mut Vec<u8>) {
    let mut object = Object::begin(out);
    let (owner, backup) = match &restore.source {
        RestoreSource::Backup(id) => (owner, Some(*id)),
        RestoreSource::Remote(source) => (&Owner::new(&source.region_name, &owner.account_id), source.backup),
        RestoreSource::Chain(..) | RestoreSource::Manifest { .. } => (owner, None),
    };
    seconds(backup.map_or(restore.at_ms, |id| id.created_ms), object.member("RestoreDateTime"));
    render::flag(true, object.member("RestoreInProgress"));
    if let Some(id) = backup {
        render::string(&owner.backup_arn(&restore.source_table_name, id), object.member("SourceBackupArn"));
    }
    render::string(&owner.table_arn(&restore.source_table_name), object.member("SourceTableArn"));
    object.end();
}
