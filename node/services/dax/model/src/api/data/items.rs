//! GetItem, PutItem, UpdateItem and DeleteItem for DAX clients.

use super::{
    References,
    reply::{Reply, field},
    settings,
};
use crate::protocol::ItemRequest;
use stator_catalog::TableDescription;
use stator_dynamodb_model::api::{
    ApiError,
    operation::{DeleteItem, GetItem, OneItem, PutItem, UpdateItem, unexpected_reply, write::WriteMembers},
};
use stator_item::Item;

/// A single-item operation that DAX clients can call.
pub trait DaxItem: OneItem {
    /// Builds the operation from a DAX request, and runs all validation that does not need the partition.
    fn checked(request: &ItemRequest, references: &References) -> Result<Self, ApiError>;

    /// Encodes the partition's result as a DAX reply.
    fn reply(
        &self,
        request: &ItemRequest,
        table: &TableDescription,
        answer: &stator_commands::Reply,
        reply: &mut Reply<'_>,
    ) -> Result<(), ApiError>;
}

impl DaxItem for GetItem {
    fn checked(request: &ItemRequest, references: &References) -> Result<GetItem, ApiError> {
        let ItemRequest { table, key, options, .. } = request;
        let settings = settings::read(Some(table), options)?;
        GetItem::from_dax(settings.members(), references.key(table, key)?, options.projection.clone())
    }

    fn reply(
        &self,
        request: &ItemRequest,
        table: &TableDescription,
        answer: &stator_commands::Reply,
        reply: &mut Reply<'_>,
    ) -> Result<(), ApiError> {
        let stator_commands::Reply::Get(got) = answer else { return Err(unexpected_reply()) };
        let mut fields = reply.begin_fields();
        if let Some(item) = &got.item {
            reply.field(&mut fields, field::ITEM);
            match &request.options.projection {
                Some(projection) => reply.projected(item, projection)?,
                None => reply.item(item, &table.key)?,
            }
        }
        if let Some((detail, consumed)) = self.consumed(got) {
            reply.field(&mut fields, field::CONSUMED_CAPACITY);
            reply.consumed(&self.table().given, &consumed, table, detail);
        }
        Ok(())
    }
}

/// A single-item write. All such writes share one DAX reply format.
trait DaxWrite: OneItem {
    fn checked(request: &ItemRequest, references: &References) -> Result<Self, ApiError>;

    /// Returns the write's response options, and the item or key that identifies the written item collection.
    fn written(&self) -> (&WriteMembers, &Item);
}

impl DaxWrite for PutItem {
    fn checked(request: &ItemRequest, references: &References) -> Result<PutItem, ApiError> {
        let ItemRequest { table, key, values, options } = request;
        let values = values.as_ref().ok_or_else(ApiError::internal)?;
        let item = references.item(table, key, values)?;
        let settings = settings::read(Some(table), options)?;
        PutItem::from_dax(settings.members(), item, options.condition.clone()).map_err(ApiError::with_write_wording)
    }

    fn written(&self) -> (&WriteMembers, &Item) {
        (&self.write, &self.item)
    }
}

impl DaxWrite for UpdateItem {
    fn checked(request: &ItemRequest, references: &References) -> Result<UpdateItem, ApiError> {
        let ItemRequest { table, key, options, .. } = request;
        let plans = (options.update.clone(), options.condition.clone());
        let settings = settings::read(Some(table), options)?;
        UpdateItem::from_dax(settings.members(), references.key(table, key)?, plans)
            .map_err(ApiError::with_write_wording)
    }

    fn written(&self) -> (&WriteMembers, &Item) {
        (&self.write, &self.key)
    }
}

impl DaxWrite for DeleteItem {
    fn checked(request: &ItemRequest, references: &References) -> Result<DeleteItem, ApiError> {
        let ItemRequest { table, key, options, .. } = request;
        let key = references.key(table, key)?;
        let settings = settings::read(Some(table), options)?;
        DeleteItem::from_dax(settings.members(), key, options.condition.clone()).map_err(ApiError::with_write_wording)
    }

    fn written(&self) -> (&WriteMembers, &Item) {
        (&self.write, &self.key)
    }
}

impl<W: DaxWrite> DaxItem for W {
    fn checked(request: &ItemRequest, references: &References) -> Result<W, ApiError> {
        <W as DaxWrite>::checked(request, references)
    }

    fn reply(
        &self,
        _request: &ItemRequest,
        table: &TableDescription,
        answer: &stator_commands::Reply,
        reply: &mut Reply<'_>,
    ) -> Result<(), ApiError> {
        let (write, item) = self.written();
        let stator_commands::Reply::Written(written) = answer else { return Err(unexpected_reply()) };
        let mut fields = reply.begin_fields();
        if let Some(attributes) = &written.attributes {
            reply.field(&mut fields, field::ATTRIBUTES);
            if write.returns_updated() {
                reply.updated(attributes)?;
            } else {
                reply.item(attributes, &table.key)?;
            }
        }
        if let Some((detail, consumed)) = write.consumed(written) {
            reply.field(&mut fields, field::CONSUMED_CAPACITY);
            reply.consumed(&write.table.given, &consumed, table, detail);
        }
        if let Some(collection_bytes) = written.collection_bytes {
            reply.field(&mut fields, field::ITEM_COLLECTION_METRICS);
            reply.collection(item, &table.key, collection_bytes);
        }
        Ok(())
    }
}
