//! PutRecord and PutRecordBatch.

use super::{Answer, Named, Request, action};
use crate::{
    api::{check_records, generated::*, invalid, not_found},
    direct_put::{self, SETTINGS, WRONG_SOURCE},
    state::{DeliveryStream, DeliveryStreams, Source},
};
use stator_aws::ErrorResponse;
use stator_gateway::{Authorized, Keys};
use stator_messages::{Appended, NewMessage, Refusal, WRITE_BYTES_MAX};
use stator_messaging::{MessagesError, Repeatable, send_results};
use std::sync::Arc;

impl Request<'_> {
    pub(super) async fn put_record(&self, input: PutRecordInput) -> Answer<PutRecordOutput> {
        let entry = self.put(&input.delivery_stream_name, vec![input.record]).await?.pop();
        Ok(PutRecordOutput {
            encrypted: Some(false),
            record_id: entry.and_then(|one| one.record_id).unwrap_or_default(),
        })
    }

    pub(super) async fn put_batch(&self, input: PutRecordBatchInput) -> Answer<PutRecordBatchOutput> {
        let request_responses = self.put(&input.delivery_stream_name, input.records).await?;
        let failed_put_count = request_responses.iter().filter(|entry| entry.error_code.is_some()).count() as u64;
        Ok(PutRecordBatchOutput { encrypted: Some(false), failed_put_count, request_responses })
    }

    async fn put(&self, name: &str, records: Vec<Record>) -> Answer<Vec<PutRecordBatchResponseEntry>> {
        check_records(&records)?;
        // A batch gets no origins, because each of its 500 records would need a marker.
        let repeatable = self.call.head.extensions.get::<Repeatable>().filter(|_| records.len() == 1);
        let new = |record: Record| direct_put::record(record.data, repeatable.map(|request| request.entry(0).1));
        let records: Vec<_> = records.into_iter().map(new).collect();
        // Only a failure needs the leader's catalog, because the log of a deleted delivery stream refuses records.
        let cached = self.call.gateway.tables.catalog().section::<DeliveryStreams>().get(name).cloned();
        if let Some(stream) = cached.filter(|stream| matches!(stream.source, Source::DirectPut { .. }))
            && let Some(allowed) = self.call.try_authorize(action(self.operation), &Named(name, Some(&stream)), &())
        {
            match self.store(&allowed.on(stream), &records).await {
                Err(MessagesError::Refused(Refusal::NoSuchEntity)) => {}
                stored => return stored.map_err(failed),
            }
        }
        let stream = Box::pin(self.latest(name, &Keys::default())).await?;
        if let Source::Kinesis { .. } = stream.source {
            return Err(invalid(WRONG_SOURCE));
        }
        self.store(&stream, &records).await.map_err(|error| match error {
            MessagesError::Refused(Refusal::NoSuchEntity) => not_found(&self.owner, name),
            error => failed(error),
        })
    }

    /// Stores records in order. The largest batches need two writes, and a failure of the second is reported in its
    /// entries, so that the client does not repeat the first.
    async fn store(
        &self,
        stream: &Authorized<Arc<DeliveryStream>>,
        records: &[NewMessage],
    ) -> Result<Vec<PutRecordBatchResponseEntry>, MessagesError> {
        let (messages, by, mut bytes) =
            (self.firehose.messages.get(stream.allowed), self.call.gateway.request_deadline(), 0);
        let fitting = records.iter().take_while(|record| {
            bytes += record.bytes();
            bytes <= WRITE_BYTES_MAX
        });
        let (first, second) = records.split_at(fitting.count());
        let entry = |appended: Appended| {
            let number = if let Appended::Stored(number) = appended { number } else { 0 };
            PutRecordBatchResponseEntry { record_id: Some(format!("{number:020}")), ..Default::default() }
        };
        let appended = direct_put::append(messages, stream, first.to_vec(), by).await?;
        if let Some(Err(reason)) = send_results(&appended).into_iter().find(Result::is_err) {
            return Err(Refusal::Invalid(reason).into());
        }
        let mut entries: Vec<_> = appended.into_iter().map(entry).collect();
        match direct_put::append(messages, stream, second.to_vec(), by).await {
            Ok(appended) => entries.extend(appended.into_iter().map(entry)),
            Err(error) => {
                let (error_code, error_message) = (Some(errors::SERVICE_UNAVAILABLE.name.into()), Some(reason(&error)));
                entries
                    .resize(records.len(), PutRecordBatchResponseEntry { error_code, error_message, record_id: None });
            }
        }
        Ok(entries)
    }
}

fn failed(error: MessagesError) -> ErrorResponse {
    match error {
        MessagesError::Refused(Refusal::Invalid(reason)) => invalid(format!("The record was refused: {reason}.")),
        error => errors::SERVICE_UNAVAILABLE.response(reason(&error)),
    }
}

fn reason(error: &MessagesError) -> String {
    match error {
        MessagesError::Refused(Refusal::Full) => format!(
            "The Firehose stream is full: {} GiB of records wait for delivery. Check its bucket, or slow down.",
            SETTINGS.bytes_max >> 30
        ),
        MessagesError::Refused(Refusal::QuotaExceeded) => "The Firehose stream has used up its share of a node's \
            quota. Check the stream's bucket, shorten the retention of Kinesis streams, or raise --messages-quota."
            .to_owned(),
        error => format!("The records may not have been stored: {error}."),
    }
}
