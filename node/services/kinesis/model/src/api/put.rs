//! Reads PutRecord and PutRecords from the JSON tree, because the generated structures would copy each record's data.

use crate::{
    api::{
        KinesisError,
        generated::{PutRecordInput, PutRecordsInput},
        names,
    },
    state::Record,
};
use stator_aws::{
    Error,
    arn::Owner,
    model::Input,
    reader::{self, Members},
};

/// A request of either operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Put {
    /// The ARN of the stream.
    pub stream_arn: String,
    /// Each record with its `ExplicitHashKey`. The sizes are not checked yet.
    pub records: Vec<(Record, Option<u128>)>,
    /// `DryRun`.
    pub is_dry_run: bool,
}

impl Put {
    /// Reads the body of PutRecords if `is_batch`, and otherwise that of PutRecord. `SequenceNumberForOrdering` is
    /// ignored, because an acknowledged record always precedes later ones with its key.
    pub fn parse(owner: &Owner, json: &[u8], is_batch: bool) -> Result<Put, KinesisError> {
        let request =
            reader::read(json, if is_batch { PutRecordsInput::STRUCTURE } else { PutRecordInput::STRUCTURE })?;
        let members = request.members();
        let stream_arn = names::stream_arn(owner, members.text("StreamName"), members.text("StreamARN"))?;
        let records = match members.list("Records").filter(|_| is_batch) {
            Some(entries) => entries.iter().map(|entry| record(Members::of(entry))).collect::<Result<_, _>>()?,
            None => vec![record(Some(members))?],
        };
        Ok(Put { stream_arn, records, is_dry_run: members.flag("DryRun") == Some(true) })
    }
}

fn record(entry: Option<Members<'_>>) -> Result<(Record, Option<u128>), KinesisError> {
    let parts = entry.and_then(|entry| Some((entry, entry.json("Data")?, entry.text("PartitionKey")?)));
    let (entry, data, key) =
        parts.ok_or_else(|| Error::validation("Each record must have Data and a PartitionKey."))?;
    let data = stator_item::json::binary_from_json(data).map_err(|error| Error::serialization(error.to_string()))?;
    let hash_key = entry.text("ExplicitHashKey").map(|text| names::hash_key("ExplicitHashKey", text)).transpose()?;
    Ok((Record { partition_key: key.to_owned(), data }, hash_key))
}
