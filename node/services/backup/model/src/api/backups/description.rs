//! Renders backups in API responses.

use stator_aws::{
    arn::Owner,
    render::{self, List, Object, seconds},
};
use stator_catalog::{
    Billing, GlobalIndex, TableDescription, Throughput,
    archive::{Backup, BackupKind, BackupState},
};
use stator_dynamodb_model::{
    api::operation::key_json::{key_elements, key_schema},
    control::table_json::{self, projection},
};

/// Renders a backup as JSON.
#[derive(Clone, Copy, Debug)]
pub struct BackupView<'a> {
    /// The backup's catalog record.
    pub backup: &'a Backup,
    /// Region and account to use in ARNs.
    pub owner: &'a Owner,
}

impl BackupView<'_> {
    /// Writes the CreateBackup response. It always reports the status CREATING, regardless of the backup's progress.
    pub fn render_created(&self, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        let mut details = Object::begin(body.member("BackupDetails"));
        self.details(&BackupState::Creating, &mut details);
        details.end();
        body.end();
    }

    /// Writes the DescribeBackup or DeleteBackup response, with `state` as the backup's status.
    pub fn render(&self, state: &BackupState, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        let mut description = Object::begin(body.member("BackupDescription"));
        let mut details = Object::begin(description.member("BackupDetails"));
        self.details(state, &mut details);
        details.end();
        self.source(description.member("SourceTableDetails"));
        let mut features = Object::begin(description.member("SourceTableFeatureDetails"));
        if self.backup.kind != BackupKind::System {
            indexes(&self.backup.table, &mut features);
            stream_and_time_to_live(&self.backup.table, &mut features);
        }
        features.end();
        description.end();
        body.end();
    }

    /// Writes one element of the `BackupSummaries` list.
    pub(super) fn summary(&self, out: &mut Vec<u8>) {
        let mut object = Object::begin(out);
        self.details(&self.backup.state, &mut object);
        self.table_names(&mut object);
        object.end();
    }

    pub(super) fn arn(&self) -> String {
        self.owner.backup_arn(&self.backup.table.name, self.backup.id)
    }

    /// Returns the value of the `BackupType` member.
    pub(super) fn type_name(&self) -> &'static str {
        match self.backup.kind {
            BackupKind::User | BackupKind::Scheduled => "USER",
            BackupKind::System => "SYSTEM",
        }
    }

    fn details(&self, state: &BackupState, object: &mut Object<'_>) {
        let backup = self.backup;
        let status = match state {
            BackupState::Creating => "CREATING",
            BackupState::Available => "AVAILABLE",
            BackupState::Failed(_) | BackupState::Deleted => "DELETED",
        };
        render::string(&self.arn(), object.member("BackupArn"));
        seconds(backup.id.created_ms, object.member("BackupCreationDateTime"));
        if let Some(expires_ms) = backup.expires_ms {
            seconds(expires_ms, object.member("BackupExpiryDateTime"));
        }
        render::string(&backup.name, object.member("BackupName"));
        render::integer(backup.point_in_time.unwrap_or_default().bytes, object.member("BackupSizeBytes"));
        render::string(status, object.member("BackupStatus"));
        render::string(self.type_name(), object.member("BackupType"));
    }

    fn table_names(&self, object: &mut Object<'_>) {
        let table = &self.backup.table;
        render::string(&self.owner.table_arn(&table.name), object.member("TableArn"));
        render::string(&self.owner.table_uuid(&table.name, table.id, table.created_ms), object.member("TableId"));
        render::string(&table.name, object.member("TableName"));
    }

    fn source(&self, out: &mut Vec<u8>) {
        let (table, contents) = (&self.backup.table, self.backup.point_in_time.unwrap_or_default());
        let mut object = Object::begin(out);
        render::string(table_json::billing_name(&table.billing), object.member("BillingMode"));
        render::integer(contents.items, object.member("ItemCount"));
        key_schema(&table.key.hash, table.key.range.as_ref(), object.member("KeySchema"));
        throughput(&table.billing, &mut object);
        self.table_names(&mut object);
        seconds(table.created_ms, object.member("TableCreationDateTime"));
        render::integer(contents.bytes, object.member("TableSizeBytes"));
        object.end();
    }
}

/// Writes `ProvisionedThroughput` (zeros in on-demand mode), and `OnDemandThroughput` if maximums are set.
fn throughput(billing: &Billing, object: &mut Object<'_>) {
    table_json::write_on_demand_throughput(billing, object);
    let units = if let Billing::Provisioned { throughput, .. } = billing { *throughput } else { Throughput::default() };
    let mut provisioned = Object::begin(object.member("ProvisionedThroughput"));
    render::integer(units.read_units, provisioned.member("ReadCapacityUnits"));
    render::integer(units.write_units, provisioned.member("WriteCapacityUnits"));
    provisioned.end();
}

/// Writes a list of objects as the member `name`. Omits the member if the list is empty.
fn objects<T>(name: &str, all: impl Iterator<Item = T>, object: &mut Object<'_>, write: impl Fn(T, &mut Object<'_>)) {
    let mut all = all.peekable();
    if all.peek().is_some() {
        let mut list = List::begin(object.member(name));
        for one in all {
            let mut element = Object::begin(list.element());
            write(one, &mut element);
            element.end();
        }
        list.end();
    }
}

fn indexes(table: &TableDescription, object: &mut Object<'_>) {
    let global = table.global_indexes.iter().filter(|index| index.is_maintained() && index.vector.is_none());
    objects("GlobalSecondaryIndexes", global, object, |index: &GlobalIndex, object| {
        render::string(&index.name, object.member("IndexName"));
        key_elements(&index.hash, &index.range, object.member("KeySchema"));
        projection(&index.projection, object.member("Projection"));
        throughput(&index.billing, object);
    });
    objects("LocalSecondaryIndexes", table.local_indexes.iter(), object, |index, object| {
        render::string(&index.name, object.member("IndexName"));
        key_schema(&table.key.hash, Some(&index.range), object.member("KeySchema"));
        projection(&index.projection, object.member("Projection"));
    });
    let vector = table.vector_indexes().filter(|(index, _)| index.is_maintained());
    objects("VectorIndexes", vector, object, |(index, schema), object| {
        table_json::vector_schema(index, schema, object)
    });
}

fn stream_and_time_to_live(table: &TableDescription, object: &mut Object<'_>) {
    table_json::stream_specification("StreamDescription", table, object);
    if let Some(time_to_live) = table.time_to_live.as_ref().filter(|time_to_live| time_to_live.is_enabled()) {
        let mut description = Object::begin(object.member("TimeToLiveDescription"));
        render::string(&time_to_live.attribute, description.member("AttributeName"));
        render::string(time_to_live.status.name(), description.member("TimeToLiveStatus"));
        description.end();
    }
}
